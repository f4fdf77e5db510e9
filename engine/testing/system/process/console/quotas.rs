//! The Quotas view of the console, with a mock of a broker's metrics page.

use super::browser::Browser;
use super::fixture::{AS_TEXT, Console, MARKUP};
use crate::common::{WEIR, start_broker};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Output;
use testkit::{Broker, Command, free_address};

/// Starts a mock HTTP server and returns its address. It responds to its nth request with
/// `page(n)`, counting from 0.
fn metrics_server(page: fn(usize) -> String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for (number, mut stream) in listener.incoming().flatten().enumerate() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let body = page(number);
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    address
}

/// The mock broker's metrics page for request `number`. The throttle time of the client whose ID is
/// `MARKUP` grows by 2 s with every request.
fn broker_page(number: usize) -> String {
    let markup = MARKUP.replace('"', "\\\"");
    let calm = r#"{quota="consumer_byte_rate",user="alice",client_id="",ip=""}"#;
    let busy = format!(r#"{{quota="producer_byte_rate",user="",client_id="{markup}",ip=""}}"#);
    format!(
        "weir_node_info{{node_id=\"7\",roles=\"broker\"}} 1\n\
         weir_quota_throttle_seconds_total{{quota=\"producer_byte_rate\"}} 40\n\
         weir_quota_throttle_seconds_total{{quota=\"consumer_byte_rate\"}} 1.5\n\
         weir_client_throttle_seconds_total{calm} 1.5\n\
         weir_client_throttle_seconds_total{busy} {}\n\
         weir_client_quota_usage_ratio{calm} 0.25\n\
         weir_client_quota_usage_ratio{busy} 1.3\n",
        2 * number
    )
}

fn weir(arguments: &[&str]) -> Output {
    Command::new(WEIR).args(arguments).output().unwrap()
}

fn broker_with_quotas() -> Broker {
    let broker = start_broker(&[]);
    for arguments in [
        ["--user", "alice", "consumer_byte_rate=10MiB"],
        ["--client-id", MARKUP, "producer_byte_rate=1KiB"],
        ["--default-user", "--default-client-id", "controller_mutation_rate=5"],
    ] {
        let output = weir(&[&["quota", "set", "-b", &broker.address], &arguments[..]].concat());
        assert!(output.status.success(), "{output:?}");
    }
    broker
}

fn broker_that_denies_everything() -> Broker {
    start_broker(&["--authorizer.class.name", "StandardAuthorizer"])
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_reports_quotas_and_throttle_times_even_if_some_metrics_addresses_fail() {
    let broker = broker_with_quotas();
    let (good, other) = (metrics_server(broker_page), metrics_server(|_| "up 1\n".to_owned()));
    let closed = free_address();
    let addresses = format!("{good},{other},{closed}");
    let console = Console::start_with(&broker.address, &["--metrics-address", &addresses]);
    let of = |body: &Value, address: &str| {
        let mut brokers = body["brokers"].as_array().unwrap().iter();
        brokers.find(|row| row["metrics_address"] == address).unwrap().clone()
    };
    let body = console.until("/api/quotas", |body| {
        body["quotas"].is_array()
            && body["clients"][0]["recent_throttle_seconds"] == 2.0
            && [&other, &closed].iter().all(|address| of(body, address)["error"].is_string())
    });
    let listed = weir(&["quota", "list", "--format", "json", "-b", &broker.address]).stdout;
    assert_eq!(body["quotas"], serde_json::from_slice::<Value>(&listed).unwrap());
    assert_eq!(body["quotas"][2]["client_id"], MARKUP);
    assert_eq!(body["clients"][0]["client_id"], MARKUP);
    let calm = json!({
        "metrics_address": good, "broker": 7, "quota": "consumer_byte_rate",
        "user": "alice", "client_id": null, "ip": null,
        "usage_ratio": 0.25, "throttle_seconds": 1.5, "recent_throttle_seconds": 0.0,
    });
    assert_eq!(body["clients"][1], calm);
    assert_eq!(of(&body, &good)["throttle_seconds"], 41.5);
    assert!(of(&body, &other)["error"].as_str().unwrap().contains("no quota metrics"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_reports_denied_quota_access_as_an_error_and_guesses_no_metrics_address() {
    let broker = broker_that_denies_everything();
    let console = Console::start(&broker.address);
    let body = console.until("/api/quotas", |body| body["is_denied"] == true);
    assert!(body["quotas_error"].as_str().unwrap().contains("DescribeConfigs on the cluster"));
    assert_eq!((&body["quotas"], &body["brokers"]), (&Value::Null, &json!([])));

    let set = weir(&["quota", "set", "--user=a", "request_percentage=1", "-b", &broker.address]);
    assert_eq!(set.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&set.stderr).contains("AlterConfigs on the cluster"));
    for address in ["localhost", "localhost:0", "http://localhost:1", "a:b@localhost:1", ":1"] {
        let words = ["weir", "ui", "--metrics-address", address];
        assert!(weir::cli::command().try_get_matches_from(words).is_err(), "{address}");
    }
}

#[test]
#[ignore = "needs chromium: cargo xtask check"]
fn quotas_page_escapes_client_ids_and_explains_acl_denial_and_missing_metrics_address() {
    let mut browser = Browser::start();
    let (broker, metrics) = (broker_with_quotas(), metrics_server(broker_page));
    let console = Console::start_with(&broker.address, &["--metrics-address", &metrics]);
    browser.open(&console, "quotas");
    browser.shows(&[
        "10.0 MiB/s",
        "5 partitions/s",
        "Broker 7",
        "130%",
        "2.00 s",
        "weir quota list",
    ]);
    for table in ["quotas", "clients"] {
        let text = browser.run(&format!("$('#{table}').innerText"));
        assert!(text.as_str().unwrap().contains(AS_TEXT), "{text}");
    }
    assert_eq!(browser.run("!$('main img') && document.title != 'run'"), true);
    let phone = json!({ "width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", phone);
    assert_eq!(browser.run("document.documentElement.scrollWidth <= innerWidth"), true);

    let denying = broker_that_denies_everything();
    let denied = Console::start(&denying.address);
    browser.open(&denied, "quotas");
    browser.shows(&["The ACLs deny access to the quotas", "--metrics-address HOST:PORT"]);
    assert_eq!(browser.errors, [""; 0]);
}
