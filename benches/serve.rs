//! `weir serve` without the crates of the other subcommands. `cargo xtask bench --instructions`
//! builds this file against the last release, and `--prove` builds it against the checkout.

use std::net::SocketAddr;

fn main() -> Result<(), String> {
    let settings = std::env::args().skip(2).map(|flag| {
        let (name, value) = flag.split_once('=').expect("a flag has the form --NAME=VALUE");
        (name.trim_start_matches('-').to_owned(), value.to_owned())
    });
    let config = config::Config::from_pairs(settings).expect("the settings are valid");
    let ready = |addresses: &[SocketAddr], _| println!("listening on {}", addresses[0]);
    broker::server::run(config, Box::new(ready))
}
