//! A command that predicts harm changes nothing and names the flag that overrides it. The same
//! command without the harm needs no flag.

use crate::common::{BrokerExt, start_broker, temporary};
use crate::produce_consume::{Running, failure, numbers, remarks, rows, text};
use serde_json::json;

const STATE: [&str; 7] = [
    "acl list",
    "quota list",
    "config describe broker 1",
    "config describe cluster",
    "config describe group bill*",
    "group describe g",
    "topic list",
];

/// Each row has a command and its risk, which is empty for a harmless one. The rows build on each
/// other.
const COMMANDS: &[(&str, &str)] = &[
    ("acl allow User:app read --topic *", ""),
    ("acl deny User:app read --topic pay", ""),
    ("acl allow User:other read --topic hr-*", "allows nothing"),
    ("acl deny User:svc-* read --topic pay", "only User:* is a wildcard"),
    ("acl deny User:ANONYMOUS read --topic pay", "super.users"),
    ("acl remove --principal User:app --topic orders", "on topic * for User:app stays"),
    ("acl remove --principal app", "write the principal as User:NAME"),
    ("acl remove --principal User:app --topic pay --dry-run", ""),
    ("acl remove --principal User:app --topic pay", "widens access"),
    ("acl remove --principal User:gone", ""),
    ("quota set --user User:app producer_byte_rate=1000", "without the prefix"),
    ("quota set --user * producer_byte_rate=1000", "is not a wildcard"),
    ("quota set --user a --client-id app-* producer_byte_rate=1000", "is not a wildcard"),
    ("quota set --user CN=*.example.com producer_byte_rate=1000", ""),
    ("config unset topic t retension.ms", "did you mean retention.ms?"),
    ("config unset cluster log.retension.ms", "did you mean log.retention.ms?"),
    ("config unset topic t segment.ms", ""),
    ("config set broker 1 listener.name.plaintxt.max.connections=9", "no listener plaintxt"),
    ("config set cluster listener.name.x.max.connection.creation.rate=9", "no listener x"),
    ("config set cluster listener.name.plaintext.max.connections=99", ""),
    ("config set group bill* consumer.session.timeout.ms=50000", "is not a wildcard"),
    ("config unset group bill* consumer.session.timeout.ms", ""),
    (
        "config set cluster max.connections.per.ip=0 max.connections.per.ip.overrides=127.0.0.1:50",
        "every address",
    ),
    ("group reset-offsets g --to-offset 99", ""),
    ("group reset-offsets g --to-offset 99 --execute", "would skip 10 offsets"),
    ("group reset-offsets g --to-offset 99 --execute", ""),
    ("group reset-offsets g --to-datetime 3600 --execute", "would repeat 10 offsets"),
    ("group reset-offsets g --to-datetime 2099-01-01 --execute", "in the future"),
    ("group reset-offsets g --to-datetime 1970-01-01 --execute", ""),
    ("group reset-offsets g --shift-by 99 --execute", ""),
    ("group reset-offsets g --shift-by -99 --execute", ""),
    ("group reset-offsets g --to-datetime now --execute", ""),
];

#[test]
fn command_that_predicts_harm_changes_nothing_without_its_flag() {
    let broker = start_broker(&[
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
    ]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    text(at, "produce t", &numbers(0..10));
    text(at, "group reset-offsets g -t t --to-earliest --execute", "");
    let state =
        || STATE.map(|command| Running::start(at, command)).map(|one| one.finish(b"").stdout);
    for (command, risk) in COMMANDS {
        if risk.is_empty() {
            text(at, command, "");
            continue;
        }
        let (before, refusal) = (state(), failure(at, command, ""));
        assert!(refusal.contains(risk) && refusal.contains("add --yes"), "{command}: {refusal}");
        assert_eq!(state(), before, "{command}");
        let warned = remarks(at, &format!("{command} --yes"), "");
        assert!(warned.contains("warning") && warned.contains(risk), "{command}: {warned}");
    }
    let before = state();
    for (command, cause) in [
        ("group reset-offsets g --to-datetime 1700000000 --execute", "as seconds it is 2023"),
        ("config set cluster log.retention.bytes=50Mb", "50MB or 50Mbit"),
    ] {
        let output = Running::start(at, command).finish(b"");
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause),
            "{output:?}"
        );
    }
    assert_eq!(state(), before);
}

#[test]
fn restore_is_refused_for_each_topic_setting_that_affects_its_records() {
    let broker = start_broker(&[]);
    let at = &broker.address;
    let record = json!({"key": "k", "value": "v".repeat(100), "timestamp": 1000, "partition": 0});
    let (old, new) =
        (format!("{record}\n").repeat(2), "{\"key\":\"k\",\"value\":\"v\"}\n".repeat(2));
    let end = |topic: &str| {
        rows(at, &format!("topic describe {topic}"))[0]["partitions"][0]["end"].clone()
    };
    for (topic, (settings, risk)) in (0..).zip([
        ("-c retention.ms=-1", ""),
        ("", "retention.ms=604800000"),
        ("-c retention.ms=-1 -c retention.bytes=150", "retention.bytes=150"),
        ("-c message.timestamp.type=LogAppendTime", "replaces the timestamps"),
        ("-c cleanup.policy=compact", "cleanup.policy=compact"),
        ("-c retention.ms=-1 -c message.timestamp.before.max.ms=1h", "before.max.ms=3600000"),
    ]) {
        let (topic, produce) = (format!("t{topic}"), format!("produce t{topic} --format json"));
        text(at, &format!("topic create {topic} -p 1 {settings}"), "");
        assert_eq!(remarks(at, &produce, &new), "", "{settings}");
        if risk.is_empty() {
            assert_eq!(remarks(at, &produce, &old), "");
        } else {
            let refusal = failure(at, &produce, &old);
            assert!(refusal.contains(risk) && refusal.contains("nothing was changed"), "{refusal}");
            assert_eq!(end(&topic), 2, "{settings}");
        }
    }
    let tombstone = json!({"key": "gone", "value": null, "timestamp": 1000}).to_string();
    assert_eq!(remarks(at, "produce t4 --format json", &tombstone), "");
    assert!(remarks(at, "produce t1 --format json --yes", &old).contains("warning"));
    assert_eq!(end("t1"), 4);

    // A file is examined whole, so an old record after several rounds of requests stops the first.
    let home = temporary();
    let file = home.path().join("dump");
    std::fs::write(&file, format!("{}\n", json!({"value": "v".repeat(100_000)})).repeat(90) + &old)
        .unwrap();
    failure(at, &format!("produce t1 --format json --file {}", file.display()), "");
    assert_eq!(end("t1"), 4);
    text(at, &format!("produce t0 --format json --file {}", file.display()), "");
    assert_eq!(end("t0"), 96);

    assert!(failure(at, "produce new --format json", &old).contains("retention.ms=604800000"));
    assert!(!text(at, "topic list", "").contains("new"));
    text(at, "produce new --format json", &new);
}

#[test]
fn restored_record_without_a_timestamp_still_has_none() {
    let broker = start_broker(&[]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    let mut batch = crate::common::batch(1, 1).to_vec();
    // These are the batch's first and greatest timestamps, and then its CRC.
    batch[27..43].fill(0xff);
    let crc = model::crc32c::checksum(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(broker.client().produce("t", -1, &batch).unwrap().0, 0);
    let dump = text(at, "consume t --format json", "");
    assert!(dump.contains("\"timestamp\":null"), "{dump}");
    text(at, "produce copy --format json", &dump);
    assert_eq!(text(at, "consume copy --format json", ""), dump.replace("\"t\"", "\"copy\""));
}
