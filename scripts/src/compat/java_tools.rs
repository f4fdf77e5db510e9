//! Runs Kafka's command-line tools against Apache Kafka and Weir, and compares their output and
//! exit codes.

use crate::support::kafka;
use crate::support::steps::top;
use crate::support::weir;
use regex_lite::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;
use testkit::{Broker, Command, Process, free_address};

const CASES: &str = "engine/testing/system/compat/java_tools.tsv";
/// A command that runs longer than this is considered stuck.
const SECONDS_MAX: &str = "40";
/// The names of the case that starts a background consumer, and of the case that kills it with
/// SIGKILL.
const START_BACKGROUND: &str = "bg";
const STOP_BACKGROUND: &str = "stop-bg";

/// The tool invocations that need a metadata quorum. They run against Weir as a single-node KRaft
/// cluster instead of a standalone broker.
const ON_KRAFT: [&str; 4] = ["features", "quorum", "cluster-unregister", "reassign-throttle"];
/// This case creates the topic that `reassign-throttle` uses.
const KRAFT_SETUP: &str = "second-create";

/// The names and contents of the input files that the commands use.
const FILES: [(&str, &str); 6] = [
    ("delete.json", r#"{"version":1,"partitions":[{"topic":"d1","partition":0,"offset":-1}]}"#),
    (
        "delete-above.json",
        r#"{"version":1,"partitions":[{"topic":"d1","partition":0,"offset":999}]}"#,
    ),
    ("move.json", r#"{"version":1,"topics":[{"topic":"t1"}]}"#),
    (
        "reassign.json",
        r#"{"version":1,"partitions":[{"topic":"t1","partition":0,"replicas":[1]},{"topic":"t1","partition":1,"replicas":[1]}]}"#,
    ),
    (
        "reassign-7.json",
        r#"{"version":1,"partitions":[{"topic":"t1","partition":0,"replicas":[7]}]}"#,
    ),
    (
        "reassign-u1.json",
        r#"{"version":1,"partitions":[{"topic":"u1","partition":0,"replicas":[1],"log_dirs":["any"]}]}"#,
    ),
];

/// Patterns and replacements that normalize output that varies between runs or is worded
/// differently by each broker.
const NORMALIZATIONS: [(&str, &str); 20] = [
    // Only the class of an error is compared, because each broker has its own messages.
    (r"(Exception|Error): .*", "$1"),
    (r"(?i)(error|failed)[^.]*(due to|because|reason|:).*", "$1"),
    (r"127\.0\.0\.1[: ][0-9]+", "BROKER"),
    (r"[0-9a-f]{8}-[0-9a-f-]{27}", "UUID"),
    (r"TopicId: [A-Za-z0-9_-]{22}", "TopicId: ID"),
    (r"Cluster ID: .*", "Cluster ID: ID"),
    (r"[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.,]+Z?", "TIME"),
    (r"[0-9]{2}:[0-9]{2}:[0-9]{2}[:.,][0-9]{3}", "TIME"),
    (r"console-consumer-[0-9]+", "console-consumer-N"),
    (r"(performance-producer|perf-consumer|test-group)-[A-Za-z0-9_-]+", "$1-N"),
    (r"[0-9]{13,19}", "N"),
    (r"(/[A-Za-z0-9_.-]+){2,}", "DIR"),
    (r#""(size|timestamp|avg_throughput|time)":"?[0-9A-Z.]+"?"#, "$1: N"),
    (r"[0-9.]+ (records/sec|ms|MB/sec)", "N $1"),
    (r"^([0-9]+ records sent).*", "$1"),
    (r"^TIME, TIME, .*", "PERF"),
    (r"(?i)epoch: [0-9]+", "Epoch: N"),
    // Drop the settings that only one broker has: Weir's own, and one that older tools set.
    (r"^.*(weir\.|message\.format\.version).*$", ""),
    (r"[ \t]+", " "),
    (r" +$", ""),
];

struct Case {
    name: String,
    input: String,
    args: Vec<String>,
}

fn cases() -> Result<Vec<Case>, String> {
    let text = std::fs::read_to_string(top().join(CASES)).map_err(|e| format!("{CASES}: {e}"))?;
    let rows = text.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    rows.map(|row| {
        let columns: Vec<&str> = row.split('\t').collect();
        let [name, input, args] = columns[..] else {
            return Err(format!("{CASES}: {row:?} has not three columns"));
        };
        let input = if input == "-" { String::new() } else { unescaped(input) };
        let args = args.split(' ').map(str::to_owned).collect();
        Ok(Case { name: name.to_owned(), input, args })
    })
    .collect()
}

fn unescaped(text: &str) -> String {
    text.replace("\\n", "\n").replace("\\t", "\t")
}

/// Normalizes a command's output into the set of lines that is compared.
fn normalized_lines(text: &str, patterns: &[(Regex, &str)]) -> BTreeSet<String> {
    let is_said = |line: &&str| !line.trim_start().starts_with("at ") && !line.contains("SLF4J");
    let one = |line: &str| {
        patterns.iter().fold(line.to_owned(), |line, (pattern, stands)| {
            pattern.replace_all(&line, *stands).into_owned()
        })
    };
    text.lines().filter(is_said).map(one).filter(|line| !line.trim().is_empty()).collect()
}

fn command(libs: &Path, address: &str, files: &Path, args: &[String]) -> Vec<String> {
    let put = |arg: &String| {
        let arg = arg.replace("@B", address).replace("@F", &files.display().to_string());
        match arg.strip_prefix("T.") {
            Some(rest) => format!("org.apache.kafka.tools.{rest}"),
            None => arg,
        }
    };
    let flags = ["-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"];
    let mut all: Vec<String> = flags.map(str::to_owned).to_vec();
    all.push(format!("{}/*", libs.display()));
    all.extend(args.iter().map(put));
    all
}

/// Runs every selected case against one broker, and returns the normalized output of each by name.
fn run_cases(
    cases: &[Case],
    libs: &Path,
    address: &str,
    files: &Path,
    only: &str,
) -> Result<BTreeMap<String, BTreeSet<String>>, String> {
    let patterns: Vec<(Regex, &str)> = NORMALIZATIONS
        .map(|(pattern, stands)| (Regex::new(pattern).expect("tried"), stands))
        .into();
    let failed = |error: std::io::Error| format!("java: {error}");
    let mut beside: Option<Process> = None;
    let mut found = BTreeMap::new();
    for case in cases.iter().filter(|case| only.split('|').any(|part| case.name.contains(part))) {
        let args = command(libs, address, files, &case.args);
        if case.name == START_BACKGROUND {
            let mut java = Command::new("java");
            java.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            beside = Some(Process::spawn(&mut java)?);
            sleep(Duration::from_secs(8));
            continue;
        }
        if case.name == STOP_BACKGROUND && beside.is_some() {
            beside = None;
            sleep(Duration::from_secs(12));
        }
        let mut child = Command::new("timeout")
            .args(["-k", "2", SECONDS_MAX, "java"])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let _ = child.stdin.take().expect("piped").write_all(case.input.as_bytes());
        let output = child.wait_with_output().map_err(failed)?;
        let message = String::from_utf8_lossy(&output.stdout).into_owned()
            + "\n"
            + &String::from_utf8_lossy(&output.stderr);
        // A missing tool fails alike on both brokers, which would count as agreement.
        if message.contains("ClassNotFoundException") {
            return Err(format!("{CASES}: {}: {}", case.name, message.trim()));
        }
        let mut lines = normalized_lines(&message, &patterns);
        lines.insert(format!("exit code {}", output.status.code().unwrap_or(-1)));
        found.insert(case.name.clone(), lines);
    }
    Ok(found)
}

fn start_kraft_node(data: &Path) -> Result<Broker, String> {
    let (client, controller) = (free_address(), free_address());
    let listeners = format!("--listeners=PLAINTEXT://{client},CONTROLLER://{controller}");
    let voters = format!("--controller.quorum.voters=1@{controller}");
    weir::start_on(data, &["--process.roles=broker,controller", "--node.id=1", &listeners, &voters])
}

/// Returns, for each case, whether Weir's output equals Kafka's. It prints the differences that are
/// not in `known`.
pub(crate) fn run(
    home: &Path,
    data: &Path,
    only: &str,
    known: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, bool>, String> {
    let mut cases = cases()?;
    let libs = kafka::libs_of(kafka::NEWEST)?;
    let files: PathBuf = home.join("files");
    std::fs::create_dir_all(&files).map_err(|error| format!("{}: {error}", files.display()))?;
    for (name, text) in FILES {
        let file = files.join(name);
        std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    let mut wanted = BTreeMap::new();
    // As in the differential test, disable eligible leader replicas, which would set a cluster-wide
    // config.
    let format = ["--feature", "eligible.leader.replicas.version=0"];
    let settings = "num.partitions=1\n";
    kafka::with_broker_of(&libs, settings, &format, |address, _, _| {
        wanted = run_cases(&cases, &libs, address, &files, only)?;
        Ok(())
    })?;
    let broker = weir::start_on(data, &["--group.initial.rebalance.delay.ms", "0"])?;
    let mut found = run_cases(&cases, &libs, &broker.address, &files, only)?;
    weir::stop(broker)?;
    let node = start_kraft_node(&data.join("kraft"))?;
    cases.retain(|case| case.name == KRAFT_SETUP || ON_KRAFT.contains(&case.name.as_str()));
    let on_kraft = run_cases(&cases, &libs, &node.address, &files, only)?;
    found.extend(on_kraft.into_iter().filter(|(name, _)| name != KRAFT_SETUP));
    weir::stop(node)?;
    let mut results = BTreeMap::new();
    for (name, wanted) in &wanted {
        let found = found.get(name).cloned().unwrap_or_default();
        if found != *wanted && !(only.is_empty() && known.contains_key(name)) {
            println!("    differs: {name}");
            wanted.difference(&found).for_each(|line| println!("        Kafka: {line:.200}"));
            found.difference(wanted).for_each(|line| println!("        Weir:  {line:.200}"));
        }
        results.insert(name.clone(), found == *wanted);
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tool_output_comparison_ignores_ids_messages_and_order_but_not_error_class_or_offset() {
        let patterns: Vec<(Regex, &str)> =
            NORMALIZATIONS.map(|(pattern, stands)| (Regex::new(pattern).unwrap(), stands)).into();
        let same =
            |a: &str, b: &str| normalized_lines(a, &patterns) == normalized_lines(b, &patterns);
        assert!(same("x.TopicExistsException: one text\n\tat a.b", "x.TopicExistsException: two"));
        assert!(!same("x.TopicExistsException: a", "x.InvalidTopicException: a"));
        assert!(same("TopicId: AAAAAAAAAAAAAAAAAAAAAQ", "TopicId: BAAAAAAAAAAAAAAAAAAAAQ"));
        assert!(!same("t1:0:5", "t1:0:6"));
        assert!(same("b\na", "a\nb"));
    }

    #[test]
    fn every_kafka_tool_case_in_the_tsv_file_has_a_unique_name() {
        let cases = cases().unwrap();
        let names: BTreeSet<&String> = cases.iter().map(|case| &case.name).collect();
        assert!(cases.len() > 100 && names.len() == cases.len());
    }
}
