//! What a user does in the console, in Chromium, on any broker.
//!
//! `cargo xtask compat console` runs these tests on Weir and on Apache Kafka, with TLS and SASL.
//! `WEIR_SECURED` names the listener and the client's properties file, as `HOST:PORT,FILE`. Without
//! it, each test starts a plain Weir broker.

use super::browser::Browser;
use super::fixture::Console;
use super::registry_stub::{framed, registry};
use crate::common::start_broker;
use crate::produce_consume::{Running, bytes};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpListener;
use testkit::{Broker, eventually};

const KEYS: &str = "[...document.querySelectorAll('#records .key')].map((key) => key.innerText)";

struct Site {
    browser: Browser,
    console: Console,
    address: String,
    /// The flag with the client's properties, or nothing.
    flag: String,
    _broker: Option<Broker>,
}

fn schema_at(path: &str) -> Option<Value> {
    let order = r#"{"type":"record","name":"Order","fields":[{"name":"total","type":"long"}]}"#;
    path.starts_with("/schemas/ids/1").then(|| json!({ "schema": order }))
}

impl Site {
    fn start() -> Self {
        let (address, flag, _broker) = match std::env::var("WEIR_SECURED") {
            Ok(text) => {
                let (address, file) = text.split_once(',').unwrap();
                (address.to_owned(), format!("--command-config={file}"), None)
            }
            Err(_) => {
                let broker = start_broker(&[]);
                (broker.address.clone(), String::new(), Some(broker))
            }
        };
        let flags = format!("--schema-registry {} {flag}", registry(schema_at).0);
        let console = Console::start_with(&address, &Vec::from_iter(flags.split_whitespace()));
        let mut browser = Browser::start();
        browser.open(&console, "");
        Self { browser, console, address, flag, _broker }
    }

    fn weir(&self, command: &str, input: impl AsRef<[u8]>) {
        bytes(&self.address, &format!("{command} {}", self.flag), input.as_ref());
    }

    /// Repeats a command, because Kafka deletes topics and loads coordinators in the background.
    fn weir_eventually(&self, command: &str) {
        let line = format!("{command} {}", self.flag);
        eventually(command, || Running::start(&self.address, &line).finish(b"").status.success());
    }

    fn create(&self, topic: &str, partitions: usize) {
        self.weir_eventually(&format!("topic create {topic} -p {partitions}"));
        let is_ready = |body: &Value| body["partition_count"] == partitions && body["records"] == 0;
        self.console.until(&format!("/api/topic?name={topic}"), is_ready);
    }

    /// Produces records with ascending keys and timestamps to the partitions in turn.
    fn fill(&self, topic: &str, partitions: usize, records: usize, value: &str) {
        self.create(topic, partitions);
        let first = runtime::clock::unix_ms() as usize - records;
        let line = |number: usize| {
            let (partition, timestamp) = (number % partitions, first + number);
            format!(
                r#"{{"key":"key-{number}.","value":"{value}","partition":{partition},"timestamp":{timestamp}}}"#
            )
        };
        let lines = Vec::from_iter((0..records).map(line)).join("\n");
        self.weir(&format!("produce {topic} --format json"), lines);
    }

    fn visit(&mut self, view: &str, texts: &[&str]) {
        self.browser.run(&format!("location.hash = '#/{view}'"));
        self.browser.shows(texts);
    }

    /// Clicks the button below the list whenever it is idle, until the page has this text.
    fn continue_until(&mut self, text: &str) {
        self.browser.run(&format!(
            "if (!document.body.innerText.includes('{text}')) {{
               if ($('#more').innerText != 'Stop') $('#more').click();
               throw document.body.innerText.slice(0, 900);
             }}"
        ));
    }

    fn finish(self) {
        assert_eq!(self.browser.errors, [""; 0]);
    }
}

/// Serves a page with a link, on another site than the console.
fn page_with_link(link: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://localhost:{}/", listener.local_addr().unwrap().port());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 8192]);
            let _ = write!(
                stream,
                "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<a id=shared href='{link}'>a</a>"
            );
        }
    });
    url
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn newest_records_come_first_and_paging_keeps_every_row() {
    let mut site = Site::start();
    site.fill("large", 6, 300, &"x".repeat(500_000));
    site.visit("records?topic=large", &["newest first", "key-299."]);
    assert_eq!(site.browser.run(KEYS)[0], "key-299.");

    site.fill("paged", 6, 620, "small");
    let mut keys = Vec::from_iter((0..620).map(|number| format!("key-{number}.")));
    for (from, order) in [("start", "oldest first"), ("end", "newest first")] {
        site.visit(&format!("records?topic=paged&from={from}"), &[order, "small"]);
        site.continue_until("620 records");
        assert_eq!(site.browser.run(KEYS), json!(keys));
        keys.reverse();
    }
    site.finish();
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn search_says_how_far_it_looked_and_its_match_has_a_link_that_works_from_another_site() {
    let mut site = Site::start();
    site.fill("searched", 3, 60_000, "needle");
    site.visit(
        "records?topic=searched&search=needle",
        &["Searched the newest ", "Search the rest"],
    );
    site.visit("records?topic=searched&search=absent", &["0 records"]);
    site.continue_until("No record matches.");
    site.browser.shows(&["Searched all 60,000 records"]);
    site.visit("records?topic=searched&search=KEY-7.+", &["Searched "]);
    site.continue_until("1 record ");
    site.browser.run("$('summary').click()");
    for script in ["location.href", "$('summary a').href"] {
        let link = site.browser.run(script).as_str().unwrap().to_owned();
        assert!(!link.contains(&site.console.token) && !link.contains("sign-in"), "{link}");
        site.browser.new_tab();
        site.browser.navigate(&page_with_link(link));
        site.browser.run("$('#shared').click()");
        site.browser.shows(&["Linked record", "Partition 1 · offset 2", "key-7."]);
    }
    site.weir("topic delete searched", "");
    site.fill("searched", 3, 30, "other");
    site.browser.run("location.reload()");
    site.browser.shows(&["The link belongs to another topic"]);
    site.visit("records?topic=searched&record=1:10", &["Partition 1 has no record at offset 10"]);
    site.finish();
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn records_are_deserialized_and_the_live_tail_outlasts_its_topic() {
    let mut site = Site::start();
    site.create("mixed", 1);
    site.weir("produce mixed --whole -k avro", framed(1, &[84]));
    site.weir("produce mixed -K = -Z", "gone=\ntext=null\njson={\"name\":\"M\\u00fcller\"}\n");
    site.visit("records?topic=mixed&filter=value.total%3D42", &["1 record", r#"{"total":42}"#]);
    site.visit("records?topic=mixed&search=müller", &["1 record", r"M\u00fcller"]);
    site.visit("records?topic=mixed", &["4 records", "gone\ntombstone", "text\nnull"]);
    site.browser.run("$('#live').click()");
    site.weir("topic delete mixed", "");
    site.create("mixed", 1);
    site.weir("produce mixed", "again");
    site.browser.shows(&["deleted and created again", "1 record ", "again\n"]);
    site.finish();
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn topics_and_groups_show_new_settings_the_most_lag_and_all_columns() {
    let mut site = Site::start();
    site.fill("wide", 120, 120, "read");
    site.weir_eventually("group reset-offsets readers --topic wide --to-latest --execute");
    site.weir("produce wide -p 110", "a\n");
    site.weir("produce wide -p 115", "a\nb\n");
    site.visit("group?name=readers", &["Lag\n3\n"]);
    let rows = "[...$('#partitions tbody').rows].slice(0, 2).map((row) => row.cells[0].innerText)";
    assert_eq!(site.browser.run(rows), json!(["wide-115", "wide-110"]));

    site.visit("topics", &["Internal topics"]);
    let counted = site.browser.run("$('.heading p').innerText");
    site.browser.run(
        "const box = $('[type=search]'); box.value = 'wid '; box.dispatchEvent(new Event('input'))",
    );
    site.browser.run("$('#topics a').click()");
    site.browser.shows(&["120 partitions", "Show defaults"]);
    site.weir("config set topic wide max.message.bytes=1234567", "");
    site.browser.shows(&["1234567"]);
    site.browser.run("history.back()");
    assert_eq!(site.browser.run("$('[type=search]').value"), "wid ");

    let phone = json!({ "width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    site.browser.call("Emulation.setDeviceMetricsOverride", phone);
    assert_eq!(site.browser.run("$('thead').innerText.includes('Size')"), false);
    site.browser.run("$('.narrow input').click()");
    site.browser.shows(&["Size"]);
    assert_eq!(site.browser.run("document.documentElement.scrollWidth <= innerWidth"), true);
    site.visit("", &["1 of 1", &format!("in {}", counted.as_str().unwrap())]);
    site.finish();
}
