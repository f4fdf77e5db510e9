//! The page of the console as headless Chromium renders it.

use super::browser::Browser;
use super::fixture::{AS_TEXT, Console, EXPLANATION, LARGE, broker_with_data, produce_order};
use crate::common::BrokerExt;
use serde_json::json;
use testkit::eventually;

#[test]
#[ignore = "needs chromium: cargo xtask check"]
fn console_page_explains_lag_shows_html_as_text_and_recovers_after_a_broker_outage() {
    let mut browser = Browser::start();
    let mut broker = broker_with_data();
    let console = Console::start(&broker.address);
    let phone = json!({ "width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    browser.open(&console, "");
    browser.shows(&["1 of 1", &broker.address, EXPLANATION, AS_TEXT, "weir cluster health"]);
    check_groups(&mut browser);
    check_records(&mut browser);

    browser.run("location.hash = '#/records?topic=orders&search=key-3'");
    browser.shows(&["1 record", "Searched all 30 records"]);
    browser.run("$('#live').click()");
    produce_order(&mut broker.client(), 31);
    browser.shows(&["2 records", "key-31"]);

    browser.call("Emulation.setDeviceMetricsOverride", phone);
    for (view, text) in
        [("topics", "2 topics"), ("topic?name=odd", "max.message.bytes"), ("", "Brokers")]
    {
        browser.run(&format!("location.hash = '#/{view}'"));
        browser.shows(&[text, AS_TEXT]);
        assert_eq!(
            browser.run("document.documentElement.scrollWidth <= innerWidth"),
            true,
            "{view}"
        );
    }

    broker.kill();
    browser.shows(&[
        "The cluster is unreachable",
        "cannot reach broker",
        "The names below are from",
    ]);
    broker.kill_and_restart();
    eventually("the banner is gone", || match browser.evaluate("$('#banner').innerText")? {
        banner if banner == "" => Ok(()),
        banner => Err(banner.to_string()),
    });
    assert_eq!(browser.errors, [""; 0]);
}

fn assert_no_markup_ran(browser: &mut Browser) {
    assert_eq!(browser.run("!$('main img') && document.title != 'run'"), true);
}

fn check_groups(browser: &mut Browser) {
    browser.run("$('#groups a').click()");
    browser.shows(&[EXPLANATION, "orders-2", "odd (0, 1)", "weir group lag billing"]);
    assert_eq!(browser.run("$('.chart .curve').getBBox().width > 0"), true);

    browser.run("location.hash = '#/groups'");
    browser.run("$('input').value = 'IMG'; $('input').dispatchEvent(new Event('input'))");
    browser.run("$('#groups a').click()");
    browser.shows(&[AS_TEXT, "9,007,199,254,740,993"]);
    assert_eq!(browser.run("$('h1').innerText"), AS_TEXT);
    assert_no_markup_ran(browser);
}

fn check_records(browser: &mut Browser) {
    browser.run("location.hash = '#/records'");
    browser.run("$('[name=topic]').value = 'odd'; $('form button').click()");
    browser.shows(&["2 records", AS_TEXT, "fe fe fe"]);
    browser.run("for (const row of document.querySelectorAll('summary')) row.click()");
    let header = format!("Header {AS_TEXT}");
    browser.shows(&[&header, "1.0 MiB · binary · truncated to the first 16.0 KiB"]);
    assert_no_markup_ran(browser);

    browser.run("location.hash = '#/records?topic=orders&partition=1&from=offset&offset=9'");
    browser.shows(&["1 record", "key-28"]);
    browser.run("$('summary').click()");
    browser.shows(&[&format!("\"order\": 28,\n  \"id\": {LARGE}\n"), "Trace-28"]);
    browser.run("$('.formats button:last-child').click()");
    browser.shows(&["000000  6b 65 79 2d 32 38"]);
}
