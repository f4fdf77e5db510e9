//! Tests of `loadgen record`: what it finds, and how faithful a replay of it is.
#![allow(clippy::disallowed_methods)]

use crate::common::{embedded_broker, loadgen, program, result, start_broker, temporary, words};
use crate::pipeline::{block_on, commit};
use client::{Acks, Cluster, NewRecord, Settings, TopicWriter};
use model::Compression;
use runtime::clock::unix_ms;
use runtime::fs::TemporaryDir;
use runtime::random::Random;
use wire::messages::{
    AclCreation, CreatableTopic, CreateAclsRequest, CreateAclsResponse, CreateTopicsRequest,
    CreateTopicsResponse,
};

/// The generated workloads last this long, and their replays send the same records in 3 s.
const WINDOW_MS: i64 = 60_000;
const REPLAY: &str = "--scale 20 --duration 3s --warmup 0s --quiet";
const SECRET: &str = "hunter2";

async fn create(address: &str, name: &str, partitions: i32, codec: Compression) -> TopicWriter {
    let settings = Settings::plaintext("test");
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: Some(partitions),
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let mut cluster = Cluster::open(address, &settings).await.unwrap();
    let response: CreateTopicsResponse = cluster.request(&request).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0);
    TopicWriter::open(address, &settings, name, Acks::Leader, codec).await.unwrap()
}

/// Writes one batch of plain records.
async fn write(writer: &mut TopicWriter, partition: i32, times: impl Iterator<Item = i64>) {
    let record = |timestamp_ms| NewRecord {
        partition: Some(partition),
        timestamp_ms,
        value: Some(vec![b'x'; 100]),
        ..NewRecord::default()
    };
    assert!(writer.write(&Vec::from_iter(times.map(record))).await.unacknowledged.is_empty());
}

/// Runs `loadgen record`. Returns its exit code, its output and the file.
fn record(address: &str, flags: &str, dir: &TemporaryDir) -> (i32, String, String) {
    let mut command = program();
    command.current_dir(dir.path()).args(["record", "-b", address, "--output"]);
    let output = command.args(words(flags)).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let file = std::fs::read_to_string(dir.path().join(words(flags)[0])).unwrap_or_default();
    (output.status.code().unwrap(), text, file)
}

/// A topic whose producers share no code with loadgen's.
#[derive(Debug)]
struct Workload {
    partitions: i32,
    codec: Compression,
    batches: u64,
    batch_records_max: u64,
    /// The random and the repeated bytes of a value, at most.
    value_bytes: (u64, u64),
    has_keys: bool,
    has_headers: bool,
    /// Whether a third of the batches goes to partition 0, and most come late in the window.
    is_skewed: bool,
}

impl Workload {
    fn random(random: &mut Random) -> Self {
        let mut pick = |all: &[u64]| all[random.below(all.len() as u64) as usize];
        Self {
            partitions: pick(&[1, 3, 12]) as i32,
            codec: Compression::ALL[pick(&[0, 1, 2, 3, 4]) as usize],
            batches: pick(&[400, 700]),
            batch_records_max: pick(&[1, 5, 40]),
            value_bytes: (pick(&[40, 150, 600]), pick(&[0, 200, 900])),
            has_keys: pick(&[0, 1]) == 1,
            has_headers: pick(&[0, 0, 1]) == 1,
            is_skewed: pick(&[0, 1]) == 1,
        }
    }

    fn record(&self, random: &mut Random, partition: i32, timestamp_ms: i64) -> NewRecord {
        let mut noise = vec![0; 20 + random.below(self.value_bytes.0) as usize];
        random.fill(&mut noise);
        let text = SECRET.bytes().cycle().take(20 + random.below(self.value_bytes.1 + 1) as usize);
        let header = (format!("{SECRET}-trace"), Some(random.next_u64().to_string().into()));
        NewRecord {
            partition: Some(partition),
            timestamp_ms,
            key: self.has_keys.then(|| format!("{SECRET}-{}", random.below(5000)).into()),
            value: Some(text.chain(noise).collect()),
            headers: Vec::from_iter(self.has_headers.then_some(header)),
        }
    }

    /// Writes the topic. Returns its records, the mean records of a batch, and its busiest share.
    async fn write(&self, address: &str, name: &str, random: &mut Random, end_ms: i64) -> [f64; 3] {
        let mut writer = create(address, name, self.partitions, self.codec).await;
        let mut counts = vec![0.0; self.partitions as usize];
        for batch in 0..self.batches {
            let part = (batch as f64 / (self.batches - 1) as f64).powf(if self.is_skewed {
                0.5
            } else {
                1.0
            });
            let at = end_ms - ((1.0 - part) * WINDOW_MS as f64) as i64;
            let is_hot = self.is_skewed && random.one_in(3);
            let partition = if is_hot { 0 } else { random.below(self.partitions as u64) as i32 };
            let count = 1 + random.below(self.batch_records_max);
            let records = Vec::from_iter((0..count).map(|_| self.record(random, partition, at)));
            assert!(writer.write(&records).await.unacknowledged.is_empty());
            counts[partition as usize] += count as f64;
        }
        let records: f64 = counts.iter().sum();
        [records, records / self.batches as f64, counts.into_iter().fold(0.0, f64::max) / records]
    }
}

/// The bytes of a topic's batches, as a consumer fetches them.
async fn stored_bytes(address: &str, name: &str) -> f64 {
    use wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
    let mut cluster = Cluster::open(address, &Settings::plaintext("test")).await.unwrap();
    let response: DescribeLogDirsResponse = cluster
        .request(&DescribeLogDirsRequest { topics: None, ..Default::default() })
        .await
        .unwrap();
    let topics = response.results.iter().flat_map(|dir| &dir.topics).filter(|one| one.name == name);
    topics.flat_map(|topic| &topic.partitions).map(|one| one.partition_size as f64).sum()
}

/// Records and replays five random topics. Returns the largest relative error.
fn replay_error(seed: u64) -> f64 {
    let (broker, dir, mut random) = (start_broker(), temporary(), Random::new(seed));
    let (address, end_ms, mut truths) = (&broker.address, unix_ms(), Vec::new());
    for name in ["a", "b", "c", "d", "e"] {
        let workload = Workload::random(&mut random);
        let [records, batch, share] = block_on(workload.write(address, name, &mut random, end_ms));
        truths.push((workload, [records, block_on(stored_bytes(address, name)), batch, share]));
    }
    block_on(commit(address, "readers", "b", 1));
    let (code, text, file) = record(address, "all.toml", &dir);
    assert!(code == 0 && !file.contains(SECRET), "{text}{file}");
    let path = dir.path().join("all.toml");
    let output =
        loadgen(&[&words(REPLAY)[..], &["--scenario", path.to_str().unwrap()]].concat(), &dir);
    // A busy machine may make the run invalid, but it changes no count.
    assert!(matches!(output.status.code(), Some(0 | 4)), "{output:?}");
    let (json, mut worst) = (result(&dir), 0.0_f64);
    assert_eq!(json["lag"]["groups"][0]["name"], "readers");
    assert_eq!([&json["verification"]["lost"], &json["verification"]["damaged"]], [0, 0]);
    for ((workload, truth), load) in truths.iter().zip(json["loads"].as_array().unwrap()) {
        let path = dir.path().join("result").join(load["run"]["directory"].as_str().unwrap());
        let own: serde_json::Value =
            serde_json::from_slice(&std::fs::read(path.join("result.json")).unwrap()).unwrap();
        let found = [
            &own["batches"]["records"],
            &own["batches"]["bytes"],
            &load["run"]["batch_records"],
            &load["run"]["busiest_partition_share"],
        ];
        for (name, (found, truth)) in
            ["records", "bytes", "batch", "share"].iter().zip(found.iter().zip(truth))
        {
            let error = (found.as_f64().unwrap() / truth - 1.0).abs();
            assert!(
                error <= 0.1,
                "seed {seed}: {name} {found} instead of {truth}: {workload:?}\n{file}"
            );
            worst = worst.max(error);
        }
    }
    worst
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn replay_has_the_records_bytes_batches_and_skew_of_each_recorded_topic() {
    testkit::seeds::run_seeds("replay", 2, replay_error, |worst, error| *worst = worst.max(*error));
}

#[test]
fn csv_recording_covers_one_time_window_in_all_partitions() {
    let (broker, dir, now) = (start_broker(), temporary(), unix_ms());
    block_on(async {
        let mut writer = create(&broker.address, "t", 2, Compression::Zstd).await;
        write(&mut writer, 0, (0..300).map(|at| now - 600_000 + at)).await;
        write(&mut writer, 1, (0..1000).map(|at| now - 1000 + at)).await;
    });
    let (code, text, file) = record(&broker.address, "t.csv --topic t --num-records 500", &dir);
    assert!(code == 0 && text.contains("500 records over 0.5 s"), "{text}");
    assert!(text.contains("--compression-type=zstd") && text.contains("--partitions=2"), "{text}");
    assert_eq!(file.lines().count(), 501);
}

#[test]
fn topic_that_cannot_be_read_is_named_and_no_command_takes_the_recording() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let flags = ["--authorizer.class.name", authorizer, "--allow.everyone.if.no.acl.found", "true"];
    let (broker, dir, now) = (embedded_broker().args(flags).start(), temporary(), unix_ms());
    block_on(async {
        for name in ["open", "unread", "hidden"] {
            let mut writer = create(&broker.address, name, 1, Compression::None).await;
            write(&mut writer, 0, (0..10).map(|at| now - 100 * at)).await;
        }
        create(&broker.address, "idle", 1, Compression::None).await;
        // Any ACL on a topic denies what it does not allow: Describe is 8, and DescribeConfigs is 10.
        let allow = |(name, operation): (&str, i8)| AclCreation {
            resource_type: 2,
            resource_name: name.into(),
            resource_pattern_type: 3,
            principal: "User:*".into(),
            host: "*".into(),
            operation,
            permission_type: 3,
        };
        let creations = [("unread", 8), ("unread", 10), ("hidden", 10)].map(allow).into();
        let mut cluster = Cluster::open(&broker.address, &Settings::plaintext("t")).await.unwrap();
        let _: CreateAclsResponse =
            cluster.request(&CreateAclsRequest { creations }).await.unwrap();
    });
    let (code, text, file) = record(&broker.address, "all.toml", &dir);
    let named = ["open", "idle", "unread", "hidden"]
        .map(|name| text.contains(&format!("topic {name} CANNOT")));
    assert_eq!((code, named), (7, [false, false, true, true]), "{text}");
    assert_eq!(file.matches("\nrate = 0\n").count(), 1, "{file}");
    for command in ["", "plan", "search"] {
        let line = format!("{command} --scenario {}", dir.path().join("all.toml").display());
        let output = loadgen(&words(&line), &dir);
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && why.contains("load hidden"), "{why}");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn old_timestamps_in_one_partition_and_a_group_that_is_far_behind_are_recorded() {
    let (broker, dir) = (start_broker(), temporary());
    let mut writer = None;
    let (address, mut written) = (&broker.address, 0.0);
    let (code, text, file) = std::thread::scope(|scope| {
        block_on(async {
            let writer = writer.insert(create(address, "backfill", 2, Compression::None).await);
            write(writer, 0, 1..=5000).await;
            for group in ["behind", "stopped"] {
                commit(address, group, "backfill", 0).await;
            }
            let (recording, began) = (scope.spawn(|| record(address, "all.toml", &dir)), unix_ms());
            while !recording.is_finished() {
                write(writer, 0, 1..=10).await;
                write(writer, 1, std::iter::repeat_n(unix_ms(), 30)).await;
                written += 40.0;
                commit(address, "behind", "backfill", written as i64 / 40).await;
                runtime::timer::sleep(std::time::Duration::from_millis(50)).await;
            }
            written /= (unix_ms() - began) as f64 / 1e3;
            recording.join().unwrap()
        })
    });
    assert!(code == 0 && text.contains("timestamps are not the time of writing"), "{text}");
    assert!(
        file.contains("name = \"behind\"") && text.contains("still reads: stopped"),
        "{text}{file}"
    );
    let rate: f64 =
        file.lines().find_map(|line| line.strip_prefix("rate = ")).unwrap().parse().unwrap();
    assert!((0.5..2.0).contains(&(rate / written)), "{rate} for {written}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn topic_with_late_timestamps_does_not_lengthen_the_window_of_the_others() {
    let (broker, dir) = (start_broker(), temporary());
    let address = &broker.address;
    let (code, text, _) = std::thread::scope(|scope| {
        block_on(async {
            let mut timely = create(address, "timely", 1, Compression::None).await;
            let mut late = create(address, "late", 1, Compression::None).await;
            let now_ms = unix_ms();
            write(&mut timely, 0, (now_ms - 20_000..now_ms).step_by(100)).await;
            write(&mut late, 0, std::iter::once(now_ms - 300_000)).await;
            let recording = scope.spawn(|| record(address, "all.toml", &dir));
            while !recording.is_finished() {
                write(&mut late, 0, std::iter::once(unix_ms() - 300_000)).await;
                runtime::timer::sleep(std::time::Duration::from_millis(50)).await;
            }
            recording.join().unwrap()
        })
    });
    assert!(code == 0 && text.contains("timestamps are not the time of writing"), "{text}");
    assert!(text.contains("over 20 s") || text.contains("over 21 s"), "{text}");
}
