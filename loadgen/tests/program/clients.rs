//! loadgen's producers and consumers behave as Kafka's clients do.

use crate::common::{embedded_broker, loadgen, result, start_broker, temporary, words};
use crate::{CLOSED, MACHINE};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use testkit::Broker;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const DELETE_TOPICS: i16 = 20;

fn start(settings: &str) -> Broker {
    let flags = "--weir.tail.shared none --group.initial.rebalance.delay.ms 0";
    embedded_broker().args(words(flags)).args(words(settings)).start()
}

/// A broker behind a proxy that delays each response and passes it to `edit` with its API key.
fn proxied(delay: Duration, edit: fn(i16, &mut [u8])) -> Broker {
    behind((Duration::ZERO, delay), edit)
}

/// Starts a broker behind a proxy. The proxy holds each produce request for the first of
/// `times`, delays each response by the second, and passes the response to `edit` with its API
/// key.
fn behind(times: (Duration, Duration), edit: fn(i16, &mut [u8])) -> Broker {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = listener.local_addr().unwrap().to_string();
    let mut broker = start(&format!("--advertised.listeners {advertised}"));
    let address = std::mem::replace(&mut broker.address, advertised);
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            forward(client, TcpStream::connect(&address).unwrap(), times, edit);
        }
    });
    broker
}

/// The exit code, the terminal output and the result of a run.
fn run(broker: &Broker, line: &str) -> (Option<i32>, String, Value) {
    let dir = temporary();
    let line = format!("--bootstrap-server {} --quiet {line}", broker.address);
    let output = loadgen(&words(&line), &dir);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let has_result = dir.path().join("result/result.json").exists();
    (output.status.code(), text, if has_result { result(&dir) } else { Value::Null })
}

fn frame(mut stream: &TcpStream) -> Option<Vec<u8>> {
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix).ok()?;
    let mut frame = prefix.to_vec();
    frame.resize(4 + u32::from_be_bytes(prefix) as usize, 0);
    stream.read_exact(&mut frame[4..]).ok().map(|()| frame)
}

fn forward(
    client: TcpStream,
    server: TcpStream,
    (pause, delay): (Duration, Duration),
    edit: fn(i16, &mut [u8]),
) {
    let ((sent, keys), (received, delayed)) = (channel(), channel());
    [&client, &server].into_iter().for_each(|end| end.set_nodelay(true).unwrap());
    let (mut to_client, mut to_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
    std::thread::spawn(move || {
        while let Some(request) = frame(&client) {
            let key = i16::from_be_bytes([request[4], request[5]]);
            std::thread::sleep(pause * u32::from(key == PRODUCE));
            let _ = sent.send(key);
            let _ = to_server.write_all(&request);
        }
        let _ = to_server.shutdown(Shutdown::Both);
    });
    std::thread::spawn(move || {
        while let Some(mut response) = frame(&server) {
            edit(keys.recv().unwrap(), &mut response);
            let _ = received.send((Instant::now() + delay, response));
        }
    });
    std::thread::spawn(move || {
        for (due, response) in delayed {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = to_client.write_all(&response);
        }
    });
}

fn number(json: &Value, pointer: &str) -> f64 {
    json.pointer(pointer).and_then(Value::as_f64).unwrap_or_else(|| panic!("{pointer}: {json}"))
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn batches_grow_while_requests_are_in_flight() {
    let _machine = MACHINE.read();
    let broker = proxied(Duration::from_millis(40), |_, _| {});
    for load in ["", "--partitions 12 --key uniform:1000 --enable-idempotence"] {
        let line = "--rate 2000 --record-size 100 --producers 1 --duration 1500ms --warmup 0s";
        let (_, text, json) = run(&broker, &format!("{line} {load}"));
        // Five requests per round trip must carry the 80 records that become due in it.
        let per_request = number(&json, "/batches/records") / number(&json, "/batches/requests");
        assert!(per_request >= 12.0, "{per_request} records per request\n{text}");
        assert_eq!(json["throughput"]["consumed_records"], 3000, "{text}");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn throttle_times_are_honoured_and_reported() {
    let _machine = MACHINE.read();
    let broker = proxied(Duration::ZERO, |key, response| {
        let at = match key {
            PRODUCE => response.len() - 5,
            FETCH => 9,
            _ => return,
        };
        response[at..at + 4].copy_from_slice(&200i32.to_be_bytes());
    });
    let line = "--rate 200 --record-size 100 --duration 2s --warmup 0s --max-in-flight 1";
    let (_, text, json) = run(&broker, line);
    // Without throttling there would be one request and one fetch for each of the 400 records.
    assert!(number(&json, "/batches/requests") <= 40.0, "{text}");
    assert!(number(&json, "/batches/fetches") <= 40.0, "{text}");
    assert_eq!(json["throughput"]["consumed_records"], 400, "{text}");
    assert!(text.contains("The cluster throttled") && text.contains("200 ms"), "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn loads_of_a_mix_share_a_new_or_an_existing_topic() {
    let _machine = MACHINE.read();
    let broker = start_broker();
    for _ in ["new", "existing"] {
        let dir = temporary();
        let common = format!(
            "mix --bootstrap-server {} --topic shared --partitions 2 --rate 100 --warmup 0s",
            broker.address
        );
        let loads = ["--load", "--duration 300ms", "--load", "--duration 1500ms"];
        let output = loadgen(&[&words(&common)[..], &loads].concat(), &dir);
        let text = String::from_utf8_lossy(&output.stderr);
        for load in ["load-1", "load-2"] {
            let json = std::fs::read(dir.path().join(format!("result/{load}/result.json")));
            let result: Value = serde_json::from_slice(&json.expect(&text)).unwrap();
            let verification = &result["verification"];
            assert!(verification["complete"] == true && verification["lost"] == 0, "{text}");
        }
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn each_load_of_a_mix_has_its_own_client_id_and_throttle_times() {
    let _machine = MACHINE.read();
    let broker = proxied(Duration::ZERO, |key, response| {
        if key == FETCH {
            response[9..13].copy_from_slice(&200i32.to_be_bytes());
        }
    });
    let dir = temporary();
    let common =
        format!("mix --bootstrap-server {} --rate 200 --duration 2s --warmup 0s", broker.address);
    let loads = ["--load", "--client-id reader", "--load", "--client-id writer --consumers 0"];
    let output = loadgen(&[&words(&common)[..], &loads].concat(), &dir);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let report = std::fs::read_to_string(dir.path().join("result/report.md")).expect(&text);
    let column = |name: &str| -> Vec<&str> {
        let mut rows = report.lines().filter(|line| line.starts_with("| "));
        let at = rows.next().unwrap().split(" | ").position(|cell| cell == name).unwrap();
        rows.map(|row| row.split(" | ").nth(at).unwrap()).collect()
    };
    assert_eq!(column("client id"), ["reader", "writer"], "{report}");
    assert_eq!(column("produce throttled s"), ["0.0", "0.0"], "{report}");
    let fetch = column("fetch throttled s");
    assert!(fetch[0].parse::<f64>().unwrap() > 0.0 && fetch[1] == "0.0", "{report}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn a_consumer_that_retention_overtakes_resets_its_offset() {
    let _machine = MACHINE.read();
    let broker = start("--log.retention.check.interval.ms 100");
    let (code, text, json) = run(
        &broker,
        "--rate 2000 --duration 5s --warmup 0s --backlog 6MB --drain-timeout 10s \
         --topic-config retention.bytes=1048576 --topic-config segment.bytes=1048576",
    );
    let consumed = number(&json, "/throughput/consumed_records");
    let skipped = number(&json, "/verification/skipped");
    assert!(skipped > 0.0 && consumed + skipped == 10_000.0, "{text}");
    assert!(json["verification"]["lost"] == 0 && code != Some(3), "{text}");
}

/// Runs a load of `records` records that must all arrive, without an error.
fn run_cleanly(broker: &Broker, records: u64, line: &str) -> Value {
    let line = format!("--num-records {records} --producers 1 --consumers 1 {line}");
    let (code, text, json) = run(broker, &line);
    assert!(code != Some(3) && json["throughput"]["consumed_records"] == records, "{text}");
    assert_eq!(json["errors"], serde_json::json!({}), "{text}");
    json
}

#[test]
fn consumer_fetches_incrementally_and_replaces_a_lost_session_without_an_error() {
    static FULL: AtomicU64 = AtomicU64::new(0);
    static INCREMENTAL: AtomicU64 = AtomicU64::new(0);
    const FETCH_SESSION_ID_NOT_FOUND: u8 = 70;
    let _machine = MACHINE.read();
    let broker = proxied(Duration::ZERO, |key, response| {
        // Each of the 40 partitions takes 37 bytes, and a response has at most one small record.
        if key == FETCH && response.len() > 40 * 37 {
            FULL.fetch_add(1, Relaxed);
        } else if key == FETCH && INCREMENTAL.fetch_add(1, Relaxed) == 5 {
            response[14] = FETCH_SESSION_ID_NOT_FOUND;
        }
    });
    let line = "--partitions 40 --key fixed --record-size 50 --batch-size 1 --acks 1";
    run_cleanly(&broker, 20, &format!("{line} --max-partition-fetch-bytes 1"));
    assert_eq!(FULL.load(Relaxed), 2);
}

#[test]
fn producer_adds_partitions_to_transactions_only_without_transaction_version_2() {
    static ADDS: AtomicU64 = AtomicU64::new(0);
    fn count(key: i16, _: &mut [u8]) {
        const ADD_PARTITIONS_TO_TXN: i16 = 24;
        ADDS.fetch_add(u64::from(key == ADD_PARTITIONS_TO_TXN), Relaxed);
    }
    let _machine = MACHINE.read();
    let line = "--rate 1000 --partitions 2 --transaction-duration-ms 20 \
                --isolation-level read_committed";
    run_cleanly(&proxied(Duration::ZERO, count), 200, line);
    assert_eq!(ADDS.load(Relaxed), 0);
    let without_feature = proxied(Duration::ZERO, |key, response| {
        count(key, response);
        let name = b"transaction.version";
        while let Some(at) = response.windows(name.len()).position(|bytes| bytes == name) {
            response[at] = b'x';
        }
    });
    run_cleanly(&without_feature, 200, line);
    assert!(ADDS.load(Relaxed) > 0);
}

#[test]
fn default_partitioner_stays_on_a_partition_until_it_has_sent_the_batch_size() {
    let _machine = MACHINE.read();
    let line = "--rate 200 --record-size 100 --linger-ms 0 --partitions 4 --acks 1";
    let json = run_cleanly(&start(""), 20, line);
    let partitions = json["partitions"].as_array().unwrap();
    assert_eq!(
        partitions.iter().filter(|one| number(one, "/acknowledged_records") > 0.0).count(),
        1
    );
}

#[test]
fn batches_that_compress_worse_than_estimated_stay_within_the_message_limit() {
    let _machine = MACHINE.read();
    // Most keys are one repeated letter. The others hardly compress.
    let (dir, mut random) = (temporary(), runtime::random::Random::new(1));
    let mut keys = format!("{}\n", "a".repeat(400)).repeat(400);
    for _ in 0..100 {
        keys.extend((0..400).map(|_| char::from(b'!' + random.below(90) as u8)).chain(['\n']));
    }
    let path = dir.path().join("keys");
    std::fs::write(&path, keys).unwrap();
    let line = format!(
        "--rate max --seed 1 --key file:{} --record-size 40 --headers 1 --header-size 1 \
         --linger-ms 1000 --compression-type lz4 --enable-idempotence \
         --topic-config max.message.bytes=4000",
        path.display()
    );
    let json = run_cleanly(&start(""), 8000, &line);
    // Only eight uncompressed records are within the limit.
    assert!(8000.0 / number(&json, "/batches/count") > 10.0, "{}", json["batches"]);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn producer_with_a_slow_codec_sends_its_batches_as_it_compresses_them() {
    let _machine = MACHINE.read();
    let line = "--rate max --compression-type gzip --payload json --partitions 1 --acks 1 \
                --producers 1 --consumers 0 --warmup 0s --duration 1s";
    let (_, text, json) = run(&start(""), line);
    // A request takes one batch. With one request for each burst of records, the share is 1 %.
    assert!(number(&json, "/throughput/schedule_met") > 0.1, "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn compression_does_not_lengthen_the_queue_of_a_producer_at_full_speed() {
    let _machine = MACHINE.read();
    let line = "--rate max --compression-type lz4 --compressibility 1 --buffer-memory 100KiB \
                --partitions 1 --max-in-flight 1 --acks 1 --producers 1 --consumers 0 \
                --warmup 0s --duration 1s";
    let (_, text, json) = run(&proxied(Duration::from_millis(20), |_, _| {}), line);
    let acknowledged =
        number(&json, "/throughput/acknowledged_per_s") * number(&json, "/measured_s");
    // The buffer holds 100 records, and two batches can exceed it.
    assert!(number(&json, "/throughput/sent_records") - acknowledged < 150.0, "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn run_deletes_its_topics_on_a_slow_cluster_and_warns_if_the_deletion_hangs() {
    static DELETED: AtomicU64 = AtomicU64::new(0);
    let _machine = MACHINE.read();
    let line = "--topics 10 --partitions 1 --consumers 0 --rate 100 --warmup 0s --duration 300ms";
    let slow = proxied(Duration::ZERO, |key, _| {
        if key == DELETE_TOPICS {
            DELETED.fetch_add(1, Relaxed);
            std::thread::sleep(Duration::from_millis(400));
        }
    });
    let (_, text, _) = run(&slow, line);
    assert!(DELETED.load(Relaxed) == 2 && !text.contains("may remain"), "{DELETED:?}: {text}");
    let hung = proxied(Duration::ZERO, |key, _| {
        if key == DELETE_TOPICS {
            std::thread::park();
        }
    });
    let (_, text, json) = run(&hung, line);
    assert!(text.contains("10 topics of this run may remain") && json.is_object(), "{text}");
}

#[test]
fn an_unreachable_advertised_address_is_named_before_the_run() {
    let _machine = MACHINE.read();
    let broker = start(&format!("--advertised.listeners {CLOSED}"));
    for consumers in [0, 1] {
        let (code, text, json) = run(&broker, &format!("--duration 1s --consumers {consumers}"));
        assert!(code == Some(5) && json.is_null(), "{text}");
        assert!(text.contains("advertised.listeners") && text.contains(CLOSED), "{text}");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn existing_topic_rejects_another_partition_count_and_another_replication_factor() {
    let _machine = MACHINE.read();
    let broker = start("");
    let line = "--topic kept --rate 100 --duration 100ms --warmup 0s --consumers 0";
    run(&broker, &format!("{line} --partitions 2 --keep-topic"));
    let (code, text, _) = run(&broker, &format!("{line} --partitions 1"));
    assert!(code == Some(1) && text.contains("--partitions 1"), "{text}");
    let (_, text, json) = run(&broker, &format!("{line} --replication-factor 3"));
    assert!(json.is_null() && text.contains("exists with replication factor 1"), "{text}");
    assert_eq!(run(&broker, line).2["options"]["partitions"], 2);
}

#[test]
#[ignore = "needs the whole machine: cargo xtask check --long --parts loadgen"]
fn latency_of_a_broker_pause_is_reported_in_the_second_in_which_the_pause_ended() {
    let _machine = MACHINE.write();
    let dir = temporary();
    let line = "--rate 2000 --duration 4s --warmup 700ms --fault pause@1100ms+500ms --quiet";
    loadgen(&words(line), &dir);
    let json = result(&dir);
    let second = number(&json, "/faults/0/ended_s").ceil();
    let p99 = |sample: &&Value| (sample["produce_p99_ms"].as_f64().unwrap_or(0.0) * 1e3) as u64;
    let worst = json["series"].as_array().unwrap().iter().max_by_key(p99).unwrap();
    assert_eq!(number(worst, "/at_s").floor(), second, "{}", json["series"]);
    let log = std::fs::read_to_string(dir.path().join("result/produce.hlog")).unwrap();
    let fields = |line: &str| -> Option<Vec<f64>> {
        line.split(',').take(3).map(|field| field.parse().ok()).collect()
    };
    let worst = log.lines().filter_map(fields).max_by(|a, b| a[2].total_cmp(&b[2])).unwrap();
    assert_eq!(worst[..2], [second - 1.0, 1.0], "{log}");
}

#[test]
#[ignore = "needs the whole machine: cargo xtask check --long --parts loadgen"]
fn a_share_group_follows_new_leaders() {
    let _machine = MACHINE.write();
    let dir = temporary();
    let line = "--brokers 3 --partitions 3 --consumers 1 --group-protocol share --rate 300 \
                --duration 5s --warmup 0s --fault kill@1s+1s --enable-idempotence --quiet";
    let output = loadgen(&words(line), &dir);
    let (json, text) = (result(&dir), String::from_utf8_lossy(&output.stdout));
    assert!(
        json["verification"]["complete"] == true && json["verification"]["lost"] == 0,
        "{text}"
    );
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn rack_aware_clients_keep_their_bytes_in_their_racks() {
    let _machine = MACHINE.read();
    let racks = |flags: &str| {
        let (dir, load) = (temporary(), "--rate 600 --duration 1s --warmup 2s --quiet");
        let line = format!("--brokers 3 --partitions 3 --producers 3 --consumers 3 {load} {flags}");
        let output = loadgen(&words(&line), &dir);
        let found = result(&dir);
        assert_eq!(found["verification"]["lost"], 0, "{output:?}");
        let bytes = |name: &str| found["racks"][format!("{name}_bytes")].as_f64().unwrap();
        let produced = bytes("produce");
        let shares =
            [bytes("produce_cross_rack") / produced, bytes("fetch_cross_rack") / bytes("fetch")];
        (shares, bytes("replication_cross_rack") / produced)
    };
    let ([produced, fetched], replicated) = racks("--client-rack a,b,c --rack-aware-partitioner");
    assert!(produced == 0.0 && fetched < 0.5 && replicated == 2.0, "{produced} {fetched}");
    let ([produced, _], _) = racks("--client-rack a,b,c");
    assert!((0.5..0.8).contains(&produced), "{produced}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn commit_every_poll_makes_a_consumer_commit_about_once_per_fetch() {
    static COMMITS: AtomicU64 = AtomicU64::new(0);
    const OFFSET_COMMIT: i16 = 8;
    let _machine = MACHINE.read();
    let broker = proxied(Duration::ZERO, |key, _| {
        COMMITS.fetch_add(u64::from(key == OFFSET_COMMIT), Relaxed);
    });
    let (_, text, json) =
        run(&broker, "--rate 20 --duration 2s --warmup 0s --acks 1 --commit-every-poll");
    let (commits, fetches) = (COMMITS.load(Relaxed), json["batches"]["fetches"].as_u64().unwrap());
    assert!(commits > fetches / 2 && commits <= fetches + 2, "{commits} of {fetches}: {text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn acknowledged_rate_excludes_the_drain_and_failed_records_cause_exit_code_4() {
    let _machine = MACHINE.read();
    let broker = proxied(Duration::from_millis(100), |_, _| {});
    let line = "--rate max --batch-size 1 --max-in-flight 1 --buffer-memory 1000000 --consumers 0";
    let (code, text, json) =
        run(&broker, &format!("{line} --duration 1s --warmup 0s --drain-timeout 1s"));
    // A request has one record, and at most ten requests fit into the second.
    let row = text.lines().find(|line| line.starts_with("  acknowledged")).expect(&text);
    assert!(words(row)[2].parse::<f64>().unwrap() <= 10.0, "{text}");
    assert!(code == Some(4) && json["failed_records"].as_u64() > Some(500), "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn report_says_that_slow_consumers_fell_behind() {
    let _machine = MACHINE.read();
    let line = "--rate 400 --consumer-delay 5ms --duration 2s --warmup 0s --partitions 1";
    let (_, text, _) = run(&start(""), line);
    assert!(text.contains("The consumers fell behind"), "{text}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn records_that_are_still_on_their_way_with_acks_0_are_not_lost() {
    let _machine = MACHINE.read();
    let broker = behind((Duration::from_millis(20), Duration::ZERO), |_, _| {});
    let (_, text, json) =
        run(&broker, "--rate 100 --acks 0 --producers 1 --duration 1s --warmup 0s");
    assert_eq!(json["verification"]["lost"], 0, "{text}");
    assert_eq!(json["throughput"]["consumed_records"], 100, "{text}");
}

#[test]
#[ignore = "needs the whole machine: cargo xtask check --long --parts loadgen"]
fn accuracy_selftest_finds_that_every_reported_figure_matches_its_known_value() {
    let _machine = MACHINE.write();
    let output = loadgen(&["selftest", "--accuracy"], &temporary());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
