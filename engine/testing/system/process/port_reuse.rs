//! Tests that a broker that restarts after a crash waits for its port while another process still
//! holds it.

use crate::common::small_broker;
use crate::produce_consume::text;
use testkit::{eventually, free_address};

#[test]
fn a_start_after_a_crash_waits_until_its_port_is_free() {
    let address = free_address();
    let mut broker = small_broker(&["--listeners", &address]).start();
    broker.kill();
    let holder = eventually("the port is released", || std::net::TcpListener::bind(&address));
    broker.spawn().unwrap();
    broker.wait_for_log(&["The port is in use"]);
    drop(holder);
    broker.wait_until_listening().unwrap();
    text(&address, "topic create t -p 1", "");
}
