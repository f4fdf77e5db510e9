//! `weir serve` accepts what Kafka's operators type, explains what it refuses, and survives SIGHUP.

use crate::common::{WEIR, refusal, serve, temporary};
use serde_json::Value;
use std::path::Path;
use testkit::{Command, eventually, free_address};

fn output(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(WEIR).args(args).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn broker_starts_with_a_positional_config_file_and_kafkas_large_or_unlimited_values() {
    let dir = temporary();
    let file = dir.path().join("server.properties");
    let text = "message.max.bytes=104857600\nsocket.request.max.bytes=209715200\n\
                connections.max.idle.ms=-1\nnum.partitions=7\n";
    std::fs::write(&file, text).unwrap();
    let args = [file.to_str().unwrap(), "--log.retention.ms", "-1"];
    let broker = serve(&dir.path().join("data"), &args).start();
    let (_, described) = output(&["config", "describe", "broker", "1", "-b", &broker.address]);
    for row in [["num.partitions", "7"], ["log.retention.ms", "-1"]] {
        let is_row = |line: &str| line.split_whitespace().take(2).eq(row);
        assert!(described.lines().any(is_row), "{described}");
    }
}

#[test]
fn error_for_a_stray_serve_argument_shows_it_only_if_it_looks_like_a_file_name() {
    let (code, message) = output(&["serve", "--ssl.key.password", "two", "planted-words"]);
    assert!(
        code == Some(2) && message.contains("quote") && !message.contains("planted"),
        "{message}"
    );
    let (code, message) = output(&["serve", "missing.properties"]);
    assert!(code == Some(2) && message.contains("missing.properties: No such file"), "{message}");
    let (code, message) = output(&["serve", "a.properties", "--config", "b.properties"]);
    assert!(code == Some(2) && message.contains("two configuration files"), "{message}");
}

#[test]
fn the_short_help_fits_a_screen() {
    for command in ["serve", "doctor"] {
        let (short, long) = (output(&[command, "-h"]).1, output(&[command, "--help"]).1);
        assert!(short.lines().count() <= 40 && !short.contains("ssl.keystore"), "{short}");
        assert!(long.contains("\nTLS:\n") && long.contains("ssl.keystore"), "{long}");
    }
}

#[test]
fn starting_on_a_kafka_log_dir_fails_with_a_pointer_to_the_migration_guide() {
    let dir = temporary();
    for name in ["cleaner-offset-checkpoint", "meta.properties"] {
        std::fs::write(dir.path().join(name), "").unwrap();
    }
    let message = refusal(serve(dir.path(), &["--weir.log.level", "error"]), dir.path());
    let guide = message.split(' ').find(|word| word.ends_with(".md")).expect(&message);
    assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(guide).exists(), "{message}");
}

#[test]
fn with_the_json_format_warnings_and_errors_at_startup_are_json() {
    let dir = temporary();
    let json = ["--weir.log.format", "json", "--override"];
    let mut started = serve(dir.path(), &[&json[..], &["num.io.thread=1"]].concat()).start();
    let invalid = serve(dir.path(), &[&json[..], &["node.id=x"]].concat());
    let refused = invalid.try_start().unwrap_err().log;
    let in_use = serve(dir.path(), &json[..2]).try_start().unwrap_err().log;
    for (log, expected) in
        [(started.stop(), "num.io.thread"), (refused, "node.id"), (in_use, "in use")]
    {
        assert!(log.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{log}");
        assert!(log.contains(expected), "{log}");
    }
}

#[test]
fn sighup_reloads_the_keystore_and_the_broker_keeps_running() {
    let dir = temporary();
    let at = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let renew = || {
        let created = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(at("trusted.pem"), created.cert.pem()).unwrap();
        std::fs::write(at("node.pem"), created.cert.pem() + &created.signing_key.serialize_pem())
            .unwrap();
    };
    renew();
    let client = format!("security.protocol=SSL\nssl.truststore.location={}", at("trusted.pem"));
    std::fs::write(at("client"), client).unwrap();
    let address = free_address();
    let listeners = format!("listeners=SSL://{address}");
    let args = ["--override", &listeners, "--ssl.keystore.location", &at("node.pem")];
    let mut broker = serve(&dir.path().join("data"), &args).start();
    let connects = || output(&["topic", "list", "-b", &address, "--command-config", &at("client")]);
    // The periodic check can find a change before the signal arrives, so the change is repeated.
    let hang_up_after = |change: &dyn Fn(), outcome: &str| {
        let signals = || broker.log().matches("Received SIGHUP").count();
        eventually(outcome, || {
            let (before, pid) = (signals(), broker.pid());
            change();
            assert!(
                Command::new("sh")
                    .args(["-c", &format!("kill -s HUP {pid}")])
                    .status()
                    .unwrap()
                    .success()
            );
            eventually("the signal is handled", || signals() > before);
            broker
                .log()
                .lines()
                .rfind(|line| line.contains("Received SIGHUP"))
                .unwrap()
                .contains(outcome)
        });
    };
    hang_up_after(&renew, "reloaded=SSL");
    eventually("the new certificate is served", || connects().0 == Some(0));
    hang_up_after(&|| std::fs::write(at("node.pem"), "not a keystore").unwrap(), "failed=SSL");
    assert_eq!(connects().0, Some(0), "the previous keystore stays in use");
    broker.stop();
}

#[test]
fn the_man_page_describes_the_settings_that_the_short_help_hides() {
    let dir = temporary();
    let pages = dir.path().join("man1");
    assert_eq!(output(&["man", pages.to_str().unwrap()]), (Some(0), String::new()));
    let page = std::fs::read_to_string(pages.join("weir-serve.1")).unwrap();
    assert!(page.contains("Password of the keystore file."), "{page}");
}
