//! `weir produce`, `weir consume` and `weir group lag` against a real broker.

use crate::common::{WEIR, start_broker};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Output, Stdio};
use testkit::{Command, Process, eventually};

const NO_REBALANCE_DELAY: [&str; 2] = ["--group.initial.rebalance.delay.ms", "0"];

/// A running command with pipes for all three streams. Dropping it kills it.
pub(crate) struct Running(pub(crate) Process);

impl Running {
    pub(crate) fn start(address: &str, arguments: &str) -> Self {
        let mut command = Command::new(WEIR);
        command.args(arguments.split_whitespace()).args(["-b", address]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(Process::spawn(&mut command).unwrap())
    }

    /// Writes the rest of the input and waits for the exit.
    pub(crate) fn finish(mut self, input: &[u8]) -> Output {
        // A command that fails early does not read its input.
        let _ = self.0.stdin.take().unwrap().write_all(input);
        self.0.output().unwrap()
    }
}

/// Runs a `weir` command with `input` as its stdin, asserts that it succeeds, and returns its
/// stdout.
pub(crate) fn bytes(address: &str, arguments: &str, input: &[u8]) -> Vec<u8> {
    let output = Running::start(address, arguments).finish(input);
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

pub(crate) fn text(address: &str, arguments: &str, input: &str) -> String {
    String::from_utf8(bytes(address, arguments, input.as_bytes())).unwrap()
}

/// The standard error of a command that must exit with code 1.
pub(crate) fn failure(address: &str, arguments: &str, input: &str) -> String {
    let output = Running::start(address, arguments).finish(input.as_bytes());
    assert_eq!(output.status.code(), Some(1), "{arguments}");
    String::from_utf8(output.stderr).unwrap()
}

/// The standard error of a command that must succeed.
pub(crate) fn remarks(address: &str, arguments: &str, input: &str) -> String {
    let output = Running::start(address, arguments).finish(input.as_bytes());
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

pub(crate) fn rows(address: &str, arguments: &str) -> Vec<Value> {
    serde_json::from_str(&text(address, &format!("{arguments} --format json"), "")).unwrap()
}

pub(crate) fn numbers(range: std::ops::Range<u32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

#[test]
fn every_codec_and_acks_setting_keeps_lines_in_order() {
    let broker = start_broker(&[]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    let settings = ["-z gzip", "-z snappy --acks 1", "-z lz4 --acks -1", "-z zstd", "--acks 0"];
    for (flags, from) in settings.iter().zip((0..).step_by(5000)) {
        text(at, &format!("topic produce t {flags}"), &numbers(from..from + 5000));
    }
    assert_eq!(text(at, "topic consume t --follow -n 25000", ""), numbers(0..25_000));
    assert_eq!(text(at, "consume t --offset 4999 -n 2", ""), "4999\n5000\n");
    assert_eq!(text(at, "consume t --offset -1 --print partition,offset", ""), "0\t24999\t24999\n");
    assert_eq!(text(at, "consume t --offset 99999", ""), "");
    assert!(failure(at, "consume t -p 1", "").contains("no partition 1"));
    assert!(failure(at, "consume missing", "").contains("does not exist"));

    let mut head = Running::start(at, "consume t --follow");
    drop(head.0.stdout.take());
    let output = head.finish(b"");
    assert_eq!((output.status.code(), &output.stderr[..]), (Some(0), &b""[..]));
}

#[test]
fn consume_and_produce_in_json_copy_a_topic_exactly_and_piped_output_is_unescaped() {
    let broker = start_broker(&[]);
    let at = &broker.address;
    for topic in ["a", "b"] {
        text(
            at,
            &format!("topic create {topic} -p 3 -c max.message.bytes=2MiB -c retention.ms=-1"),
            "",
        );
    }
    let binary: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
    bytes(at, "produce a --whole -p 2", &binary);
    assert!(bytes(at, "consume a --no-newline", b"") == binary);
    // The Java client's murmur2 of "foobar" is 1,357,151,166 without its sign bit.
    text(at, "produce a -K : -H h=1", "foobar:\u{1b}[2J:x");
    assert_eq!(text(at, "consume a -p 0 -K = --print headers", ""), "h=1\tfoobar=\u{1b}[2J:x\n");
    let timed = [(1000, Value::Null), (3000, json!(""))].map(|(timestamp, value)| {
        json!({"partition": 1, "timestamp": timestamp, "value": value}).to_string() + "\n"
    });
    text(at, "produce a --format json", &timed.concat());
    assert_eq!(text(at, "consume a -p 1 --from-time 2000 --print offset", ""), "1\t\n");
    assert_eq!(text(at, "consume a -p 1 --from-time 1h", ""), "");

    let dump = |topic: &str| {
        let dump = text(at, &format!("topic consume {topic} --format json"), "");
        let mut lines: Vec<String> = dump.lines().map(|line| line[12..].to_owned()).collect();
        lines.sort();
        (dump, lines)
    };
    let (original, lines) = dump("a");
    text(at, "produce b --format json", &original);
    assert!(lines.len() == 4 && dump("b").1 == lines);
}

#[test]
fn consume_reads_several_topics_up_to_an_end_in_a_given_layout() {
    let broker = start_broker(&NO_REBALANCE_DELAY);
    let at = &broker.address;
    let sorted = |arguments: &str| {
        let mut lines = Vec::from_iter(text(at, arguments, "").lines().map(str::to_owned));
        lines.sort();
        lines.join(" ")
    };
    for topic in ["a", "b"] {
        text(at, &format!("topic create {topic} -p 1 -c retention.ms=-1"), "");
        let record = |n| json!({"value": format!("{topic}{n}"), "timestamp": n * 1000});
        let input = String::from_iter((0..3).map(|n| format!("{}\n", record(n))));
        text(at, &format!("produce {topic} --format json"), &input);
    }
    for (flags, expected) in [
        ("a", "a0 a1 a2 b0 b1 b2"),
        ("--follow -n 6", "a0 a1 a2 b0 b1 b2"),
        ("-o 1 --until-offset 2 --print topic", "a\ta1 b\tb1"),
        ("--follow --until-offset 1", "a0 b0"),
        ("--until-offset 99 -o 2", "a2 b2"),
        ("--from-time 1000 --until-time 2000", "a1 b1"),
        ("--follow --until-time 1h -o -1", "a2 b2"),
        ("-g g --until-time 1000", "a0 b0"),
        ("-g g --follow -n 4", "a1 a2 b1 b2"),
        ("-g g", ""),
    ] {
        assert_eq!(sorted(&format!("consume a b {flags}")), expected, "{flags}");
    }
    assert!(failure(at, "consume a missing", "").contains("missing does not exist"));
    assert!(failure(at, "consume a -o 2 --until-offset 1", "").contains("--until-offset"));

    text(at, "produce a -K : -H h=1 -Z", "gone:\n:kept\n");
    text(at, "produce a", "\n");
    assert_eq!(text(at, "consume a -o 3 -K = -Z", ""), "gone=NULL\n=kept\nNULL=\n");
    assert_eq!(
        text(at, r"consume a -o 3 --format-string %t/%p/%o:%K,%S,%H[%h]%k%s\x3b", ""),
        "a/0/3:4,-1,1[h=1]gone;a/0/4:0,4,1[h=1]kept;a/0/5:-1,0,0[];"
    );
    assert_eq!(text(at, r"consume b -o 2 --format-string %T\t%v\n", ""), "2000\tb2\n");
}

#[test]
fn produce_command_reports_rejected_input_lines_and_writes_the_others() {
    let broker = start_broker(&["--auto.create.topics.enable", "false"]);
    let at = &broker.address;
    text(at, "topic create t -p 1 -c max.message.bytes=1KiB", "");
    let input = format!("k:1\nk:{}\nno separator\nk:4\n", "x".repeat(2000));
    let message = failure(at, "produce t -K :", &input);
    for part in ["line 2: ", "MESSAGE_TOO_LARGE", "line 3: the key sep", "2 written, 2 rejected"] {
        assert!(message.contains(part), "{message}");
    }
    text(at, "produce t", &numbers(0..2000));
    assert_eq!(text(at, "consume t", ""), format!("1\n4\n{}", numbers(0..2000)));
    assert!(failure(at, "produce t -p 1", "a\n").contains("no partition 1"));

    text(at, "topic create compacted -p 1 -c cleanup.policy=compact", "");
    let message = failure(at, "produce compacted", &numbers(0..1000));
    assert!(message.contains("lines 1-100: ") && message.contains("0 written"), "{message}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn produce_command_sends_each_line_at_once_and_reports_unacknowledged_lines() {
    let mut broker = start_broker(&[]);
    let mut producer = Running::start(&broker.address, "produce created --timeout 3s");
    producer.0.stdin.as_mut().unwrap().write_all(b"first\nsec").unwrap();
    eventually("the first line arrives while the input is open", || {
        Running::start(&broker.address, "consume created").finish(b"").stdout == b"first\n"
    });
    broker.kill();
    let output = producer.finish(b"ond\nthird\n");
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        message.contains("not acknowledged: timed out") && message.contains(&broker.address),
        "{message}"
    );
}

#[test]
fn consume_with_a_group_resumes_after_the_last_printed_record_and_may_skip_deleted_ones() {
    let broker = start_broker(&NO_REBALANCE_DELAY);
    let at = &broker.address;
    text(at, "produce t", &numbers(0..100));
    assert_eq!(text(at, "consume t -g g -n 10", ""), numbers(0..10));
    assert_eq!(text(at, "consume t -g g -n 5", ""), numbers(10..15));
    assert_eq!(rows(at, "group lag")[0]["lag"], 85);
    text(at, "topic delete-records t -p 0 -o 90", "");
    assert_eq!(rows(at, "group lag g")[0]["deleted_unread"], 75);
    assert_eq!(text(at, "consume t -g g --yes", ""), numbers(90..100));
    assert_eq!(rows(at, "group lag g")[0]["lag"], 0);
    assert!(failure(at, "group lag missing", "").contains("GROUP_ID_NOT_FOUND"));
}

#[test]
fn two_consume_commands_in_a_group_split_the_partitions_and_commit_on_sigterm() {
    let broker = start_broker(&NO_REBALANCE_DELAY);
    let at = &broker.address;
    text(at, "topic create t -p 2", "");
    let members = [(); 2].map(|()| Running::start(at, "consume t -g g --follow"));
    eventually("each member has one partition", || {
        let output = Running::start(at, "group members g --format json").finish(b"");
        let rows: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let has_one = |row: &Value| row["assignment"].as_array().is_some_and(|all| all.len() == 1);
        rows.len() == 2 && rows.iter().all(|row| row["state"] == "Stable" && has_one(row))
    });
    text(at, "produce t -p 0", "zero\n");
    text(at, "produce t -p 1", "one\n");
    let mut members = members;
    let mut lines = members.each_mut().map(|member| {
        let mut line = String::new();
        BufReader::new(member.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        line
    });
    lines.sort();
    assert_eq!(lines, ["one\n", "zero\n"]);
    for member in members {
        runtime::process::terminate(member.0.id());
        let output = member.finish(b"");
        assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    }
    let lag = &rows(at, "group lag g")[0];
    assert_eq!((&lag["state"], &lag["lag"]), (&json!("Empty"), &json!(0)));
}

#[test]
fn consume_fails_if_its_topic_is_created_again_during_a_dump() {
    let broker = start_broker(&[]);
    // The records exceed a pipe's buffer, so the command waits for its reader.
    let fill = || text(&broker.address, "produce t", &format!("{}\n", "x".repeat(999)).repeat(500));
    fill();
    let mut command = Command::new(WEIR);
    command.args(["consume", "t", "-b", &broker.address]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    text(&broker.address, "topic delete t", "");
    fill();
    let output = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains("created again"), "{errors}");
}
