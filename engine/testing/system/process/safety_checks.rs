//! Every command and route that allows stopping or removing something fails, and names the cause,
//! if it cannot see everything.
//!
//! Nodes 1 to 3 are brokers and controllers. Broker 4 is drained, and broker 5 is also stopped.

use crate::common::{small_broker, temporary};
use crate::produce_consume::{Running, failure, text};
use runtime::fs::TemporaryDir;
use std::io::{BufRead as _, BufReader};
use testkit::{Cluster, eventually, free_address};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// The principal lacks Describe on the cluster.
    ClusterPermission,
    /// The principal lacks Describe on a topic with replicas on brokers 1, 4 and 5.
    TopicPermission,
    /// Node 2 is stopped by SIGSTOP, and not fenced yet.
    HungBroker,
    /// The directory `b` of broker 2 is offline, with the only replica of some partitions.
    OfflineDirectory,
}
use Fault::*;

/// Each check, with the faults that cannot hide anything from it.
const CHECKS: [(&str, &[Fault]); 11] = [
    ("cluster health", &[]),
    ("cluster restart-check 1 --allow-downtime", &[]),
    ("cluster balance --without 4,5", &[]),
    ("cluster balance --without 4,5 --execute", &[]),
    ("cluster balance --without 4,5 --watch --interval 1s", &[]),
    // The partitions that a directory takes offline are in the list, and in the plan's risks.
    ("cluster partitions --offline", &[OfflineDirectory]),
    ("cluster reassign plan --brokers 1,2,3 --yes", &[OfflineDirectory]),
    // The route has no principal, and describes only its own node.
    ("/insyncz", &[ClusterPermission, TopicPermission, HungBroker]),
    // A broker lists all partitions of its log directories, whatever the ACLs of their topics.
    ("cluster move 2 DIR/a --from DIR/b --wait", &[TopicPermission]),
    ("cluster unregister 5", &[]),
    // The quorum does not depend on topics.
    ("cluster remove-controller 3", &[TopicPermission, OfflineDirectory]),
];

/// These subcommands of `weir cluster` allow no stop or removal.
const OTHERS: [&str; 7] = [
    "describe",
    "brokers",
    "controllers",
    "add-controller",
    "directories",
    "elect-leaders",
    "help",
];

struct Site {
    cluster: Cluster,
    dir: TemporaryDir,
}

impl Site {
    fn start() -> Self {
        let dir = temporary();
        let mut cluster = Cluster::new(1..=5, |id| {
            let roles = if id <= 3 { "broker,controller" } else { "broker" };
            let node = small_broker(&["--weir.shards=1", "--process.roles", roles, "--weir.metrics.listen", &free_address()]).args([
                "--listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
                "--sasl.enabled.mechanisms=PLAIN",
                "--sasl.mechanism.inter.broker.protocol=PLAIN",
                r#"--sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="boss" password="w" user_boss="w" user_ops="w" user_tenant="w";"#,
                "--authorizer.class.name=StandardAuthorizer",
                "--super.users=User:boss;User:ANONYMOUS",
                "--broker.session.timeout.ms=600000",
                "--offsets.topic.num.partitions=1",
                "--group.initial.rebalance.delay.ms=0",
            ]);
            if id == 2 { node.log_dirs(format!("{0}/a,{0}/b", dir.path().display())) } else { node }
        });
        cluster.start();
        for user in ["boss", "ops", "tenant"] {
            let login = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=w"
            );
            std::fs::write(dir.path().join(user), login).unwrap();
        }
        let site = Self { cluster, dir };
        site.retry("topic create payroll -p 1 -r 5 --if-not-exists");
        site.retry("topic create t -p 3 -r 3 --if-not-exists");
        site.retry("group reset-offsets g --topic t --to-earliest --execute");
        site.retry("acl allow User:ops all --cluster --topic * --group *");
        site.retry("acl deny User:ops describe --topic payroll");
        site.retry("acl allow User:tenant all --cluster --topic * --group *");
        site.retry("acl deny User:tenant describe --cluster");
        site
    }

    fn arguments(&self, user: &str, command: &str) -> String {
        format!("{command} --command-config DIR/{user}")
            .replace("DIR", self.dir.path().to_str().unwrap())
    }

    /// Returns whether the check allows the next step, and its output.
    fn run(&self, user: &str, check: &str) -> (bool, String) {
        if check.starts_with('/') {
            let response = self.cluster.nodes[1].get(check).unwrap();
            return (response.starts_with("HTTP/1.1 200"), response);
        }
        let mut running =
            Running::start(&self.cluster.nodes[0].address, &self.arguments(user, check));
        if check.contains("--watch") {
            let mut lines =
                BufReader::new(running.0.stdout.take().unwrap()).lines().map_while(Result::ok);
            let verdict = lines
                .find(|line| {
                    line.contains("paused")
                        || line.contains(" broker 4 is")
                        || line.contains("keep running")
                })
                .unwrap();
            running.0.signal("TERM").unwrap();
            lines.for_each(drop);
            return (verdict.contains("may be stopped"), verdict);
        }
        let output = running.finish(b"");
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    fn retry(&self, command: &str) {
        eventually(command, || match self.run("boss", command) {
            (true, _) => Ok(()),
            (false, output) => Err(output),
        });
    }

    /// Runs all checks at once. A busy machine may cause another failure first, but never a success.
    fn expect_failures(&self, fault: Fault, user: &str, causes: &[&str]) {
        std::thread::scope(|scope| {
            for (check, _) in CHECKS.iter().filter(|(_, immune)| !immune.contains(&fault)) {
                scope.spawn(move || {
                    eventually(&format!("`{check}` names the {fault:?}"), || {
                        let timeout = if fault == HungBroker { " --timeout 6s" } else { "" };
                        let (is_allowed, output) = self.run(user, &format!("{check}{timeout}"));
                        assert!(!is_allowed, "`{check}` ignores the {fault:?}: {output}");
                        causes
                            .iter()
                            .any(|cause| output.contains(cause))
                            .then_some(())
                            .ok_or(output)
                    })
                });
            }
        });
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn every_safety_check_fails_and_names_the_cause_if_it_cannot_see_everything() {
    let mut site = Site::start();
    site.retry("cluster health");
    site.retry(
        "cluster reassign plan --brokers 1,2,3 --topic t --topic __consumer_offsets --out DIR/plan",
    );
    site.retry("cluster reassign execute DIR/plan");
    site.retry("cluster reassign verify DIR/plan --wait");
    site.cluster.nodes[4].stop();
    site.expect_failures(TopicPermission, "ops", &["payroll"]);
    site.retry("topic delete payroll --if-exists");
    site.retry("topic create sole -p 8 -r 1 --if-not-exists");
    site.retry("cluster balance --without 4,5 --execute");
    site.expect_failures(
        ClusterPermission,
        "tenant",
        &["permission on the cluster", "CLUSTER_AUTHORIZATION_FAILED"],
    );

    // The restart also makes another node the active controller.
    site.retry("cluster move 2 DIR/b --from DIR/a --wait");
    let superblocks = ["b/superblock.0", "b/superblock.1"].map(|name| site.dir.path().join(name));
    site.cluster.nodes[1].stop();
    let saved = superblocks.each_ref().map(|path| std::fs::read(path).unwrap());
    superblocks.iter().for_each(|path| std::fs::write(path, [0x55; 300]).unwrap());
    site.retry("cluster controllers");
    site.cluster.nodes[1].restart();
    site.expect_failures(OfflineDirectory, "ops", &["/b is offline", "/b of broker 2 is offline"]);
    site.cluster.nodes[1].stop();
    superblocks.iter().zip(saved).for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    site.cluster.nodes[1].restart();
    site.retry("cluster restart-check 1 --allow-downtime");

    site.cluster.nodes[1].process().signal("STOP").unwrap();
    site.expect_failures(
        HungBroker,
        "ops",
        &["broker 2", "[2] do not respond", &site.cluster.nodes[1].address],
    );
    site.cluster.nodes[1].process().signal("CONT").unwrap();
    // Without a fault, each check passes. The cluster is healthy once broker 5 is unregistered.
    CHECKS[1..].iter().chain(&CHECKS[..1]).for_each(|(check, _)| site.retry(check));
}

#[test]
fn every_cluster_command_is_a_listed_safety_check_or_allows_nothing() {
    let help = text("127.0.0.1:1", "cluster --help", "");
    let commands = help.split("Commands:").nth(1).unwrap().split("\n\n").next().unwrap();
    let names = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let is_check = |name| CHECKS.iter().any(|(check, _)| check.split(' ').nth(1) == Some(name));
    assert_eq!(Vec::from_iter(names.filter(|name| !name.is_empty() && !is_check(*name))), OTHERS);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn shadow_reports_lag_and_keeps_all_records_while_it_cannot_read_the_settings_of_a_topic() {
    let flags =
        ["--authorizer.class.name=StandardAuthorizer", "--allow.everyone.if.no.acl.found=true"];
    let source = small_broker(&flags).start();
    for command in [
        "topic create kept -p 1 -c retention.ms=31536000000",
        "topic create payroll -p 1",
        "acl allow User:ANONYMOUS read --topic kept",
        "acl allow User:other read --topic payroll",
    ] {
        text(&source.address, command, "");
    }
    let more = [
        "--weir.shadow.of",
        &source.address,
        "--super.users=User:ANONYMOUS",
        "--weir.metrics.listen",
        &free_address(),
    ];
    let shadow = small_broker(&flags).args(more).start();
    shadow.wait_for_log(&["hide topics", "payroll"]);
    shadow.wait_for_log(&["Started replicating"]);
    let has_retention = |ms| {
        let settings = text(&shadow.address, "config describe topic kept", "");
        settings.lines().any(|line| line.split_whitespace().take(2).eq(["retention.ms", ms]))
    };
    let is_complete = || shadow.metrics().contains("\nweir_shadow_lag_records 0\n");
    assert!(has_retention("-1") && !is_complete());
    text(&source.address, "acl allow User:ANONYMOUS all --topic kept", "");
    eventually("the settings are copied", || has_retention("31536000000") && is_complete());
    text(&source.address, "acl deny User:ANONYMOUS all --topic kept", "");
    shadow.wait_for_log(&["hide topics", "kept"]);
    eventually("the hidden topic counts as lag", || !is_complete());
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn directory_is_not_reported_as_emptied_while_a_partition_moves_into_it() {
    let dir = temporary();
    let [a, b] = ["a", "b"].map(|name| dir.path().join(name).display().to_string());
    let broker = small_broker(&[]).log_dirs(format!("{a},{b}")).start();
    let (at, empty_b) = (&broker.address, format!("cluster move 1 {a} --from {b} --wait"));
    text(at, "topic create t -p 1", "");
    text(at, "produce t", &("x".repeat(100_000) + "\n").repeat(100));
    text(at, &empty_b, "");
    text(at, "config set broker 1 replica.alter.log.dirs.io.max.bytes.per.second=1000", "");
    text(at, &format!("cluster move 1 {b} --topic t"), "");
    assert!(failure(at, &empty_b, "").contains("is moving into"));
}
