//! The order, the paging and the completeness of the records in the console's API.

use super::fixture::{Console, broker_with_data, produce};
use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, start_broker};
use crate::produce_consume::{numbers, text};
use model::Compression;
use model::record_batch::BatchBuilder;
use serde_json::{Value, json};

fn texts<'a>(page: &'a Value, part: &str) -> Vec<&'a str> {
    let records = page["records"].as_array().unwrap_or_else(|| panic!("{page}"));
    records.iter().map(|record| record[part]["text"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_api_pages_from_the_newest_of_large_records_to_the_oldest() {
    let broker = start_broker(&[]);
    let (client, mut builder) = (&mut broker.client(), BatchBuilder::default());
    client.create("t", 6);
    let (now, value) = (runtime::clock::unix_ms(), vec![b'x'; 500_000]);
    for number in 0..150 {
        builder.begin(now + number);
        builder.push(now + number, Some(number.to_string().as_bytes()), Some(&value), &[]);
        produce(client, "t", number as i32 % 6, builder.finish(Compression::Lz4));
    }
    let console = Console::start(&broker.address);
    let mut page = console.until("/api/records?topic=t", |body| body["records"].is_array());
    let mut keys = Vec::new();
    loop {
        keys.extend(texts(&page, "key").iter().rev().map(|key| key.parse::<i32>().unwrap()));
        if page["stopped"] == "end" {
            break;
        }
        page = console
            .json(&format!("/api/records?topic=t&before={}", page["before"].as_str().unwrap()));
    }
    assert_eq!(keys, Vec::from_iter((0..150).rev()));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_api_searches_escaped_json_and_restarts_the_cursor_of_a_recreated_topic() {
    let broker = broker_with_data();
    let (at, console) = (&broker.address, Console::start(&broker.address));
    let escaped = r#"{"name": "M\u00fcller"}"#;
    text(at, "produce orders -p 0", escaped);
    let search = "/api/records?topic=orders&search=name%22:+%22m%C3%BCller+";
    let page = console.until(search, |body| body["stopped"] == "end");
    assert_eq!((texts(&page, "value"), &page["scanned_records"]), (vec![escaped], &json!(31)));

    text(at, "topic delete orders", "");
    text(at, "topic create orders -p 3", "");
    text(at, "produce orders -p 0", "new");
    let tail = format!("/api/records?topic=orders&cursor={}", page["cursor"].as_str().unwrap());
    assert_eq!(texts(&console.until(&tail, |body| body["is_recreated"] == true), "value"), ["new"]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn export_has_committed_records_and_fails_unless_it_is_complete_or_may_be_partial() {
    let broker = start_broker(&[]);
    let (client, mut builder) = (&mut broker.client(), BatchBuilder::default());
    client.create("t", 1);
    text(&broker.address, "produce t", &numbers(0..10_001));
    for id in ["aborted", "open"] {
        let (producer, now) =
            (client.init_with_timeout(Some(id), 600_000).unwrap(), runtime::clock::unix_ms());
        builder.begin(now);
        builder.set_producer(producer, 0, true);
        builder.push(now, None, Some(id.as_bytes()), &[]);
        client.write(12, id, 0, builder.finish(Compression::None));
        if id == "aborted" {
            client.end(5, id, producer, false);
        }
    }
    let console = Console::start_with(&broker.address, &["--timeout=2s"]);
    let page = console.until("/api/records?topic=t&limit=1", |body| {
        body["records"][0].is_object()
            && (1..=2).contains(&body["unstable_offsets"].as_i64().unwrap())
    });
    assert_eq!(texts(&page, "value"), ["10000"]);
    let all = console.json("/api/records?topic=t&limit=2&isolation=read_uncommitted");
    assert_eq!(texts(&all, "value"), ["aborted", "open"]);
    assert!(all["commands"][0].as_str().unwrap().contains("--read-uncommitted"));

    let export = |query: &str| {
        let (status, _, body) = console.get(&format!("/api/export?topic=t&from=start{query}"));
        (status, body.lines().count())
    };
    assert_eq!(export(""), (400, 1));
    assert_eq!(export("&allow_partial=true"), (200, 10_000));
    assert_eq!(export("&limit=20000"), (200, 10_001));
    text(&broker.address, "topic delete-records t -p 0 -o 5", "");
    text(&broker.address, "produce t", "hidden\n");
    let (status, _, body) = console.get("/api/export?topic=t&limit=20000&offset=2");
    let causes = ["2 to 4 of partition 0", "hides committed"];
    assert!(status == 502 && causes.iter().all(|cause| body.contains(cause)), "{body:.300}");
    assert_eq!(export("&limit=7"), (200, 7));
}

#[test]
fn export_has_the_topics_and_partitions_that_are_newer_than_the_last_sample() {
    let broker = start_broker(&[]);
    let console = Console::start(&broker.address);
    console.until("/api/cluster", |body| body["health"].is_string());
    for (partition, change) in ["create t -p 1", "alter t -p 2"].iter().enumerate() {
        text(&broker.address, &format!("topic {change}"), "");
        text(&broker.address, &format!("produce t -p {partition}"), "new\n");
        let (status, _, body) = console.get("/api/export?topic=t&from=start");
        assert_eq!((status, body.lines().count()), (200, partition + 1), "{body}");
    }
}
