//! Deserialization in the console and in `weir consume`, with a stub of a schema registry.

use super::browser::Browser;
use super::fixture::{AS_TEXT, Console, MARKUP, produce};
use super::registry_stub::{broker_with_values, consume_rows, framed, registry};
use crate::common::{BrokerExt, start_broker};
use crate::produce_consume::{Running, bytes, failure, text};
use model::Compression;
use model::record_batch::BatchBuilder;
use serde_json::{Value, json};
use testkit::{Broker, free_port};

fn schema_at(path: &str) -> Option<Value> {
    let order = r#"{"type":"record","name":"Order","fields":[{"name":"total","type":"long"},
        {"name":"note","type":"string"}]}"#;
    let reference = json!({ "name": "a/n.proto", "subject": "a/n", "version": 2 });
    let proto =
        "syntax = 'proto3'; import 'a/n.proto'; message Order { int64 total = 1; Note note = 2; }";
    let deep = r#"{"type":"array","items":"#.repeat(1000) + r#""int""# + &"}".repeat(1000);
    let list = r#"{"type":"record","name":"L","fields":[{"name":"n","type":["null","L"]}]}"#;
    Some(match path.trim_end_matches("?subject=t-value") {
        "/schemas/ids/1" => json!({ "schema": order }),
        "/schemas/ids/2" => {
            json!({ "schema": proto, "schemaType": "PROTOBUF", "references": [reference], "subject": "t-value" })
        }
        "/subjects/a%2Fn/versions/2?deleted=true" => {
            json!({ "schema": "syntax = 'proto3'; message Note { string text = 1; }" })
        }
        "/schemas/ids/3" => json!({ "schema": "{}", "schemaType": "JSON" }),
        "/schemas/ids/4" => json!({ "schema": deep }),
        "/schemas/ids/5" => json!({ "schema": list }),
        _ => return None,
    })
}

/// Starts a broker whose topic `t` has records with keys of type long: Avro, Protobuf, JSON Schema,
/// a deep schema, an unknown schema twice, and plain text.
fn broker_with_records() -> Broker {
    let broker = start_broker(&[]);
    let client = &mut broker.client();
    client.create("t", 1);
    let avro = [&[20, 2 * MARKUP.len() as u8], MARKUP.as_bytes()].concat();
    let values = [
        framed(1, &avro),
        framed(2, b"\x00\x08\x14\x12\x04\x0a\x02hi"),
        framed(3, b"{\n\"total\": 30}"),
        framed(4, b"\x00"),
        framed(9, b"lost"),
        framed(9, b"lost"),
        b"plain".to_vec(),
    ];
    let mut builder = BatchBuilder::default();
    let now = runtime::clock::unix_ms();
    builder.begin(now);
    for (key, value) in (40..46).chain([1_700_000_000_000_i64]).zip(values) {
        builder.push(now, Some(&key.to_be_bytes()), Some(&value), &[]);
    }
    produce(client, "t", 0, builder.finish(Compression::None));
    broker
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn consume_prints_decoded_records_and_the_others_as_raw_bytes_and_then_fails() {
    let (broker, (url, paths)) = (broker_with_records(), registry(schema_at));
    let consume = format!("consume t --schema-registry {url} --key-deserializer long");
    let output = Running::start(&broker.address, &format!("{consume} -K =")).finish(b"");
    let [printed, warnings] =
        [output.stdout, output.stderr].map(|all| String::from_utf8(all).unwrap());
    let expected = format!(
        "40={{\"total\":10,\"note\":{}}}\n41={{\"total\":20,\"note\":{{\"text\":\"hi\"}}}}\n42={{\"total\":30}}\n\
         43=\0\0\0\0\x04\0\n44=\0\0\0\0\tlost\n45=\0\0\0\0\tlost\n1700000000000=plain\n",
        json!(MARKUP)
    );
    assert_eq!(printed, expected);
    assert_eq!(output.status.code(), Some(1));
    let [deep, unknown, count] = warnings.lines().collect::<Vec<_>>()[..] else {
        panic!("{warnings}")
    };
    assert!(deep.contains("offset 3") && deep.contains("nested more than"), "{deep}");
    assert!(unknown.contains("schema 9: the registry does not have"), "{unknown}");
    assert!(count.contains("3 keys or values were not deserialized"), "{count}");
    assert_eq!(paths.try_iter().count(), 7, "only the unknown schema takes a second request");

    let dump = Running::start(&broker.address, &format!("{consume} --format json")).finish(b"");
    let lines = String::from_utf8(dump.stdout).unwrap();
    let rows: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(
        (&rows[1]["value_decoded"]["total"], &rows[1]["key_decoded"]),
        (&json!(20), &json!(41))
    );
    assert!(rows[4]["value_error"].is_string() && rows[6]["value_error"].is_null());
    text(&broker.address, "topic create copy -p 1", "");
    text(&broker.address, "produce copy --format json", &lines);
    let raw = |topic: &str| bytes(&broker.address, &format!("consume {topic} -K ="), b"");
    assert_eq!(raw("copy"), raw("t"));

    let absent =
        format!("consume t --schema-registry http://a:hunter2@127.0.0.1:{} -K =", free_port());
    let output = Running::start(&broker.address, &absent).finish(b"");
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(warnings.contains("request to the registry failed") && !warnings.contains("hunter2"));
    assert_eq!(output.stdout, raw("t"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn data_at_the_nesting_limit_overflows_the_stack_of_neither_consume_nor_the_console() {
    let (broker, (url, _)) = (start_broker(&[]), registry(schema_at));
    let value = [&[0, 0, 0, 0, 5][..], &[2; 100_000], b"\n"].concat();
    text(&broker.address, "topic create t -p 1", "");
    bytes(&broker.address, "produce t", &value);
    let consume = format!("consume t --schema-registry {url} --format json");
    assert!(failure(&broker.address, &consume, "").contains("nested more than 64"));
    let console = Console::start_with(&broker.address, &["--schema-registry", &url]);
    console.until("/api/records?topic=t", |body| body.to_string().contains("nested more than 64"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_decodes_records_filters_them_by_field_and_shows_failures_with_their_reason() {
    let (broker, (url, _)) = (broker_with_records(), registry(schema_at));
    let console = Console::start_with(&broker.address, &["--schema-registry", &url]);
    console.until("/api/records?topic=t", |body| body["records"][6].is_object());
    let offsets = |query: &str| {
        let page = console.json(&format!("/api/records?topic=t&{query}"));
        let offsets = page["records"].as_array().unwrap().iter().map(|one| one["offset"].as_str());
        (offsets.flatten().collect::<String>(), page["undecoded"]["records"].clone())
    };
    assert_eq!(offsets("filter=value.total>=20"), ("12".to_owned(), json!(3)));
    assert_eq!(offsets("filter=key=40+and+value.note~IMG").0, "0");
    assert_eq!(offsets("search=%22text%22").0, "1");
    assert_eq!(offsets("filter=value.total>0&value_deserializer=bytes").0, "");
    let stopped = |filter: &str| console.get(&format!("/api/export?topic=t&filter={filter}")).1;
    assert!(stopped("value.total>0").starts_with("HTTP/1.1 502"));
    assert!(stopped("value.total>0&allow_partial=true").contains("Weir-Stopped: error"));
    assert!(stopped("key>0").contains("Weir-Stopped: end"));
    assert_eq!(offsets("filter=key=1700000000000").0, "6");
    assert_eq!(console.get("/api/records?topic=t&filter=total").0, 400);
}

#[test]
#[ignore = "needs chromium: cargo xtask check"]
fn records_page_shows_decoded_records_and_failures_with_their_reason() {
    let (mut browser, broker, (url, _)) =
        (Browser::start(), broker_with_records(), registry(schema_at));
    let console = Console::start_with(&broker.address, &["--schema-registry", &url]);
    console.until("/api/records?topic=t", |body| body["records"][6].is_object());
    browser.open(&console, "records?topic=t");
    browser.shows(&[
        "Partition:offset",
        r#"{"total":20,"note":{"text":"hi"}}"#,
        "1700000000000",
        "raw",
    ]);
    browser.run("for (const row of document.querySelectorAll('summary')) row.click()");
    let markup = &AS_TEXT[..AS_TEXT.find('"').unwrap()];
    browser.shows(&[
        "Value · avro · schema 1",
        "Key · long",
        markup,
        "Not deserialized: schema 9",
        "00 00 00 00 09",
    ]);
    assert_eq!(browser.run("!$('main img') && document.title != 'run'"), true);
    assert_eq!(browser.errors, [""; 0]);
}

/// ID 1 and the subject `unit` exist in the default context and in the context `linked`.
fn schema_in_context(path: &str) -> Option<Value> {
    let unit = |symbol| json!({ "type": "enum", "name": "Unit", "symbols": [symbol] }).to_string();
    let references = json!([{ "name": "Unit", "subject": "unit", "version": 1 }]);
    let mut schema = json!({ "schema": r#""Unit""#, "references": references });
    match path.replace("%3A", ":").as_str() {
        "/schemas/ids/1?subject=t-value" => schema["subject"] = json!(":.linked:t-value"),
        "/schemas/ids/1" | "/schemas/ids/1?subject=t-key" => {}
        "/schemas/ids/2?subject=t-value" | "/schemas/ids/3" => {}
        // The registry does not reveal the context of this schema.
        "/schemas/ids/4?subject=t-value" => {}
        "/schemas/ids/4" => schema = json!({ "schema": unit("other") }),
        "/schemas/ids/2/subjects?subject=t-value&deleted=true" => {
            schema = json!([":.linked:t-value"])
        }
        "/subjects/unit/versions/1?deleted=true" => schema = json!({ "schema": unit("default") }),
        "/subjects/:.linked:unit/versions/1?deleted=true" => {
            schema = json!({ "schema": unit("linked") })
        }
        _ => return None,
    }
    Some(schema)
}

#[test]
fn schemas_and_references_come_from_the_context_of_the_subject_or_else_the_default_one() {
    let broker =
        broker_with_values(Some(&framed(1, b"\0")), &[1, 2, 3, 4].map(|id| framed(id, b"\0")));
    let mut rows = consume_rows(&broker, &registry(schema_in_context).0);
    assert!(rows.pop().unwrap().to_string().contains("its context is unknown"));
    let column = |name: &str| rows.iter().map(|row| row[name].clone()).collect::<Vec<_>>();
    assert_eq!(column("key_decoded"), ["default"; 3]);
    assert_eq!(column("value_decoded"), ["linked", "linked", "default"]);
}

fn union_of_records(_: &str) -> Option<Value> {
    let record = |name| json!({ "type": "record", "name": name, "fields": [] });
    Some(json!({ "schema": json!(["bank.Deposit", "bank.Withdrawal"].map(record)).to_string() }))
}

#[test]
fn consume_adds_the_branch_of_a_union_and_produce_ignores_it() {
    let broker = broker_with_values(None, &[framed(1, b"\x02")]);
    let row = &consume_rows(&broker, &registry(union_of_records).0)[0];
    assert_eq!(row["value_decoded"], json!({}));
    assert_eq!(row["value_branches"], json!({ "": "bank.Withdrawal" }));
    text(&broker.address, "produce t --format json", &row.to_string());
}

#[test]
#[ignore = "needs chromium: cargo xtask check"]
fn records_page_shows_the_branch_of_a_union() {
    let (mut browser, (url, _)) = (Browser::start(), registry(union_of_records));
    let broker = broker_with_values(None, &[framed(1, b"\x02")]);
    let console = Console::start_with(&broker.address, &["--schema-registry", &url]);
    console.until("/api/records?topic=t", |body| body["records"][0].is_object());
    browser.open(&console, "records?topic=t");
    browser.shows(&["Withdrawal {}"]);
    browser.run("for (const row of document.querySelectorAll('summary')) row.click()");
    browser.shows(&["Union branches", "bank.Withdrawal"]);
    assert_eq!(browser.errors, [""; 0]);
}
