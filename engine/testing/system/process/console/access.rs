//! The console's token, its view of the ACLs, and the order of its topics.

use super::browser::Browser;
use super::fixture::{Console, broker_with_data};
use crate::common::{WEIR, start_broker, temporary};
use crate::produce_consume::text;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use testkit::{Broker, Command, free_address};

fn status(console: &Console, path: &str, headers: &str) -> u16 {
    console.exchange(&format!("GET {path} HTTP/1.1\r\nHost: console.test{headers}")).0
}

fn bearer(token: &str) -> String {
    format!("\r\nAuthorization: Bearer {token}")
}

#[test]
fn console_on_loopback_serves_its_api_only_with_the_token_that_it_prints() {
    assert_needs_token(&Console::start(&free_address()));
}

#[test]
#[ignore = "listens on every interface: cargo xtask check"]
fn console_beyond_loopback_prints_a_loopback_address_and_needs_its_token() {
    let console = Console::start_with(&free_address(), &["--listen", "0.0.0.0:0"]);
    assert!(console.url.starts_with("http://127.0.0.1:"), "{}", console.url);
    assert_needs_token(&console);
}

fn assert_needs_token(console: &Console) {
    let token = &console.token;
    let basic = |pair: &str| format!("\r\nAuthorization: Basic {}", STANDARD.encode(pair));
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
        for path in ["/api/session", "/api/topics"] {
            assert_eq!(status(console, path, &headers), expected, "{path} {headers}");
        }
    }
    let (status, head, _) = console.exchange("GET /api/export?topic=t HTTP/1.1");
    assert!(status == 401 && head.contains("WWW-Authenticate: Basic"), "{head}");
}

#[test]
fn printed_address_holds_no_token_and_signs_in_once_for_one_run() {
    let [console, other] = [(); 2].map(|()| Console::start(&free_address()));
    let code = bearer(console.url.split_once("#sign-in=").unwrap().1);
    assert!(!console.url.contains(&console.token) && console.token != other.token);
    assert_eq!(status(&console, "/api/topics", &code), 401);
    let (_, head, body) = console.exchange(&format!("GET /api/session HTTP/1.1{code}"));
    assert!(!head.contains("Set-Cookie") && !body.contains(&console.token), "{head}");
    let key = bearer(serde_json::from_str::<Value>(&body).unwrap()["key"].as_str().unwrap());
    assert_eq!(status(&console, "/api/session", &code), 401);
    assert_eq!([&console, &other].map(|one| status(one, "/api/topics", &key)), [200, 401]);
}

#[test]
#[ignore = "needs chromium: cargo xtask compat console"]
fn browser_with_a_used_address_signs_in_with_the_token_and_reaches_the_linked_view() {
    let (mut browser, broker) = (Browser::start(), broker_with_data());
    let console = Console::start(&broker.address);
    let code = bearer(console.url.split_once("#sign-in=").unwrap().1);
    assert_eq!(status(&console, "/api/session", &code), 200);
    browser.navigate(&console.url);
    browser.shows(&["Sign in", "already used"]);
    browser.run("location.hash = '#/topic?name=orders'");
    browser.run("if (document.title != 'orders · Weir') throw 0");
    let enter = |token| format!("$('[name=token]').value = '{token}'; $('form button').click()");
    browser.run(&enter("wröng"));
    browser.shows(&["This is not the token"]);
    browser.run(&enter(&console.token));
    browser.shows(&["3 partitions"]);
    let kept = browser.run("location.href + document.cookie + JSON.stringify(localStorage)");
    assert!(!kept.to_string().contains(&console.token), "{kept}");
    browser.run("$('.commands a').click()");
    browser.shows(&["\"partition_count\""]);
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn token_of_a_file_is_not_printed_and_a_short_token_is_refused() {
    let (dir, bootstrap) = (temporary(), free_address());
    let path = dir.path().join("token").display().to_string();
    std::fs::write(&path, "hunter2").unwrap();
    let output = Command::new(WEIR).args(["ui", "--token-file", &path]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("at least 16") && !error.contains("hunter2"), "{error}");
    std::fs::write(&path, "\u{feff}0123456789abcdef\r\n").unwrap();
    let console = Console::start_with(&bootstrap, &["--token-file", &path]);
    assert_eq!(console.url, format!("http://{}/", console.address));
    assert_eq!(status(&console, "/api/topics", ""), 401);
    assert_eq!(status(&console, "/api/topics", &bearer("0123456789abcdef")), 200);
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
    browser.open(&console, "acls");
    browser.shows(&["User:<b>eve", "deny", "topic pay prefix", "weir acl list"]);
    assert_eq!(browser.errors, [""; 0]);
}
