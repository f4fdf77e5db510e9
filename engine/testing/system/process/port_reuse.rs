//! Tests that a broker that restarts after a crash waits for its port while another process still
//! holds it.

use crate::common::logged::{Logged, temporary};
use crate::common::{free_port, weir};
use crate::produce_consume::{Running, text, until};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

#[test]
fn a_start_after_a_crash_waits_until_its_port_is_free() {
    let (dir, address) = (temporary(), format!("127.0.0.1:{}", free_port()));
    let data = format!("--log.dirs={}", dir.path().display());
    let listeners = format!("--listeners={address}");
    let command = || weir(&[&data, &listeners, "--weir.metrics.listen=127.0.0.1:0"]);
    drop(Logged::start(command()));
    let mut holder = None;
    until("the port is released", || {
        holder = std::net::TcpListener::bind(&address).ok();
        holder.is_some()
    });
    let mut broker = Running(Some(command().stderr(Stdio::piped()).spawn().unwrap()));
    let mut log = BufReader::new(broker.child().stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("The port is in use")));
    drop(holder);
    until("the broker listens", || std::net::TcpStream::connect(&address).is_ok());
    text(&address, "topic create t -p 1", "");
}
