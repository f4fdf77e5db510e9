//! Tests of a user's own pipeline: their payloads and their consumer group.

use crate::common::{loadgen, result, start_broker, temporary, words};
use client::{Cluster, ReadOptions, Settings, TopicReader};
use runtime::{Io, Runtime};
use wire::messages::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};

fn block_on<T>(future: impl Future<Output = T>) -> T {
    Runtime::new(Io::Host).unwrap().block_on(future).unwrap()
}

#[test]
fn each_value_of_a_payload_file_arrives_unchanged_and_is_verified() {
    let (broker, dir) = (start_broker(), temporary());
    let (path, values) = (dir.path().join("values"), ["1", "2 é ", &"3".repeat(300)]);
    std::fs::write(&path, values.join("\r\n")).unwrap();
    let line = format!(
        "--bootstrap-server {} --topic t --keep-topic --producers 2 --consumers 1 --num-records 3 \
         --payload-file {}",
        broker.address,
        path.display()
    );
    let output = loadgen(&words(&line), &dir);
    assert_eq!(result(&dir)["throughput"]["consumed_records"], 3, "{output:?}");
    let records = block_on(async {
        let (settings, options) = (Settings::plaintext("test"), ReadOptions::default());
        let mut reader = TopicReader::open(&broker.address, &settings, "t", options).await.unwrap();
        reader.seek(0, 0);
        reader.poll().await.unwrap().remove(0).records
    });
    assert!(records.iter().all(|record| record.headers[0].0 == "loadgen"));
    let mut stored: Vec<_> = records.into_iter().filter_map(|record| record.value).collect();
    stored.sort();
    assert_eq!(stored, values.map(str::as_bytes));
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn watched_group_keeps_its_topic_and_offsets_and_has_no_lag_figure_without_commits() {
    let (broker, dir) = (start_broker(), temporary());
    let line = format!(
        "--bootstrap-server {} --topic t --watch-group g --num-records 100 --drain-timeout 2s \
         --assert group.lag.end==0",
        broker.address
    );
    let run = || {
        let output = loadgen(&words(&line), &dir);
        (result(&dir), String::from_utf8(output.stdout).unwrap())
    };
    let (json, text) = run();
    assert!(text.contains("group g has an unknown lag"), "{text}");
    assert_eq!(json["objectives"][0]["outcome"], "INCONCLUSIVE");
    block_on(async {
        let partitions = vec![OffsetCommitPartition { committed_offset: 30, ..Default::default() }];
        let topics = vec![OffsetCommitTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        let mut cluster = Cluster::open(&broker.address, &Settings::plaintext("t")).await.unwrap();
        let response: OffsetCommitResponse = cluster.request(&request).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    });
    let (json, text) = run();
    let group = &json["watched_group"];
    assert_eq!([&group["start_records"], &group["end_records"]], [70, 170], "{text}");
    assert_eq!(json["objectives"][0]["outcome"], "FAIL");
}
