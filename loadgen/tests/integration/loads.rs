//! Tests of realistic workloads: transactions, tombstones, structured payloads, backlogs, replays
//! and concurrent loads.
#![allow(clippy::disallowed_methods)]

use crate::common::{loadgen, result, start_broker, temporary, words};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;

/// Runs loadgen and asserts that every record was consumed exactly once. Returns the result and the
/// output.
fn verified(line: &str, more: &[&str]) -> (Value, String) {
    let dir = temporary();
    let mut args = words(line);
    args.extend(more);
    let output = loadgen(&args, &dir);
    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    // A busy machine may make the run invalid.
    assert!(matches!(output.status.code(), Some(0 | 4)), "{text}");
    let json = result(&dir);
    for kind in ["lost", "duplicated", "out_of_order", "damaged", "aborted_read"] {
        assert_eq!(json["verification"][kind], 0, "{kind}: {text}");
    }
    assert_eq!(json["verification"]["complete"], true, "{text}");
    (json, text)
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn share_group_drains_a_log_that_ends_with_markers_or_that_retention_has_emptied() {
    let line = "--rate 500 --group-protocol share --duration 1s --warmup 0s --quiet";
    verified(line, &words("--transaction-duration-ms 100"));
    let slow = "--consume-rate 50 --topic-config retention.ms=500 \
                --topic-config segment.ms=200 --broker-config log.retention.check.interval.ms=100";
    verified(line, &words(slow));
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn read_committed_consumer_skips_aborted_transactions() {
    let line = "--rate 2000 --partitions 3 --transaction-duration-ms 50 --abort-share 0.5 --duration 2s --warmup 300ms \
                --seed 3 --quiet --isolation-level";
    let (json, text) = verified(line, &["read_committed"]);
    let ended = |name: &str| json["transactions"][name].as_u64().unwrap();
    assert!(ended("committed") > 5 && ended("aborted") > 5 && ended("failed") == 0, "{text}");
    let through = |json: &Value, name: &str| json["throughput"][name].as_u64().unwrap();
    let consumed = through(&json, "consumed_records");
    assert!((1000..3000).contains(&consumed), "about a half of 4000: {consumed}: {text}");
    // A read_uncommitted consumer receives every record.
    let (json, text) = verified(line, &["read_uncommitted"]);
    assert_eq!(through(&json, "consumed_records"), 4000, "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn tombstones_headers_and_documents_are_verified_across_reconnects() {
    let line = "--rate 2000 --partitions 2 --key uniform:100 --tombstones 0.2 --headers 3 --payload json --record-size 200 \
                --reconnect-every 200ms --duration 2s --warmup 300ms --quiet";
    let (json, text) = verified(line, &[]);
    assert_eq!(json["throughput"]["consumed_records"], 4000, "{text}");
    // A fifth of the records are tombstones.
    let bytes = json["throughput"]["record_bytes"].as_f64().unwrap();
    assert!((165.0..190.0).contains(&bytes), "{bytes}: {text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn members_of_consumer_and_share_groups_get_every_record() {
    for protocol in ["consumer", "share"] {
        let line =
            "--rate 2000 --partitions 3 --duration 2s --warmup 300ms --quiet --group-protocol";
        let (json, text) = verified(line, &[protocol]);
        assert_eq!(json["throughput"]["consumed_records"], 4000, "{text}");
    }
}

/// A mock schema registry that assigns the ID 7 to one schema. Returns its address and a thread
/// that yields the request.
fn registry() -> (String, std::thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serving = runtime::thread::spawn("registry", None, move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = Vec::new();
        let mut piece = [0; 4096];
        while !String::from_utf8_lossy(&request).contains("Order") {
            let bytes = stream.read(&mut piece).unwrap();
            assert!(bytes > 0, "the schema is expected");
            request.extend_from_slice(&piece[..bytes]);
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n{\"id\":7}").unwrap();
        String::from_utf8_lossy(&request).into_owned()
    });
    (address, serving.unwrap())
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn schema_is_registered_and_the_registry_password_is_redacted() {
    let (address, serving) = registry();
    let url = format!("http://me:very-secret@{address}");
    let line = "--rate 500 --duration 1s --warmup 100ms --topic orders --payload avro --quiet --schema-registry";
    let (json, text) = verified(line, &[&url]);
    let request = serving.join().unwrap();
    assert!(request.starts_with("POST /subjects/orders-value/versions "), "{request}");
    // The Base64 encoding of me:very-secret.
    assert!(request.contains("authorization: Basic bWU6dmVyeS1zZWNyZXQ="), "{request}");
    assert!(!json.to_string().contains("very-secret") && !text.contains("very-secret"), "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn workload_file_gives_each_topic_its_consumers_and_the_report_names_the_surplus() {
    let dir = temporary();
    let path = dir.path().join("workload.yaml");
    std::fs::write(&path, "topics: 3\nproducersPerTopic: 1\nconsumerPerSubscription: 2").unwrap();
    let line = "--rate 300 --num-records 90 --warmup 0s --quiet --workload";
    let (json, text) = verified(line, &[path.to_str().unwrap()]);
    assert!(text.contains("3 of 6 consumers got no partition"), "{text}");
    for partition in json["partitions"].as_array().unwrap() {
        assert_eq!(partition["acknowledged_records"], 30, "{partition}");
    }
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn backlog_accumulates_and_consumers_catch_up() {
    let line = "--rate 5000 --partitions 2 --groups 2 --record-size 1000 --backlog 5MB --duration 4s --warmup 300ms --quiet";
    let (json, text) = verified(line, &[]);
    let found = |name: &str| json["backlog"][name].as_f64().unwrap_or(f64::NAN);
    assert!(found("bytes") >= 5e6 && found("grew_s") >= 0.9, "{text}");
    assert!(found("caught_up_s") < 3.0 && found("read_per_s") > 5000.0, "{text}");
    // The end-to-end latency includes the time that records spent in the backlog.
    assert!(json["latency"]["end_to_end"]["max_ms"].as_f64().unwrap() > 800.0, "{text}");
}

/// Runs three concurrent loads for `duration`: one on a tiered topic whose segments leave the local
/// disk, one on a tiered topic whose segments stay there, and one whose consumers read at the log
/// end. Returns their results and the output.
fn mix_with_cold_backlogs(duration: &str) -> ([Value; 3], String) {
    let (dir, store) = (temporary(), temporary());
    let url = format!("weir.remote.storage.url=file://{}", store.path().display());
    let load = "--rate 1000 --cold-backlog 0.5MB --topic-config remote.storage.enable=true \
                --topic-config segment.bytes=1048576";
    let [evicted, kept] =
        [1, 1 << 30].map(|bytes| format!("{load} --topic-config local.retention.bytes={bytes}"));
    let mut args = words("mix --warmup 0s --quiet");
    args.extend(["--broker-config", &url, "--load", &evicted, "--load", &kept]);
    args.extend(["--load", "--rate 200", "--duration", duration]);
    args.extend(words("--broker-config remote.log.manager.task.interval.ms=100"));
    args.extend(words("--broker-config log.retention.check.interval.ms=100"));
    let output = loadgen(&args, &dir);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let results = [1, 2, 3].map(|number| {
        let path = dir.path().join(format!("result/load-{number}/result.json"));
        let json: Value = serde_json::from_slice(&std::fs::read(path).expect(&text)).unwrap();
        assert!(json["verification"]["complete"] == true && json["verification"]["lost"] == 0);
        json
    });
    (results, text)
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn a_cold_backlog_is_read_from_tiered_storage_beside_a_tail_reader() {
    // A busy machine needs a longer run.
    let mut runs = ["4s", "15s", "60s"].into_iter().map(mix_with_cold_backlogs);
    let finished = runs.find(|([cold, ..], _)| !cold["cold_reads"]["read_s"].is_null());
    let ([cold, local, tail], text) = finished.expect("no run measured cold reads");
    let found = |name: &str| cold["cold_reads"][name].as_f64().unwrap_or(f64::NAN);
    assert!(found("bytes") >= 5e5 && found("bytes_per_s") > 0.0, "{}", cold["cold_reads"]);
    assert!(
        text.contains("Load 1: Cold reads reached") && !text.contains("Load 2: Cold"),
        "{text}"
    );
    assert!(local["outcome"] != "passed" && local.to_string().contains("only 0.0 of 0.5 MB left"));
    assert!(tail["cold_reads"].is_null());
}

#[test]
fn a_cold_backlog_is_refused_without_tiering() {
    let output = loadgen(&words("--cold-backlog 1MB --duration 1s --quiet"), &temporary());
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && text.contains("is not tiered"), "{text}");
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn automatic_warmup_ends_at_a_steady_state() {
    let line = "--rate 1000 --partitions 2 --warmup auto --duration 1s --quiet";
    let (json, text) = verified(line, &[]);
    // Detecting a steady state takes at least ten seconds and at most a minute.
    let series = json["series"].as_array().unwrap();
    let first = series[0]["at_s"].as_f64().unwrap();
    assert!((-61.0..=-8.0).contains(&first), "{first}: {text}");
    assert_eq!(json["throughput"]["offered_records"], 1000, "{text}");
    assert_eq!(json["latency"]["end_to_end"]["count"], 1000, "{text}");
    assert!(json["latency"]["warmup_produce"]["count"].as_u64().unwrap() > 8000, "{text}");
}

/// Runs loadgen in the directory `inside`, where a command without `--output` writes its results.
fn run(args: &[&str], inside: &Path) -> (Option<i32>, String) {
    let mut program = crate::common::program();
    let output = program.args(args).current_dir(inside).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), text + &String::from_utf8_lossy(&output.stderr))
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn kafka_perf_producer_sends_the_values_of_a_file_without_a_stamp() {
    let (dir, broker) = (temporary(), start_broker());
    std::fs::write(dir.path().join("values"), "one;;two;six").unwrap();
    let line = "kafka-perf producer --topic t --num-records 50 --throughput -1 --payload-file values \
                --payload-delimiter ;+ --bootstrap-server";
    let (_, text) = run(&[&words(line)[..], &[&broker.address]].concat(), dir.path());
    let mut runs = std::fs::read_dir(dir.path().join("loadgen-results")).expect(&text);
    let json = std::fs::read(runs.next().unwrap().unwrap().path().join("result.json")).unwrap();
    let json: Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(json["throughput"]["record_bytes"], 3.0, "{text}");
    let [bytes, count] = ["bytes", "count"].map(|name| json["batches"][name].as_u64().unwrap());
    assert!(bytes - 61 * count <= 50 * 12, "a record has no header: {bytes}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn kafka_perf_output_matches_kafka_and_its_topic_is_recorded_and_replayed() {
    let (dir, broker) = (temporary(), start_broker());
    let at = ["--bootstrap-server", &broker.address];
    // Existing scripts parse the summary line of kafka-producer-perf-test.
    let line = "kafka-perf producer --topic there --num-records 2000 --record-size 100 --throughput 2000 \
                --warmup-records 500 --producer-props acks=1";
    let (code, text) = run(&[&words(line)[..], &at].concat(), dir.path());
    assert!(
        text.contains("2000 records sent, ")
            && text.contains("1500 steady state records sent, ")
            && text.contains(" ms 99.9th."),
        "{code:?} {text}"
    );
    let line = "kafka-perf consumer --topic there --messages 2000 --timeout 20000";
    let (code, text) = run(&[&words(line)[..], &at].concat(), dir.path());
    let last = text.lines().rfind(|line| !line.starts_with("loadgen: using")).unwrap();
    let cells: Vec<&str> = last.split(", ").collect();
    assert!(code == Some(0) && cells.len() == 10, "{text}");
    assert_eq!((cells[2], cells[4]), ("0.1907", "2000"), "MB and messages: {text}");
    let line =
        "kafka-perf consumer --include th.* --messages 2000 --timeout 20000 --show-detailed-stats";
    let (_, text) = run(&[&words(line)[..], &at].concat(), dir.path());
    assert!(text.starts_with("time, threadId, ") && text.contains(", 0, 0.1907, "), "{text}");
    let left = std::fs::read_dir(dir.path().join("loadgen-results")).unwrap().count();
    assert_eq!(left, 2, "the producer's results are in the working directory: {text}");

    let path = dir.path().join("there.csv");
    let path = path.to_str().unwrap();
    let (code, text) =
        run(&[&words("record --topic there --output")[..], &[path], &at].concat(), dir.path());
    assert!(code == Some(0) && text.contains("2,000 records"), "{text}");
    // The records span about one second, or less if the producer started late.
    let recorded = std::fs::read_to_string(path).unwrap();
    let time_of = |line: &str| line.split(',').next().unwrap().parse::<u64>().unwrap();
    let times = recorded.lines().skip(1).map(time_of);
    let long_ms = times.clone().max().unwrap() - times.min().unwrap() + 1;
    let line = "--partitions 2 --warmup 300ms --quiet --replay-speed 2 --replay";
    let (json, text) = verified(line, &[path, "--duration", &format!("{}ms", 2 * long_ms)]);
    // The replay loops, so twice the duration at twice the speed sends four times the records.
    let offered = json["throughput"]["offered_records"].as_u64().unwrap();
    assert!(offered.abs_diff(8000) < 500, "{offered} of {long_ms} ms: {text}");
    assert_eq!(json["throughput"]["record_bytes"], 100.0, "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn concurrent_loads_are_evaluated_separately() {
    let dir = temporary();
    let path = dir.path().join("mix");
    let common = "mix --partitions 2 --duration 2s --warmup 300ms --load";
    let loads = ["--rate 500 --record-size 100", "--load", "--rate 250 --assert produce.p50<=0ms"];
    let output = ["--output", path.to_str().unwrap()];
    let (code, text) = run(&[&words(common)[..], &loads, &output].concat(), dir.path());
    assert!(matches!(code, Some(2 | 4)), "the second misses its objective: {code:?} {text}");
    let json = |load: u32| -> Value {
        let path = path.join(format!("load-{load}/result.json"));
        serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
    };
    let (first, second) = (json(1), json(2));
    assert_eq!(first["throughput"]["sent_records"], 1000, "{text}");
    assert_eq!(second["throughput"]["sent_records"], 500, "{text}");
    let apart =
        first["started_unix_ms"].as_i64().unwrap() - second["started_unix_ms"].as_i64().unwrap();
    assert!(apart.abs() < 300, "the loads start together: {apart}");
    assert!(path.join("report.html").exists());
}
