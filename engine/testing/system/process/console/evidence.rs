//! The console says unknown when its data is stale, and marks partial counts.

use super::browser::Browser;
use super::fixture::{Console, broker_with_data};
use crate::produce_consume::{numbers, text};
use crate::three_nodes::three_nodes;
use serde_json::json;

/// The elements that the page shows in green.
const GREEN: &str = "document.querySelectorAll('.ok').length";

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_api_reports_no_state_of_a_stopped_broker() {
    let mut broker = broker_with_data();
    let console = Console::start(&broker.address);
    console.until("/api/cluster", |body| body["brokers"][0]["state"] == "up");
    broker.kill();
    let cluster = console.until("/api/cluster", |body| body["status"]["state"] == "unreachable");
    let broker_path = format!("broker?id={}", cluster["brokers"][0]["id"]);
    for (path, pointer, expected) in [
        ("cluster", "/is_stale", json!(true)),
        ("cluster", "/brokers/0/state", json!("unknown")),
        ("cluster", "/partitions/offline", json!(null)),
        ("cluster", "/groups_behind", json!(null)),
        (&broker_path, "/directories", json!(null)),
        ("topics", "/topics/1/name", json!("orders")),
        ("topics", "/topics/1/records", json!(null)),
        ("topic?name=orders", "/partitions/0/isr", json!(null)),
        ("groups", "/groups/1/progress", json!("unknown")),
        ("group?name=billing", "/lag", json!(null)),
        ("group?name=billing", "/explanation", json!("billing has an unknown lag")),
    ] {
        let body = console.json(&format!("/api/{path}"));
        assert_eq!(body.pointer(pointer), Some(&expected), "{pointer} of {body}");
    }
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn page_shows_nothing_green_while_the_console_is_suspended_or_the_broker_is_stopped() {
    let (mut browser, mut broker) = (Browser::start(), broker_with_data());
    let mut console = Console::start(&broker.address);
    browser.open(&console, "");
    browser.shows(&["1 of 1"]);
    assert_ne!(browser.run(GREEN), 0);
    let id = console.json("/api/cluster")["brokers"][0]["id"].clone();

    console.child.signal("STOP").unwrap();
    browser.shows(&["The state of the cluster is unknown", "weir ui has not responded"]);
    assert_eq!((browser.run(GREEN), browser.run("$('main').innerText")), (json!(0), json!("")));
    broker.kill();
    console.child.signal("CONT").unwrap();
    browser.shows(&["The cluster is unreachable"]);
    for (view, text) in [
        ("", "Brokers\nUnknown"),
        (&format!("broker?id={id}"), "Leaders\nUnknown"),
        ("topics", "orders"),
        ("topic?name=orders", "Records\nUnknown"),
        ("groups", "billing has an unknown lag"),
        ("group?name=billing", "Lag\nUnknown"),
    ] {
        browser.run(&format!("location.hash = '#/{view}'"));
        browser.shows(&[text]);
        assert_eq!(browser.run(GREEN), 0, "{view}");
    }
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn topic_with_an_offline_partition_has_at_least_the_records_of_the_others() {
    let (mut browser, mut cluster) = (Browser::start(), three_nodes(&[]));
    let at = cluster.nodes[0].address.clone();
    text(&at, "topic create single -p 3 -r 1", "");
    for partition in 0..3 {
        text(&at, &format!("produce single -p {partition}"), &numbers(0..30));
    }
    let console = Console::start(&at);
    browser.open(&console, "topic?name=single");
    browser.shows(&["Records\n90"]);
    cluster.kill(2);
    browser.shows(&["Records\nAt least 60"]);
    let topic = console.json("/api/topic?name=single");
    assert_eq!([&topic["records"], &topic["records_at_least"]], [&json!(null), &json!(60)]);
}
