//! Tests of the `weir` command line: error messages for incorrect usage, and handling of Kafka's
//! config files and directories.

use crate::common::{WEIR, default_broker, small_broker, temporary};
use std::path::Path;
use std::process::Stdio;
use testkit::{Command, StartError};

/// Runs `weir` to completion and returns its exit code and stderr.
fn exit_code_and_stderr(args: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(WEIR);
    let output = command.args(args).stdin(Stdio::null()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn invalid_arguments_and_config_files_fail_with_an_exit_code_and_an_explanation() {
    let dir = temporary();
    let at = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(at("kafka.toml"), "listeners=PLAINTEXT://:9092\n").unwrap();
    std::fs::write(at("list.toml"), "log.dirs = [[\"a\"]]\n").unwrap();
    std::fs::write(at("secure.properties"), "listeners=SSL://127.0.0.1:0\n").unwrap();
    std::fs::write(at("toml.properties"), "log.dirs = \"/data\"\n").unwrap();
    std::fs::write(at("file"), "").unwrap();
    std::os::unix::fs::symlink("/no/such/place", at("link")).unwrap();
    for (args, code, message) in [
        (["serve", "--log.dirz", "d"], 2, "'--log.dirs'"),
        (["serve", "--config", &at("kafka.toml")], 2, ".properties"),
        (["serve", "--config", &at("toml.properties")], 2, "ends in .toml"),
        (["serve", "--config", &at("list.toml")], 2, "log.dirs: expected a string"),
        (["serve", "--config", &at("secure.properties")], 2, "ssl.keystore.location"),
        (["serve", "--config", &at("none.toml")], 2, "none.toml: No such file"),
        (["serve", "--log.dirs", &at("link")], 1, "a dangling link"),
        (["serve", "--log.dirs", &at("file")], 1, "is a file"),
        (["inspect", "--details", &at(".")], 1, "specify files, such as superblock.0"),
    ] {
        let (found, text) = exit_code_and_stderr(&args);
        assert_eq!(found, Some(code), "{args:?}: {text}");
        assert!(text.contains(message), "{args:?}: {text}");
    }
}

#[test]
fn log_dir_with_foreign_files_is_rejected_and_unchanged() {
    let dir = temporary();
    let names = |path: &Path| -> Vec<_> {
        std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    };
    // An Apache Kafka data directory is rejected. The root of a file system is accepted.
    for (name, is_taken) in [("meta.properties", false), ("lost+found", true), (".hidden", true)] {
        let data = dir.path().join(format!("with-{name}"));
        std::fs::create_dir(&data).unwrap();
        std::fs::write(data.join(name), "").unwrap();
        let started = small_broker(&[]).log_dirs(&data).try_start();
        assert_eq!(started.is_ok(), is_taken, "{name}");
        if let Err(StartError { log, .. }) = started {
            assert!(log.contains(name) && log.contains("empty directory"), "{log}");
            assert_eq!(names(&data), [name]);
        }
    }
}

#[test]
fn broker_starts_from_kafka_server_properties() {
    let dir = temporary();
    let data = dir.path().join("data");
    let file = dir.path().join("server.properties");
    let text = format!(
        "process.roles=broker,controller\nnode.id=7\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\ncontroller.listener.names=CONTROLLER\n\
         advertised.listeners=PLAINTEXT://localhost:0,CONTROLLER://localhost:0\n\
         log.dirs={}\nlog.retention.hours=1\nnum.io.threads=8\nlog.segment.byte=1\n",
        data.display()
    );
    std::fs::write(&file, text).unwrap();
    let args =
        ["--config", file.to_str().unwrap(), "--num.partitions", "3", "--log.roll.hours", "2"];
    let mut broker = small_broker(&args).start();
    let mut command = Command::new(WEIR);
    let described = command
        .args(["config", "-b", &broker.address, "describe", "broker", "7"])
        .output()
        .unwrap();
    let message = broker.stop();
    let described = String::from_utf8(described.stdout).unwrap();
    for (name, value) in
        [("log.retention.ms", "3600000"), ("log.roll.ms", "7200000"), ("num.partitions", "3")]
    {
        let row = described.lines().find(|line| line.starts_with(name));
        assert!(row.is_some_and(|row| row.contains(value)), "{described}");
    }

    assert!(
        message.contains("mean log.segment.bytes?") && !message.contains("num.io.threads"),
        "{message}"
    );
    assert!(data.join("superblock.0").exists());
}

#[test]
fn broker_started_with_nohup_survives_sighup() {
    let nohup = ["sh", "-c", "trap '' HUP; exec \"$0\" \"$@\""];
    let mut broker = default_broker(&[]).launcher(&nohup).start();
    broker.process().signal("HUP").unwrap();
    // The sleep is about ten times as long as a shutdown after SIGHUP would take.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert!(broker.is_running(), "the broker ignores SIGHUP");
    broker.stop();
}

#[test]
fn config_errors_name_the_defaults_of_all_brokers() {
    let broker = small_broker(&["--authorizer.class.name=StandardAuthorizer"]).start();
    let verbs: [&[&str]; 3] = [
        &["describe", "cluster"],
        &["set", "cluster", "log.retention.ms=1h"],
        &["unset", "cluster", "log.retention.ms"],
    ];
    for verb in verbs {
        let (code, error) =
            exit_code_and_stderr(&[&["config", "-b", &broker.address], verb].concat());
        assert_eq!(code, Some(1), "{verb:?}: {error}");
        assert!(error.contains("all brokers: CLUSTER_AUTHORIZATION_FAILED"), "{verb:?}: {error}");
    }
}
