//! The console's token, its view of the ACLs, and the order of its topics.

use super::browser::Browser;
use super::fixture::{Console, broker_with_data};
use crate::common::{WEIR, start_broker, temporary};
use crate::produce_consume::text;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use testkit::{Broker, Command, Process, free_address, free_port};

fn status(console: &Console, path: &str, headers: &str) -> u16 {
    console.exchange(&format!("GET {path} HTTP/1.1\r\nHost: console.test{headers}")).0
}

#[test]
#[ignore = "listens on every interface: cargo xtask check"]
fn console_beyond_loopback_generates_a_token_and_serves_only_requests_that_have_it() {
    let (port, bootstrap) = (free_port(), free_address());
    let args = ["ui", "--listen", &format!("0.0.0.0:{port}"), "-b", &bootstrap];
    let mut child = Process::spawn(Command::new(WEIR).args(args).stdout(Stdio::piped())).unwrap();
    let line = BufReader::new(child.stdout.take().unwrap()).lines().nth(1).unwrap().unwrap();
    let console = Console { child, address: format!("127.0.0.1:{port}") };
    let token = line.rsplit(' ').next().unwrap();
    let basic = |pair: &str| format!("\r\nAuthorization: Basic {}", STANDARD.encode(pair));
    let bearer = |token: &str| format!("\r\nAuthorization: Bearer {token}");
    for (headers, expected) in [
        (bearer(token), 200),
        (basic(&format!("anyone:{token}")), 200),
        (String::new(), 401),
        (bearer(""), 401),
        (bearer(&token[1..]), 401),
        (bearer(&format!("x{}", &token[1..])), 401),
        (basic(&format!("{token}:")), 401),
        (bearer(token) + "\r\nSec-Fetch-Site: cross-site", 403),
        (bearer(token) + "\r\nOrigin: http://other.test", 403),
    ] {
        for path in ["/", "/api/topics"] {
            assert_eq!(status(&console, path, &headers), expected, "{path} {headers}");
        }
    }
    assert!(console.get("/").1.contains("WWW-Authenticate: Basic"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn token_file_applies_on_loopback_too_and_a_short_token_is_refused() {
    let (dir, bootstrap) = (temporary(), free_address());
    let path = dir.path().join("token").display().to_string();
    std::fs::write(&path, "hunter2").unwrap();
    let output = Command::new(WEIR).args(["ui", "--token-file", &path]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("at least 16") && !error.contains("hunter2"), "{error}");
    std::fs::write(&path, "\u{feff}0123456789abcdef\r\n").unwrap();
    let console = Console::start_with(&bootstrap, &["--token-file", &path]);
    assert_eq!(console.get("/").0, 401);
    assert_eq!(status(&console, "/", "\r\nAuthorization: Bearer 0123456789abcdef"), 200);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_lists_acls_or_says_why_it_cannot_and_lists_internal_topics_last() {
    let open = broker_with_data();
    let console = Console::start(&open.address);
    let refused = console.json("/api/acls");
    assert!(refused["acls"].is_null() && refused["acls_error"].is_string(), "{refused}");
    let topics = console.until("/api/topics", |body| body["topics"][2].is_object());
    assert_eq!(topics["topics"][2]["name"], "__consumer_offsets");

    let (_broker, console) = console_with_an_acl();
    let listed = console.until("/api/acls", |body| body["acls"][0].is_object());
    assert_eq!(listed["acls"][0]["permission"], "deny");
}

fn console_with_an_acl() -> (Broker, Console) {
    let secured = start_broker(&[
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
    ]);
    text(&secured.address, "acl deny User:<b>eve read --topic pay --prefix", "");
    let console = Console::start(&secured.address);
    (secured, console)
}

#[test]
#[ignore = "needs chromium: cargo xtask check"]
fn acls_page_shows_a_principal_with_html_as_text() {
    let (mut browser, (_broker, console)) = (Browser::start(), console_with_an_acl());
    browser.call("Page.navigate", json!({ "url": format!("http://{}/#/acls", console.address) }));
    browser.shows(&["User:<b>eve", "deny", "topic pay prefix", "weir acl list"]);
    assert_eq!(browser.errors, [""; 0]);
}
