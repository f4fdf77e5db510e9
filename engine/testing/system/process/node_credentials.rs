//! Changes of users, ACLs and certificates that separate the nodes of a cluster, and the ACL
//! commands' refusals.

use crate::common::{Client, WEIR, small_broker, start_broker, temporary};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::path::Path;
use testkit::{Cluster, Command, eventually, free_address};
use wire::messages::{DescribeClusterRequest, DescribeClusterResponse};

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// Runs `weir`, and returns whether it succeeded, its standard output and its standard error.
fn weir(words: &str) -> (bool, String, String) {
    let output = Command::new(WEIR).args(words.split(' ')).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.success(), text(output.stdout), text(output.stderr))
}

/// Three combined nodes with TLS. Brokers replicate as `replica`, which is not a super user.
fn secured(dir: &Path, cluster: &mut Cluster) {
    let dir = dir.display();
    for (index, node) in std::mem::take(&mut cluster.nodes).into_iter().enumerate() {
        cluster.nodes.push(node.args([
            "--listener.security.protocol.map=PLAINTEXT:SASL_SSL,CONTROLLER:SASL_SSL".to_owned(),
            format!("--ssl.keystore.location={dir}/{}.pem", index + 1),
            format!("--ssl.truststore.location={dir}/ca.pem"),
            "--sasl.enabled.mechanisms=SCRAM-SHA-256".to_owned(),
            "--sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256".to_owned(),
            "--sasl.mechanism.controller.protocol=SCRAM-SHA-256".to_owned(),
            format!("--sasl.jaas.config={SCRAM} username=replica password=old;"),
            format!("--override=listener.name.controller.sasl.jaas.config={SCRAM} username=node password=old;"),
            "--add-scram=SCRAM-SHA-256=[name=admin,password=old]".to_owned(),
            "--authorizer.class.name=StandardAuthorizer".to_owned(),
            "--super.users=User:node;User:admin".to_owned(),
            "--connection.failed.authentication.delay.ms=1".to_owned(),
        ]));
    }
}

/// Writes the CA, each node's keystore, and the files that the changes use.
fn write_files(dir: &Path) {
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
    let issuers = ["ca.pem", "other-ca.pem"].map(|name| {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        write(name, &params.self_signed(&key).unwrap().pem());
        Issuer::new(params, key)
    });
    let own = ["1.pem", "2.pem", "3.pem", "renewed.pem"].map(|name| (name, "127.0.0.1", 0));
    let wrong = [
        ("elsewhere.pem", "elsewhere", 0),
        ("foreign.pem", "127.0.0.1", 1),
        ("renamed.pem", "127.0.0.1", 0),
    ];
    for (name, host, issuer) in own.into_iter().chain(wrong) {
        let (mut params, key) =
            (CertificateParams::new([host.to_owned()]).unwrap(), KeyPair::generate().unwrap());
        let subject = if name == "renamed.pem" { "other" } else { "node" };
        params.distinguished_name.push(rcgen::DnType::CommonName, subject);
        write(
            name,
            &(params.signed_by(&key, &issuers[issuer]).unwrap().pem() + &key.serialize_pem()),
        );
    }
    write("old", "old");
    write("new", "new");
    write("trusted.pem", &std::fs::read_to_string(dir.join("ca.pem")).unwrap());
    let login = "sasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\nsasl.password=old";
    let trusted = dir.join("trusted.pem").display().to_string();
    write("admin", &format!("security.protocol=SASL_SSL\nssl.ca.location={trusted}\n{login}"));
}

fn replace_keystore(dir: &Path, node: i32, with: &str) {
    std::fs::copy(dir.join(format!("{with}.pem")), dir.join("next")).unwrap();
    std::fs::rename(dir.join("next"), dir.join(format!("{node}.pem"))).unwrap();
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn separate_roles_with_mutual_tls_keep_working_keystores_and_detect_a_shared_address() {
    let home = temporary();
    let dir = home.path().display();
    write_files(home.path());
    let mut cluster = Cluster::new(1..=3, |id| {
        small_broker(&[
            if id == 1 { "--process.roles=controller" } else { "--process.roles=broker" },
            "--listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:SSL",
            &format!("--ssl.keystore.location={dir}/{id}.pem"),
            &format!("--ssl.truststore.location={dir}/ca.pem"),
            "--ssl.client.auth=required",
            "--authorizer.class.name=StandardAuthorizer",
            "--super.users=User:CN=node",
        ])
    });
    cluster.start();
    let at = cluster.nodes[1].address.clone();
    let tls = format!("-X tls.ca={dir}/ca.pem -X ssl.keystore.location={dir}/renewed.pem");
    let until = |words: &str, is_success: bool, text: &str| {
        eventually(words, || {
            let (is_done, table, errors) = weir(&format!("cluster {words} -b {at} {tls}"));
            (is_done == is_success && table.contains(text)).then_some(()).ok_or(table + &errors)
        });
    };
    for (node, file, cause) in [
        (2, "foreign", "would reject"),
        (2, "renamed", "super.users"),
        (1, "renamed", "super.users"),
    ] {
        replace_keystore(home.path(), node, file);
        until(&format!("restart-check {node}"), false, cause);
        until("health", true, "tls-files");
        replace_keystore(home.path(), node, "renewed");
        until(&format!("restart-check {node}"), true, "may be restarted");
    }
    let mut last = cluster.nodes.pop().unwrap();
    last.stop();
    let _running = last.args([format!("--advertised.listeners={at}")]).start();
    until("health", false, "broker 2 responds at its advertised address");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn change_that_separates_the_nodes_is_refused_and_if_forced_fails_every_verdict() {
    let home = temporary();
    let dir = home.path().display();
    write_files(home.path());
    // The cluster exists before it has any user, so it must create them at its first secure start.
    let mut cluster = Cluster::new(1..=3, |_| small_broker(&[]));
    cluster.start();
    cluster.kill_all();
    secured(home.path(), &mut cluster);
    cluster.start();
    let servers = cluster.nodes[1].address.clone();
    let run = |words: &str| {
        let words = words.replace("DIR", &dir.to_string());
        weir(&format!("{words} -b {servers} --command-config {dir}/admin"))
    };
    let until_connections_are = |status: &str| {
        eventually(&format!("node-connections is {status}"), || {
            let (_, table, errors) = run("cluster health");
            let row = table.lines().find(|row| row.starts_with("node-connections"));
            let is_so = row.and_then(|row| row.split_whitespace().nth(1)) == Some(status);
            is_so.then_some(()).ok_or(table + &errors)
        });
    };
    let quietly = |words: &str| {
        let (is_done, _, errors) = run(words);
        assert!(is_done && errors.is_empty(), "{words}: {errors}");
    };
    let (allow, set_old) = (
        "acl allow User:replica ClusterAction --cluster",
        "user set replica --password-file DIR/old",
    );
    until_connections_are("failed");
    quietly(allow);
    until_connections_are("ok");
    let truststore = "listener.name.plaintext.ssl.truststore.location";
    for (change, risk, undo) in [
        ("user set replica --password-file DIR/new", "second user", set_old),
        ("user delete replica", "second user", set_old),
        ("acl remove --principal User:replica", "super.users", allow),
        (
            "acl deny User:* cluster-action --cluster",
            "super.users",
            "acl remove --cluster --permission deny --yes",
        ),
        (
            &format!("config set broker 1 {truststore}=DIR/other-ca.pem"),
            "would fail",
            &format!("config unset broker 1 {truststore}"),
        ),
    ] {
        let (is_done, _, errors) = run(change);
        assert!(!is_done && errors.contains(risk), "{change}: {errors}");
        until_connections_are("ok");
        assert!(run(&format!("{change} --yes")).0, "{change}");
        until_connections_are("failed");
        if change.starts_with("user delete") {
            let flags = format!("--command-config {dir}/admin");
            crate::broken_setups::assert_verdicts_agree(&servers, &flags, "node-connections");
        }
        let (may_restart, reasons, _) = run("cluster restart-check 3");
        assert!(!may_restart && reasons.contains("a new connection fails"), "{change}: {reasons}");
        assert!(run(undo).0, "{undo}");
        until_connections_are("ok");
    }
    for harmless in [
        set_old,
        "user set replica --mechanism SCRAM-SHA-512 --password-file DIR/new",
        "user set alice --password-file DIR/new",
        "user delete alice",
        "acl deny User:alice all --cluster",
        "acl remove --principal User:alice --permission deny",
        "config set broker 3 listener.name.plaintext.ssl.keystore.location=DIR/renewed.pem",
    ] {
        quietly(harmless);
    }
    for (file, may_restart) in [("elsewhere", false), ("renewed", true), ("foreign", false)] {
        replace_keystore(home.path(), 1, file);
        eventually("restart-check sees the keystore", || {
            let (is_allowed, reasons, _) = run("cluster restart-check 1");
            let is_so =
                is_allowed == may_restart && (is_allowed || reasons.contains("would reject"));
            is_so.then_some(()).ok_or(reasons)
        });
        until_connections_are("ok");
    }
    cluster.nodes[0].wait_for_log(&["the other nodes would reject the new certificate"]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn broker_that_does_not_respond_is_named_as_unchecked_and_its_settings_can_be_unset() {
    let home = temporary();
    let dir = home.path().display();
    write_files(home.path());
    let mut cluster = Cluster::new(1..=3, |_| small_broker(&[]));
    secured(home.path(), &mut cluster);
    cluster.start();
    let servers = cluster.nodes[1].address.clone();
    let run = |words: &str| {
        let words = words.replace("DIR", &dir.to_string());
        let (is_done, _, errors) =
            weir(&format!("{words} --yes -b {servers} --command-config {dir}/admin"));
        assert!(is_done, "{words}: {errors}");
        errors
    };
    run("acl allow User:replica ClusterAction --cluster");
    // The operator's truststore rejects this certificate too.
    let keystore = "listener.name.plaintext.ssl.keystore.location";
    run(&format!("config set broker 1 {keystore}=DIR/foreign.pem"));
    eventually("broker 1 is unreachable", || {
        let words = format!("cluster health -b {servers} --command-config {dir}/admin");
        weir(&words).1.contains("broker 1 (cannot reach")
    });
    for (change, is_unchecked) in [
        ("user set alice --password-file DIR/old", false),
        ("user set alice --password-file DIR/new", false),
        ("acl allow User:alice describe ClusterAction --cluster", false),
        ("user set alice --password-file DIR/old", true),
        ("user delete alice", true),
        ("acl remove --principal User:alice --operation describe", false),
        ("acl deny User:alice all --cluster", true),
        ("acl remove --principal User:alice", true),
        ("acl deny User:alice all --cluster", false),
    ] {
        let errors = run(change);
        assert_eq!(
            errors.contains("brokers 1 did not respond"),
            is_unchecked,
            "{change}: {errors}"
        );
    }
    let until = |words: &str, is_success: bool, text: &str| {
        eventually(words, || {
            let (is_done, table, errors) =
                weir(&format!("{words} -b {servers} --command-config {dir}/admin"));
            let printed = table + &errors;
            (is_done == is_success && printed.contains(text)).then_some(()).ok_or(printed)
        });
    };
    until("cluster restart-check 1", false, "a new connection fails");
    run(&format!("config unset broker 1 {keystore}"));
    until("config describe broker 1", true, "");
    let limits = "max.connections.per.ip.overrides";
    run(&format!("config set broker 1 {limits}=127.0.0.1:0"));
    until("cluster restart-check 1", true, "node 1 did not respond");
    run(&format!("config unset broker 1 {limits}"));
    until("config describe broker 1", true, "");
}

#[test]
fn acl_commands_select_what_was_meant_and_report_changes_without_effect() {
    let broker = start_broker(&[
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
    ]);
    let app = "remove --principal User:app";
    let mut count = 0;
    // Each row has the command, whether it succeeds with --yes, its message and the change in the
    // number of ACLs.
    for (words, is_done, message, added) in [
        ("allow User:app read --topic *", true, "", 1),
        ("allow User:app Read Write --topic pay --group g", true, "", 4),
        ("allow User:app DescribeConfigs --topic logs. --prefix", true, "", 1),
        ("deny User:app read --topic pay", true, "", 1),
        ("deny User:app read --topic hr-*", false, "--prefix", 0),
        ("deny User:app read --topic ok --topic * --prefix", false, "nothing was changed", 0),
        ("deny User:app read --topic a,b", false, "repeat --topic", 0),
        ("deny User:app write --cluster", false, "no request needs", 0),
        ("allow User:other read --topic hr-*", true, "allows nothing", 1),
        ("deny User:other read --group hr-*", true, "contain the *", 1),
        ("deny User:svc-* read --topic pay", true, "only User:* is a wildcard", 1),
        ("deny User:a,User:b read --topic pay", true, "one principal", 1),
        ("deny User:CN=a,\u{a0}OU=b read --topic pay", true, "no space after a comma", 1),
        ("deny User:CN=a,OU=b read --topic pay", true, "", 1),
        ("deny User:b read --topic pay --host 0.0.0.0", true, "omit --host", 1),
        ("deny User:ANONYMOUS read --topic pay", true, "super.users", 1),
        (&format!("{app} --topic pay --dry-run"), true, "widens access", 0),
        (&format!("{app} --topic pay --operation write"), true, "", -1),
        (&format!("{app} --topic pay --permission allow"), true, "", -1),
        (&format!("{app} --prefix"), true, "", -1),
        (
            &format!("{app} --topic orders"),
            true,
            "the ALLOW of read on topic * for User:app stays",
            0,
        ),
        (&format!("{app} --group g --operation write,alter"), true, "operation alter", -1),
        (&format!("{app} --topic pay"), true, "widens access", -1),
        ("remove --principal User:other", true, "also matches the DENY", -2),
    ] {
        let (is_success, _, errors) = weir(&format!("acl {words} --yes -b {}", broker.address));
        let is_as_expected = errors.contains(message) && errors.is_empty() == message.is_empty();
        assert!(is_success == is_done && is_as_expected, "{words}: {errors}");
        count += added;
        let (_, table, _) = weir(&format!("acl list -b {}", broker.address));
        assert_eq!(table.lines().count() as i32 - 1, count, "{words}: {table}");
    }
}

#[test]
fn only_a_named_principal_may_follow_outside_the_inter_broker_listener() {
    let outside = free_address();
    let broker = start_broker(&[
        "--process.roles=broker,controller",
        &format!(
            "--listeners=PLAINTEXT://127.0.0.1:0,OUTSIDE://{outside},CONTROLLER://127.0.0.1:0"
        ),
        "--listener.security.protocol.map=OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "--authorizer.class.name=StandardAuthorizer",
        "--allow.everyone.if.no.acl.found=true",
    ]);
    let may_follow = |address: &str| {
        let request = DescribeClusterRequest { from_node: true, ..Default::default() };
        Client::connect(address).call::<_, DescribeClusterResponse>(&request, 1).error_code == 0
    };
    assert_eq!([&broker.address, &outside].map(|at| may_follow(at)), [true, false]);
    assert!(weir(&format!("acl allow User:ANONYMOUS all --cluster -b {outside}")).0);
    assert!(may_follow(&outside));
}
