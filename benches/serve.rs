//! `weir serve` without the crates of the other subcommands. `cargo xtask bench --instructions`
//! builds this file against the last release, and `--prove` builds it against the checkout.

use std::net::SocketAddr;

fn main() -> Result<(), String> {
    let mut args = std::env::args().skip(2);
    let settings = std::iter::from_fn(|| {
        let flag = args.next()?.trim_start_matches('-').to_owned();
        let joined = flag.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        joined.or_else(|| Some((flag, args.next()?)))
    });
    let config = config::Config::from_pairs(settings).expect("the settings are valid");
    let ready = |addresses: &[SocketAddr], _| println!("listening on {}", addresses[0]);
    let result = broker::server::run(config, Box::new(ready));
    config::logging::flush();
    result
}
