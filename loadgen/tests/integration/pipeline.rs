//! Tests of a user's own pipeline: their payloads and their consumer group.

use crate::common::{loadgen, result, start_broker, temporary, words};
use client::{ReadOptions, Settings, TopicReader};
use runtime::{Io, Runtime};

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
