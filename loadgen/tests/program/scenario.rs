//! Tests of scenarios with several loads in runs, experiments and plans.

use crate::common::{loadgen, result, temporary, words};
use runtime::fs::TemporaryDir;
use serde_json::Value;

/// At 1 kB a record, `clicks` writes 10 MB/s, and the other topics 1 MB/s each.
const TOPICS: &str = r#"
record-size = 991
batch-records = 100
[[load]]
name = "clicks"
rate = "10k"
partitions = 4
topic-config = ["retention.ms=86400000"]
[[load]]
name = "orders"
rate = 1000
partitions = 2
topic-config = ["retention.ms=2592000000"]
[[load]]
name = "logs"
rate = 1000
partitions = 3
consumers = 0
topic-config = ["retention.bytes=10000000000"]
[[load]]
name = "users"
rate = 1000
key = "uniform:1000"
key-size = 3
topic-config = ["cleanup.policy=compact"]
stored-bytes = "50GB"
[[load]]
name = "archive"
rate = 0
topic-config = ["retention.ms=-1"]
stored-bytes = "70GB"
[[group]]
name = "billing"
topics = ["orders", "users"]
consumers = 2
consumer-delay = "5ms"
"#;

/// Runs loadgen with `--scenario` for this text. Returns its exit code and its output.
/// A `~` is a space within an argument.
fn run(text: &str, line: &str, dir: &TemporaryDir) -> (i32, String) {
    let path = dir.path().join("scenario.toml");
    std::fs::write(&path, text).unwrap();
    let line = line.replace("DIR", dir.path().to_str().unwrap());
    let unquoted = words(&line).into_iter().map(|word| word.trim_matches('\'').replace('~', " "));
    let arguments = Vec::from_iter(unquoted);
    let mut arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    arguments.extend(["--scenario", path.to_str().unwrap()]);
    let output = loadgen(&arguments, dir);
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

fn json(dir: &TemporaryDir, name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(dir.path().join("result").join(name)).unwrap()).unwrap()
}

fn column(plan: &Value, name: &str) -> Vec<f64> {
    plan["topics"].as_array().unwrap().iter().map(|topic| topic[name].as_f64().unwrap()).collect()
}

fn assert_near(found: Vec<f64>, expected: [f64; 5]) {
    let is_near = |(found, expected): (&f64, f64)| (found - expected).abs() <= 0.02 * expected;
    assert!(found.iter().zip(expected).all(is_near), "{found:?} instead of {expected:?}");
}

#[test]
fn plan_gives_each_topic_its_own_retention_and_the_partitions_that_its_consumers_need() {
    let dir = temporary();
    let plan = |flags: &str| {
        let (code, text) = run(TOPICS, &format!("plan --segment-size 1MiB {flags}"), &dir);
        assert_eq!(code, 0, "{text}");
        json(&dir, "plan.json")
    };
    let local = plan("--tiering=false --peak-factor 1");
    assert_near(column(&local, "disk_gb"), [867.0, 2592.0, 30.3, 100.0, 70.0]);
    let tiered = plan("--tiering --scale 2");
    assert_near(column(&tiered, "store_gb"), [1728.0, 5184.0, 30.0, 0.0, 140.0]);
    // At the peak, billing gets 8,000 records/s of 5 ms each, and clicks has 40 MB/s.
    assert_eq!(column(&tiered, "partitions"), [4.0, 40.0, 3.0, 20.0, 1.0]);
    assert_eq!(tiered["partitions"], 68.0);
    let settings = tiered["recommended"]["settings"].as_array().unwrap();
    let tiers = settings
        .iter()
        .filter_map(|one| one.as_str()?.strip_suffix(": remote.storage.enable=true"));
    assert_eq!(Vec::from_iter(tiers), ["topics without compaction"]);
    assert!((tiered["target"]["read_fanout"].as_f64().unwrap() - 12.0 / 13.0).abs() < 0.01);

    let stored = dir.path().join("stored.json");
    std::fs::write(&stored, tiered.to_string()).unwrap();
    loadgen(&["plan", "--from", stored.to_str().unwrap()], &dir);
    assert_eq!(json(&dir, "plan.json")["recommended"], tiered["recommended"]);

    let shorter = plan("--tiering --retention 1d");
    assert_near(column(&shorter, "store_gb"), [864.0, 86.4, 30.0, 0.0, 0.0]);

    let nightly =
        TOPICS.replace("retention.ms=-1\"", "retention.ms=604800000\", \"retention.byte=1\"");
    for (retention, gb) in [("30d", 70.0), ("1d", 10.0)] {
        let (_, text) = run(&nightly, &format!("plan --tiering --retention {retention}"), &dir);
        assert!((column(&json(&dir, "plan.json"), "store_gb")[4] - gb).abs() < 0.1, "{text}");
        assert!(text.contains("retention.byte."), "{text}");
    }
}

/// The oracle adds up the ten steps of both topics.
#[test]
fn plan_covers_the_highest_bytes_reads_and_records_of_a_scenario_and_no_more() {
    let (steady, burst) = ([1.0; 10], [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 10.0]);
    let early = [5.0, 5.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
    // A topic has a mean rate, a record size, a number of groups and its steps.
    for topics in [
        [(10_000.0, 100.0, 1.0, steady), (100.0, 1e5, 1.0, burst)],
        [(10_000.0, 100.0, 1.0, burst), (100.0, 1e5, 1.0, steady)],
        [(10_000.0, 100.0, 1.0, early), (100.0, 1e5, 1.0, burst)],
        [(1000.0, 1e4, 1.0, steady), (100.0, 1e4, 20.0, burst)],
    ] {
        let table = |(at, (rate, size, groups, steps)): (usize, &(f64, f64, f64, [f64; 10]))| {
            let steps = steps.map(|times| (times * rate).to_string()).join(",");
            format!(
                "[[load]]\nname = 't{at}'\nrate-profile = 'steps:{steps}'\nrecord-size = {size}\n\
                 groups = {groups}\nbatch-records = 5\n"
            )
        };
        let (dir, text) = (temporary(), String::from_iter(topics.iter().enumerate().map(table)));
        let peak = |weight: fn(f64, f64) -> f64| {
            let total = |step: usize| -> f64 {
                topics.iter().map(|one| one.0 * one.3[step] * weight(one.1 + 9.0, one.2)).sum()
            };
            (0..10).map(total).fold((0..10).map(total).sum::<f64>() / 5.0, f64::max)
        };
        let expected = [peak(|_, _| 1.0), peak(|size, _| size), peak(|size, groups| size * groups)];
        let planned = || {
            let plan = json(&dir, "plan.json");
            let [records, wire_bytes, groups] =
                ["/design/peak_records_per_s", "/shape/wire_bytes", "/shape/groups"]
                    .map(|pointer| plan.pointer(pointer).unwrap().as_f64().unwrap());
            let bytes = records * (wire_bytes - 61.0 / 5.0);
            [records, bytes, bytes * groups]
        };
        let (code, output) = run(&text, "plan", &dir);
        assert_eq!(code, 0, "{output}");
        let (found, first) = (planned(), json(&dir, "plan.json"));
        let is_near = |at: usize| (found[at] / expected[at] - 1.0).abs() < 0.02;
        assert!((0..3).all(is_near), "{found:?} instead of {expected:?} for\n{text}");
        let own_peak = topics[1].0 * topics[1].3[9].max(2.0) * (topics[1].1 + 9.0);
        assert_eq!(column(&first, "partitions")[1], (own_peak / 10e6).ceil(), "{text}");

        let stored = dir.path().join("stored.json");
        std::fs::write(&stored, first.to_string()).unwrap();
        let from = ["plan", "--from", stored.to_str().unwrap()];
        assert!(loadgen(&from, &dir).status.success());
        assert!(found.iter().zip(planned()).all(|(a, b)| (a / b - 1.0).abs() < 1e-9));
        assert!(loadgen(&[&from[..], &["--peak-factor=1.5"]].concat(), &dir).status.success());
        assert!((planned()[0] / (topics[0].0 + topics[1].0) - 1.5).abs() < 1e-6);
    }
}

#[test]
fn workload_that_a_command_cannot_use_is_refused_with_its_cause() {
    let dir = temporary();
    let changed = |from: &str, to: &str| TOPICS.replacen(from, to, 1);
    for (text, line, cause) in [
        (
            changed("stored-bytes = \"50GB\"", ""),
            "plan",
            "load users: a compacted topic needs its size",
        ),
        (changed("\"10k\"", "\"max\""), "plan", "load clicks: a plan needs a rate"),
        (changed("\"10k\"", "\"max\""), "search", "search multiplies the rates"),
        (changed("partitions = 4", "partitons = 4"), "", "load clicks: unknown key partitons"),
        (changed("partitions = 4", "duration = 4"), "", "duration applies to all loads"),
        (changed("partitions = 4", "partition-shares = '1,2'"), "", "has 2 weights"),
        (changed("partitions = 2", "groups = 2"), "", "remove its key groups"),
        (changed("\"logs\"", "\"orders\""), "", "two tables have this name"),
        (changed("[\"orders\",", "[\"oders\","), "", "no [[load]] has the name oders"),
        (changed("consumer-delay", "delay"), "", "group billing: unknown key delay"),
        (TOPICS.to_owned(), "--rate 5", "multiply them with --scale"),
        (TOPICS.to_owned(), "--topic t", "--topic cannot be applied"),
        (TOPICS.to_owned(), "sweep --vary num-records=5,6", "needs a single load"),
        (TOPICS.to_owned(), "durability", "durability runs a single load"),
        (TOPICS.to_owned(), "mix --load --acks=1", "pass the file as one --load"),
        (TOPICS.to_owned(), "--consumers 0 --assert lost==0", "needs consumers"),
        (TOPICS.to_owned(), "--assert lost==0", "in every load, but logs has none"),
        (TOPICS.to_owned(), "--groups 2", "set --consumer-delay too"),
        (changed("=compact", "=compacted"), "plan", "cleanup.policy must list"),
        (
            changed("uniform:1000\"\nkey-size = 3", "none\""),
            "--dry-run",
            "needs a key in every record",
        ),
    ] {
        let (code, output) = run(&text, line, &dir);
        assert!(code == 1 && output.contains(cause), "{cause}: {output}");
    }
}

#[test]
fn flags_override_every_load_and_search_multiplies_the_recorded_rates() {
    let dir = temporary();
    let line = "search --from 1300 --duration 10s --warmup 0s --partitions 7 --dry-run";
    let (code, text) = run(TOPICS, line, &dir);
    assert!(code == 0 && text.contains("clicks: 10,000 records, 9.9 MB"), "{text}");
    assert_eq!(text.matches("1 with 7 partitions").count(), 4, "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn report_has_a_row_for_each_topic_and_group_and_blames_the_slow_group() {
    let (_machine, dir) = (crate::MACHINE.write(), temporary());
    let line = "--scale 0.1 --batch-records 1 --duration 3s --warmup 0s --assert failed==0 --quiet";
    let slow = TOPICS
        .replace("5ms", "20ms")
        .replace("partitions = 4", "partitions = 4\nassert = ['lost==0']");
    let (code, text) = run(&slow, line, &dir);
    let total = result(&dir);
    assert!(code == 4 && text.contains("billing"), "{text}");
    assert_eq!(total["throughput"]["offered_records"], 3900, "{text}");
    assert_eq!(total["latency"]["end_to_end"]["count"], 3600, "{text}");
    assert_eq!(total["objectives"][0]["outcome"], "PASS");
    assert!(total["objectives"][1]["objective"].as_str().unwrap().ends_with("(load clicks)"));
    let [clicks, billing] = [0, 1].map(|group| &total["lag"]["groups"][group]);
    assert_eq!((&billing["name"], &billing["trend"]), (&"billing".into(), &"growing".into()));
    assert_eq!(
        (clicks["topics"][0].as_str(), billing["topics"][1].as_str()),
        (Some("clicks"), Some("users"))
    );
    let report = std::fs::read_to_string(dir.path().join("result/report.md")).unwrap();
    for row in ["| clicks | 1,000 |", "| archive | 0 |", "| billing | orders, users |"] {
        assert!(report.contains(row), "{row}: {report}");
    }
    // The stored scenario repeats the run.
    let stored = std::fs::read_to_string(dir.path().join("result/scenario.toml")).unwrap();
    let (_, outline) = run(&stored, "--dry-run", &dir);
    assert!(outline.contains("clicks: 3,000 records"), "{outline}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn comparison_runs_only_b_against_a_stored_result_and_refuses_another_load() {
    let (_machine, dir) = (crate::MACHINE.write(), temporary());
    let payload = dir.path().join("values.txt");
    std::fs::write(&payload, "a value").unwrap();
    let text = &*format!(
        "duration = '400ms'\nwarmup = '0s'\n[[load]]\nrate = 1000\npayload-file = {payload:?}\n[[load]]\nrate =  500\n"
    );
    run(text, "--quiet", &dir);
    let mut stored = result(&dir);
    // A busy machine must not invalidate the baseline.
    (stored["invalid"], stored["exit_code"]) = (Value::Array(Vec::new()), 0.into());
    std::fs::write(dir.path().join("old.json"), stored.to_string()).unwrap();
    let edited = text.replace("  500", " 600");
    for (text, flags, cause) in [
        (text, "'' --scale 2", "scale is 2"),
        (&edited, "''", "rate in [[load]] differs"),
        (&edited, "--acks~1", "rate in [[load]] differs"),
    ] {
        let (code, why) = run(text, &format!("compare DIR/old.json {flags}"), &dir);
        assert!(code == 1 && why.contains(cause), "{why}");
    }
    std::fs::write(&payload, "another value").unwrap();
    let (_, why) = run(text, "compare DIR/old.json ''", &dir);
    assert!(why.contains("the file of --payload-file differs"), "{why}");
    std::fs::write(&payload, "a value").unwrap();
    let (code, output) = run(text, "compare DIR/old.json --linger-ms~50 --rounds 2 --quiet", &dir);
    assert!(code != 0 && output.contains("A is a stored result"), "{output}");
    assert_eq!(json(&dir, "a-02/result.json")["run"], stored["run"]);
    assert_eq!(json(&dir, "b-01/result.json")["seed"], stored["seed"]);

    // The B side of that comparison is a baseline in turn.
    let b_run = json(&dir, "b-01/result.json");
    std::fs::rename(dir.path().join("result"), dir.path().join("earlier")).unwrap();
    let (_, why) = run(text, "compare DIR/earlier ''", &dir);
    assert!(why.contains("linger-ms is 1.0 instead of 50.0") || b_run["exit_code"] == 4, "{why}");
}
