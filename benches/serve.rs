//! The broker of the benchmarks: `weir serve` from the interfaces that the last release has too.

use std::net::SocketAddr;

pub(crate) fn main() -> Result<(), String> {
    let mut args = std::env::args().skip(2);
    let settings = std::iter::from_fn(|| {
        let flag = args.next()?.trim_start_matches('-').to_owned();
        let joined = flag.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        joined.or_else(|| Some((flag, args.next()?)))
    });
    let config = config::Config::from_pairs(settings).expect("the settings are valid");
    let ready = |addresses: &[SocketAddr], metrics: Option<SocketAddr>| {
        println!("listening on {}", addresses[0]);
        metrics.inspect(|address| println!("metrics at http://{address}/metrics"));
    };
    let result = broker::server::run(config, Box::new(ready));
    config::logging::flush();
    result
}
