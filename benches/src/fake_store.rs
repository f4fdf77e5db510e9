//! The S3 server of the benchmarks of tiered storage. It runs until its standard input closes, and
//! responds to each line of that input with one line of words.

use fake_store::{BUCKET, FakeThread, Fault, Operation};
use std::io;
use std::time::Duration;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The delay of each response
    #[arg(long)]
    latency_ms: u64,
    /// The rate of one request, or 0 for no limit
    #[arg(long, default_value_t = 0)]
    request_bytes_per_s: u64,
}

pub(crate) fn run(args: &Args) -> io::Result<()> {
    let (server, latency) = (FakeThread::start(), Duration::from_millis(args.latency_ms));
    let rate = args.request_bytes_per_s;
    server.with(move |store| store.serve_benchmark(latency));
    server.with(move |store| store.set_request_rate(rate));
    for command in io::stdin().lines() {
        println!("{}", execute(&server, &command?)?.join(" "));
    }
    Ok(())
}

fn execute(server: &FakeThread, command: &str) -> io::Result<Vec<String>> {
    let inject = |fault: fn() -> Option<Fault>| {
        server.with(move |store| store.set_faults(move |_| fault()));
        Vec::new()
    };
    Ok(match command {
        "address" => vec![server.address().to_string()],
        "flags" => server
            .settings("weir")
            .iter()
            .map(|(name, value)| format!("--{name}={value}"))
            .collect(),
        "requests" => {
            let count = |kind| server.with(move |store| store.count(kind)).to_string();
            vec![count(Operation::Put), count(Operation::Get)]
        }
        "objects" => {
            let sizes = server.with(|store| store.sizes());
            sizes.iter().map(|(key, bytes)| format!("/{BUCKET}/{key}={bytes}")).collect()
        }
        "clear" => {
            server.with(|store| store.keys().iter().for_each(|key| _ = store.remove(key)));
            Vec::new()
        }
        "ignore-crc32c" => inject(|| Some(Fault::IgnoreCrc32c)),
        "hang" => inject(|| Some(Fault::Delay(Duration::from_secs(3600)))),
        "recover" => inject(|| None),
        _ => return Err(io::Error::other(format!("unknown command {command:?}"))),
    })
}
