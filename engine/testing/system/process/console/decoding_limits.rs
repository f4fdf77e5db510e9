//! Records and schemas that are small, but whose deserialization would take minutes or gigabytes.

use super::fixture::Console;
use super::registry_stub::{broker_with_values, consume_rows, framed, registry};
use serde_json::{Value, json};

fn schema_at(path: &str) -> Option<Value> {
    let protobuf = |text: &str| json!({ "schemaType": "PROTOBUF", "schema": text });
    Some(match path.strip_prefix("/schemas/ids/")?.split('?').next()? {
        "1" => json!({ "schemaType": "JSON", "schema": "{}" }),
        "2" => protobuf("message Node { repeated Node children = 1; }"),
        "3" => protobuf(&format!("package {}a; message M {{}}", "a.".repeat(40_000))),
        _ => {
            let empty = json!({ "type": "record", "name": "Empty", "fields": [] });
            let many = json!({ "type": "array", "items": "Empty" });
            let fields =
                json!([{ "name": "one", "type": empty }, { "name": "many", "type": many }]);
            let name = "n".repeat(400_000) + ".Top";
            json!({ "schema": json!({ "type": "record", "name": name, "fields": fields }).to_string() })
        }
    })
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn record_or_schema_past_a_limit_names_the_limit_and_the_records_around_it_are_decoded() {
    let branch = (0..25).fold(Vec::new(), |inner, _| [vec![10, inner.len() as u8], inner].concat());
    let tree = framed(2, &[vec![0], branch.repeat(40_000)].concat());
    let million_items = framed(4, b"\x80\x89\x7a\0");
    let mut values: Vec<_> = (0..1200).map(|at| framed(1, format!("{at}").as_bytes())).collect();
    (values[1], values[2]) = (framed(2, b"\0"), framed(4, b"\0"));
    (values[10], values[20]) = (tree, million_items);
    (values[30], values[40]) = (framed(3, b"\0"), framed(3, b"\0"));
    let broker = broker_with_values(Some(&framed(1, b"7")), &values);
    let rows = consume_rows(&broker, &registry(schema_at).0);
    assert_eq!(rows.len(), values.len());
    for (offset, row) in rows.iter().enumerate() {
        let why = row["value_error"].as_str().unwrap_or_default();
        assert!(row["key_decoded"] == 7 && row["value"].is_string(), "offset {offset}");
        match offset {
            1 | 2 => assert!(row["value_decoded"].is_object(), "{why}"),
            10 | 20 => assert!(why.contains("the data exceeds the limit of"), "{why}"),
            30 | 40 => assert!(why.contains("the schema exceeds the limit of"), "{why}"),
            _ => assert_eq!(row["value_decoded"], offset, "{why}"),
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_serves_other_requests_while_a_worker_is_stuck_and_replaces_the_worker() {
    let (url, _) = registry(schema_at);
    let broker = broker_with_values(None, &[framed(1, b"7"), framed(2, b"\0")]);
    let console = Console::start_with(&broker.address, &["--schema-registry", &url]);
    let page = |offset: i64| format!("/api/records?topic=t&limit=1&offset={offset}");
    let is_decoded = |body: &Value| body["records"][0]["value"]["decoded"].is_object();
    console.until(&page(0), is_decoded);
    let worker = child_of(console.child.id());
    runtime::process::pause(worker);
    // Whichever request comes first gets the paused worker, and the other one must finish.
    let (finished, pages) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| finished.send(console.json(&page(0))));
        }
        let first = pages.recv().unwrap();
        let status = console.get("/api/cluster").0;
        runtime::process::kill(worker);
        assert!(is_decoded(&first) && status == 200, "{first}");
    });
    assert!(pages.recv().unwrap().to_string().contains("the deserializer process failed"));
    assert!(is_decoded(&console.json(&page(1))));
}

fn child_of(parent: u32) -> u32 {
    let mut processes = std::fs::read_dir("/proc").unwrap().flatten();
    let child = processes.find(|process| {
        let status = std::fs::read_to_string(process.path().join("status"));
        status.is_ok_and(|status| status.contains(&format!("\nPPid:\t{parent}\n")))
    });
    child.expect("the console has a worker").file_name().to_str().unwrap().parse().unwrap()
}
