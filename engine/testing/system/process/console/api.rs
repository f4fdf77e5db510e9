//! Tests the JSON endpoints of the web console (`weir ui`), and the HTTP requests that it rejects.

use super::fixture::{
    BINARY_BYTES, Console, EXPLANATION, LARGE, MARKUP, broker_with_data, first_timestamp,
    produce_order,
};
use crate::common::{BrokerExt, WEIR, start_broker};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use testkit::{Command, free_address};

fn named<'a>(rows: &'a Value, name: &str) -> &'a Value {
    rows.as_array().unwrap().iter().find(|row| row["name"] == name).expect(name)
}

fn is_connected(body: &Value) -> bool {
    body["status"]["state"] == "connected"
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_api_describes_the_cluster_its_topics_and_its_groups() {
    let broker = broker_with_data();
    let console = Console::start(&broker.address);
    let group = console.until("/api/group?name=billing", |body| body["explanation"] == EXPLANATION);
    assert_eq!((&group["lag"], &group["progress"]), (&json!(18), &json!("stalled")));
    assert_eq!(group["members"][0]["assignment"], json!({ "odd": [0, 1] }));
    assert_eq!(group["history"].as_array().unwrap().last().unwrap()["lag"], 18);
    assert_eq!(named(&console.json("/api/groups")["groups"], MARKUP)["lag"], 0);

    let cluster = console.json("/api/cluster");
    assert_eq!(cluster["brokers"][0]["state"], "up");
    assert_eq!(cluster["partitions"]["offline"], 0);
    assert!(cluster["brokers"][0]["directories"][0]["total_bytes"].as_i64() > Some(0));
    let topics = console.json("/api/topics");
    let orders = named(&topics["topics"], "orders");
    assert_eq!(orders["records"], 30);
    assert_eq!(orders["groups"], json!([{ "name": "billing", "lag": 18 }]));
    assert!(named(&topics["topics"], "odd")["bytes"].as_u64() > Some(BINARY_BYTES as u64));

    produce_order(&mut broker.client(), 30);
    let topic = console.until("/api/topic?name=orders", |body| body["records"] == 31);
    assert!(topic["records_in_per_second"].as_f64() > Some(0.0));
    assert_eq!(topic["partitions"][0]["end_offset"], "11");

    let settings = console.json("/api/settings?topic=orders");
    let setting = named(&settings["settings"], "max.message.bytes");
    assert_eq!((&setting["value"], &setting["source"]), (&json!("2097152"), &json!("broker")));
    let settings = console.json(&format!("/api/settings?broker={}", cluster["brokers"][0]["id"]));
    assert_eq!(named(&settings["settings"], "ssl.keystore.password")["value"], "***");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn every_weir_command_that_a_console_page_suggests_parses() {
    let broker = broker_with_data();
    let console = Console::start(&broker.address);
    let id = console.until("/api/cluster", is_connected)["brokers"][0]["id"].clone();
    let paths = format!(
        "cluster broker?id={id} topics topic?name=odd groups group?name=billing quotas acls records?topic=odd&key_deserializer=long \
         records?topic=odd records?topic=odd&from=start&search=x \
         records?topic=odd&partition=0&offset=1 \
         records?topic=odd&time=5&isolation=read_uncommitted"
    );
    for path in paths.split(' ') {
        for line in console.json(&format!("/api/{path}"))["commands"].as_array().expect(path) {
            let words = line.as_str().unwrap().split(' ').take_while(|word| *word != "|");
            let parsed = weir::cli::command().try_get_matches_from(words);
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_api_pages_searches_tails_and_exports_records() {
    let broker = broker_with_data();
    let console = Console::start(&broker.address);
    console.until("/api/cluster", is_connected);
    let read = |query: &str| {
        let page = console.json(&format!("/api/records?topic=orders&{query}"));
        let number = |record: &Value| record["key"]["text"].as_str().unwrap()[4..].parse().unwrap();
        let records = page["records"].as_array().unwrap_or_else(|| panic!("{page}"));
        (records.iter().map(number).collect::<Vec<i32>>(), page)
    };
    assert_eq!(read("limit=4").0, [26, 27, 28, 29]);
    assert_eq!(read("partition=1&offset=8").0, [25, 28]);
    assert_eq!(read(&format!("time={}", first_timestamp() + 27)).0, [27, 28, 29]);
    for search in ["KEY-17", "%22order%22:17", "trace-17"] {
        assert_eq!(read(&format!("search={search}&limit=1")).0, [17]);
    }

    let (mut all, mut cursor) = (Vec::new(), String::new());
    for stopped in ["limit", "limit", "limit", "limit", "end"] {
        let (numbers, page) = read(&format!("from=start&limit=7&cursor={cursor}"));
        assert_eq!(page["stopped"], stopped);
        all.extend(numbers);
        cursor = page["cursor"].as_str().unwrap().to_owned();
    }
    assert_eq!(all, (0..30).collect::<Vec<_>>());
    assert!(read(&format!("cursor={cursor}")).0.is_empty());
    produce_order(&mut broker.client(), 30);
    assert_eq!(read(&format!("cursor={cursor}")).0, [30]);

    let odd = console.json("/api/records?topic=odd&from=start");
    assert_eq!(odd["records"][0]["value"]["text"], MARKUP);
    let hex = "fe".repeat(16 * 1024);
    let binary = json!({ "bytes": BINARY_BYTES, "truncated": true, "hex": hex });
    assert_eq!((&odd["records"][1]["key"], &odd["records"][1]["value"]), (&Value::Null, &binary));
    let far = console.json(&format!("/api/records?topic=odd&partition=0&offset={LARGE}"));
    assert!(far["cursor"].as_str().unwrap().ends_with(&format!("/0:{LARGE}")), "{far}");

    let (_, head, body) = console.get("/api/export?topic=odd&from=start");
    assert!(head.contains("Weir-Records: 2\r\nWeir-Stopped: end"), "{head}");
    let lines: Vec<Value> = body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((lines.len(), &lines[0]["value"]), (2, &json!(MARKUP)));
    assert!(body.len() > BINARY_BYTES, "an export has whole records");
    assert!(console.get("/api/export?topic=orders&limit=2").1.contains("Weir-Stopped: limit"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn invalid_console_queries_get_an_error_message_and_create_no_topic_or_group() {
    let broker = start_broker(&["--auto.create.topics.enable", "true"]);
    broker.client().create("t", 1);
    let console = Console::start(&broker.address);
    console.until("/api/cluster", is_connected);
    for (path, status, message) in [
        ("records?topic=absent", 404, "does not exist"),
        ("settings?topic=absent", 404, "does not exist"),
        ("group?name=absent", 404, "does not exist"),
        ("records?topic=t&partition=1", 404, "no partition 1"),
        ("records", 400, "topic is missing"),
        ("records?topic=t&offset=-1", 400, "at least 0"),
        ("records?topic=t&from=start&offset=1", 400, "from=offset"),
        ("records?topic=t&limit=0", 400, "from 1 to 500"),
        ("records?topic=t&cursor=x", 400, "cursor"),
        ("export?topic=t&serch=x", 400, "is unknown"),
    ] {
        let (actual, _, body) = console.get(&format!("/api/{path}"));
        assert!(actual == status && body.contains(message), "{path}: {actual} {body}");
    }
    assert_eq!(console.json("/api/records?topic=t")["records"], json!([]));
    // Waits until the console samples the cluster twice: the second began after the requests above.
    for _ in 0..2 {
        let before = console.json("/api/cluster")["status"]["sampled_at_ms"].clone();
        console.until("/api/cluster", |body| body["status"]["sampled_at_ms"] != before);
    }
    let topics = console.json("/api/topics")["topics"].clone();
    assert_eq!(topics.as_array().unwrap().iter().filter(|one| one["internal"] == false).count(), 1);
    assert_eq!(console.json("/api/groups")["groups"], json!([]));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_serves_only_same_origin_reads_even_with_600_idle_connections() {
    let bootstrap = free_address();
    let mut console = Console::start(&bootstrap);
    let mut idle: Vec<_> =
        (0..600).map(|_| TcpStream::connect(&console.address).unwrap()).collect();
    idle.last_mut().unwrap().write_all(b"GET / HT").unwrap();
    for (request, status) in [
        ("GET / HTTP/1.1\r\nHost: localhost:1", 200),
        ("GET /api/topics HTTP/1.1\r\nHost: [::1]:1\r\nOrigin: http://[::1]:1", 200),
        ("GET / HTTP/1.1\r\nHost: localhost\r\nSec-Fetch-Site: cross-site", 200),
        ("GET /api/topics HTTP/1.1\r\nHost: localhost:1\r\nOrigin: http://localhost:2", 403),
        ("GET /api/topics HTTP/1.1\r\nHost: localhost\r\nSec-Fetch-Site: cross-site", 403),
        ("GET /api/topics HTTP/1.1\r\nHost: localhost\r\nSec-Fetch-Site: same-site", 403),
        ("POST /api/topics HTTP/1.1\r\nHost: localhost", 405),
        ("GET /../Cargo.toml HTTP/1.1\r\nHost: localhost", 404),
        ("hello", 400),
    ] {
        let (actual, head, _) =
            console.exchange(&format!("{request}\r\nAuthorization: Bearer {}", console.token));
        assert_eq!(actual, status, "{request}");
        assert!(head.contains("Content-Security-Policy: default-src 'none';"), "{head}");
    }
    let (status, _, body) = console.exchange("HEAD / HTTP/1.1\r\nHost: localhost");
    assert_eq!((status, body.as_str()), (200, ""));

    let cluster = console.until("/api/cluster", |body| body["status"]["state"] == "unreachable");
    assert_eq!(cluster["health"], "critical");
    assert!(cluster["status"]["error"].as_str().unwrap().contains(&bootstrap), "{cluster}");

    let args = ["ui", "--listen", &console.address, "-b", &bootstrap];
    let output = Command::new(WEIR).args(args).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && error.contains("--listen"), "{error}");
    console.child.signal("TERM").unwrap();
    assert!(console.child.exit_status().unwrap().success());
}
