//! How the client commands select a cluster, time out, and report output that cannot be written.

use crate::common::{WEIR, start_broker, temporary};
use runtime::fs::TemporaryDir;
use std::net::TcpListener;
use testkit::Command;

/// Builds a `weir` command that uses `home` as its configuration and working directory.
fn weir(home: &TemporaryDir, arguments: &str) -> Command {
    let mut command = Command::new(WEIR);
    command.args(arguments.split_whitespace()).current_dir(home.path());
    command.env("XDG_CONFIG_HOME", home.path());
    command
}

/// Runs the command, asserts that it exits with `code`, and returns its stdout followed by its
/// stderr.
fn exits(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let message = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {message}");
    message
}

fn home() -> TemporaryDir {
    temporary()
}

#[test]
fn flags_environment_profiles_and_command_config_select_the_cluster_by_precedence() {
    let (home, a, b) = (home(), start_broker(&[]), start_broker(&[]));
    let run = |arguments: &str| exits(0, &mut weir(&home, arguments));
    run(&format!("topic create in-a -b PLAINTEXT://{}", a.address));
    let file = format!("bootstrap.servers={}\nlinger.ms=5\n", b.address);
    std::fs::write(home.path().join("b.properties"), file).unwrap();
    assert!(
        run("topic create in-b --command-config b.properties")
            .contains("does not need linger.ms\n")
    );
    run(&format!("profile set a -b {}", a.address));
    run("profile set b --command-config b.properties");
    assert!(run("profile list").contains(&a.address));

    let lists = |arguments: &str, variables: &[(&str, &str)]| {
        let mut command = weir(&home, arguments);
        exits(0, command.envs(variables.iter().copied()).current_dir("/"))
    };
    let exported = ("WEIR_BOOTSTRAP_SERVER", a.address.as_str());
    assert!(lists("topic list", &[("WEIR_PROFILE", "b")]).contains("in-b"));
    assert!(lists("topic list", &[("WEIR_PROFILE", "b"), exported]).contains("in-a"));
    assert!(lists("topic list --profile b", &[exported]).contains("in-b"));
    assert!(lists("topic --profile b list", &[exported]).contains("in-b"));
    assert!(lists(&format!("topic -b {} list --profile b", a.address), &[]).contains("in-a"));

    let of_b = format!("-X bootstrap.servers={}", b.address);
    assert!(lists(&format!("topic list {of_b} --profile a"), &[exported]).contains("in-b"));
    assert!(run(&format!("topic list {of_b}, -b PLAINTEXT://{}", b.address)).contains("in-b"));
    let both = format!("topic list {of_b} -b {}", a.address);
    assert!(exits(1, &mut weir(&home, &both)).contains("different brokers"));
    assert!(exits(1, weir(&home, "profile use b").envs([exported])).contains("add --yes"));
    assert!(!run("profile list").contains("CURRENT"));
    run("profile use b");
    assert!(lists("topic list", &[]).contains("in-b") && run("profile list").contains("true"));
    for (flags, variables) in [("", &[exported][..]), ("--profile a", &[])] {
        let listed = lists(&format!("topic list {flags}"), variables);
        assert!(listed.contains("in-a") && !listed.contains("linger.ms"), "{listed}");
    }

    assert!(run("profile delete b").contains("was the current profile"));
    assert!(exits(1, &mut weir(&home, "profile use b")).contains("the profiles are a"));
    assert!(exits(1, &mut weir(&home, "topic list --profile b")).contains("the profiles are a"));
    run("profile set c -b localhost");
    assert!(run("profile list").contains("localhost:9092"));
    std::fs::write(home.path().join("weir/profiles.json"), "{").unwrap();
    assert!(exits(1, &mut weir(&home, "profile delete a")).contains("profiles.json is malformed"));
}

#[test]
fn client_properties_override_the_file_and_no_output_has_their_secrets() {
    let jaas = "--override=listener.name.plaintext.plain.sasl.jaas.config=\
                org.apache.kafka.common.security.plain.PlainLoginModule \
                required user_alice=\"hunter2\";";
    let protocols = "--listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    let (home, broker) =
        (home(), start_broker(&[protocols, "--sasl.enabled.mechanisms=PLAIN", jaas]));
    let file = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=alice\n";
    std::fs::write(home.path().join("partial"), file).unwrap();
    std::fs::write(home.path().join("wrong"), format!("{file}sasl.password=old\n")).unwrap();
    let of_rpk = "-X user=alice -Xpass=hunter2 -X sasl.mechanism=plain";
    for (code, arguments, expected) in [
        (0, "list --command-config partial -X sasl.password=hunter2", "TOPIC"),
        (0, "list --command-config wrong -X sasl.password=hunter2", "TOPIC"),
        (0, &format!("list {of_rpk}"), "TOPIC"),
        (1, &format!("list {of_rpk} -X ssl.key.password=hunter2"), "ssl.key.password would"),
        (2, "list --command-config partial", "set both"),
        (1, "list -X brokers=", "bootstrap.servers is empty"),
        (1, "list -X hunter2", "property 1 is not NAME=VALUE"),
        (2, "list -X pass=two hunter2", "quote values"),
        (1, "-X pass=hunter2 list -X user=alice", "after the name of the last subcommand"),
    ] {
        let printed =
            exits(code, &mut weir(&home, &format!("topic {arguments} -b {}", broker.address)));
        assert!(
            printed.contains(expected) && !printed.contains("hunter2"),
            "{arguments}: {printed}"
        );
    }
}

#[test]
fn a_name_that_the_protocol_cannot_carry_is_refused_and_record_data_is_not() {
    let (home, broker) = (home(), start_broker(&[]));
    let run = |code, arguments: &str, bytes| {
        let arguments = arguments.replace('*', &"x".repeat(bytes));
        exits(code, &mut weir(&home, &format!("{arguments} -b {}", broker.address)))
    };
    for arguments in [
        "consume t -g *",
        "group delete g *",
        "transaction abort *",
        "config set group g a=*",
        "acl allow User:a read --group *",
        "topic create t -c *=1",
    ] {
        let printed = run(2, arguments, 32_768);
        assert!(printed.contains("32768 bytes") && printed.len() < 200, "{arguments}: {printed}");
    }
    run(0, "config describe group *", 32_767);
    run(0, "produce t --whole -k * -H h=*", 40_000);
}

#[test]
fn a_hanging_bootstrap_server_times_out_and_does_not_block_the_next_bootstrap_server() {
    let (home, broker) = (home(), start_broker(&[]));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let hanging = listener.local_addr().unwrap();
    for command in ["topic list", "cluster health", "consume t", "produce t"] {
        let message =
            exits(1, &mut weir(&home, &format!("{command} -b {hanging} --timeout 200ms")));
        assert!(
            message.contains(&format!("cannot reach broker {hanging}: no response")),
            "{message}"
        );
    }
    exits(0, &mut weir(&home, &format!("topic list -b {hanging},{} --timeout 5m", broker.address)));
}

#[test]
fn config_values_accept_units_and_commands_fail_when_stdout_is_a_full_device() {
    let (home, broker) = (home(), start_broker(&[]));
    let on_broker = |arguments: &str| weir(&home, &format!("{arguments} -b {}", broker.address));
    exits(0, &mut on_broker("topic create t --config retention.ms=7d"));
    exits(0, &mut on_broker("config set topic t retention.bytes=1GiB"));
    let described = exits(0, &mut on_broker("topic describe t"));
    assert!(described.contains("retention.bytes=1073741824 retention.ms=604800000"), "{described}");
    assert!(exits(1, &mut on_broker("config set topic t retention.ms=7x")).contains("such as"));
    exits(0, &mut on_broker("produce t --whole"));
    assert_eq!(exits(0, &mut weir(&home, "version")), exits(0, &mut weir(&home, "--version")));

    let local =
        ["version", "--help", "completion bash", "profile list"].map(|one| weir(&home, one));
    for mut command in ["topic list", "consume t"].map(on_broker).into_iter().chain(local) {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        assert!(exits(1, command.stdout(full)).contains("cannot write to standard output"));
    }
}

#[test]
fn config_set_cluster_changes_the_default_settings_of_all_brokers() {
    let (home, broker) = (home(), start_broker(&[]));
    let run = |code: i32, arguments: &str| {
        exits(code, &mut weir(&home, &format!("config {arguments} -b {}", broker.address)))
    };
    let changed = "all brokers: changed\n";
    assert_eq!(run(0, "set cluster log.retention.ms=1d max.connections=77"), changed);
    assert!(run(0, "describe cluster").contains("86400000"));
    exits(0, &mut weir(&home, &format!("topic create t -c retention.ms=1d -b {}", broker.address)));
    for (arguments, outcome, remark) in [
        ("unset broker 1 log.retention.ms", "not changed", "has no override"),
        ("unset topic t retention.ms segment.ms", "changed", "segment.ms has no override"),
        ("unset group g share.auto.offset.reset", "not changed", "has no override"),
        ("set cluster num.io.threads=5", "changed", "num.io.threads has no effect"),
    ] {
        let printed = run(0, arguments);
        assert!(printed.contains(&format!(": {outcome}\n")), "{arguments}: {printed}");
        assert!(printed.contains(remark) && printed.lines().count() == 2, "{printed}");
    }
    assert_eq!(run(0, "set cluster listener.name.plaintext.max.connections=99"), changed);
    assert_eq!(run(0, "unset cluster log.retention.ms num.io.threads"), changed);
    let described = run(0, "describe broker 1");
    assert!(described.contains(" 77 ") && !described.contains("86400000"), "{described}");
    run(0, "set broker 1 log.retention.ms=1h");
    assert!(run(0, "set cluster log.retention.ms=2h").contains("overrides log.retention.ms"));
    assert!(run(1, "set cluster 1 max.connections=5").contains("NAME=VALUE"));
    assert!(run(1, "describe cluster 1").contains("takes no name"));
    for incomplete in ["describe topic", "set topic orders", "unset broker 1", "set cluster"] {
        run(2, incomplete);
    }
}

#[test]
fn dry_run_warns_of_the_limits_that_lock_brokers_out() {
    let (home, broker) = (home(), start_broker(&[]));
    let (limit, listed) = ("max.connections.per.ip", "max.connections.per.ip.overrides");
    for (arguments, warning) in [
        (&*format!("config set cluster {limit}=0 {listed}=192.0.2.1:5 --dry-run"), "brokers 1 "),
        (&format!("config set broker 1 {listed}=127.0.0.1:0 --dry-run"), "brokers 1 "),
        (&format!("config set cluster {limit}=50 {listed}=192.0.2.1:0"), ""),
        (&format!("config set cluster {limit}=0 {listed}=127.0.0.1:50 --yes"), "every address"),
        (&format!("config set broker 1 {listed}=192.0.2.1:5 --dry-run"), "brokers 1 "),
        (&format!("config unset cluster {limit} {listed}"), ""),
    ] {
        let printed = exits(0, &mut weir(&home, &format!("{arguments} -b {}", broker.address)));
        let is_silent = !printed.contains("warning");
        assert!(
            printed.contains(warning) && is_silent == warning.is_empty(),
            "{arguments}: {printed}"
        );
    }
}
