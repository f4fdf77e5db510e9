//! Checks that one metadata change costs the same beside ten times the topics, partitions, ACLs,
//! users and groups, on a standalone broker and in a cluster. It panics if a ratio exceeds its
//! limit.

use crate::cost_ratio::{BrokerThreads, PINNED, lowest, ratio};
use benches::Client;
use benches::metadata_load::{Change, MetadataLoad};
use runtime::fs::TemporaryDir;
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;

const SIZES: [usize; 2] = [300, 3000];
const ROUNDS: usize = 9;
const CHANGES_PER_ROUND: u64 = 4;
const RATIO_MAX: f64 = 1.5;
const KB_PER_CHANGE_MAX: f64 = 64.0;
/// The wait after a round of metadata changes, in which the cluster's second broker applies them,
/// so that its work is counted too.
const SETTLING: Duration = Duration::from_millis(15);

/// One or two brokers that run in this process with a given amount of metadata, and the client that
/// changes it.
struct Measured {
    load: MetadataLoad,
    threads: BrokerThreads,
    _dir: TemporaryDir,
}

fn serve(pairs: Vec<(&str, String)>) -> std::sync::mpsc::Receiver<std::net::SocketAddr> {
    let common = [
        ("weir.shards", "1"),
        PINNED,
        ("weir.journal.bytes", "25165824"),
        ("weir.tail.cache.bytes", "1048576"),
        ("offsets.topic.num.partitions", "2"),
        ("authorizer.class.name", "StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("weir.log.level", "warn"),
    ];
    let pairs = common.map(|(name, value)| (name, value.to_owned())).into_iter().chain(pairs);
    let config = config::Config::from_pairs(pairs.map(|(name, value)| (name.to_owned(), value)))
        .expect("valid settings");
    let (sender, receiver) = channel();
    let run = move || {
        let ready = |addresses: &[std::net::SocketAddr], _| _ = sender.send(addresses[0]);
        broker::server::run(config, Box::new(ready)).expect("the broker starts");
    };
    runtime::thread::spawn("broker", None, run).expect("a thread");
    receiver
}

impl Measured {
    fn start(brokers: i16, size: usize) -> Self {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-changes").expect("a directory");
        let controller =
            TcpListener::bind("127.0.0.30:0").and_then(|free| free.local_addr()).expect("a port");
        let start = |id: i16| {
            let mut pairs = vec![
                ("log.dirs", format!("{}/{id}", dir.path().display())),
                ("node.id", id.to_string()),
            ];
            let (roles, more) = match id {
                1 => ("broker,controller", format!(",CONTROLLER://{controller}")),
                _ => ("broker", String::new()),
            };
            if brokers > 1 {
                pairs.extend([
                    ("process.roles", roles.to_owned()),
                    ("controller.quorum.bootstrap.servers", controller.to_string()),
                ]);
            }
            pairs.push((
                "listeners",
                format!("127.0.0.1:0{}", if brokers > 1 { &more } else { "" }),
            ));
            serve(pairs)
        };
        let (addresses, threads) = BrokerThreads::started_by(|| {
            let starting = Vec::from_iter((1..=brokers).map(start));
            Vec::from_iter(starting.iter().map(|ready| ready.recv().expect("the broker starts")))
        });
        let client =
            Client::new(TcpStream::connect(addresses[0]).expect("the broker listens"), 4 << 20);
        let mut load = MetadataLoad::new(client, brokers);
        load.grow_to(size, true).expect("the brokers take the metadata");
        Self { load, threads, _dir: dir }
    }

    /// The CPU time in nanoseconds, the allocations and the written bytes so far.
    fn totals(&self) -> [u64; 3] {
        [
            self.threads.cpu_ns(),
            runtime::allocations::count(),
            runtime::process_io_counters().written_bytes,
        ]
    }

    fn round(&mut self, change: Change, costs: &mut [Vec<u64>; 3]) {
        let before = self.totals();
        for _ in 0..CHANGES_PER_ROUND {
            self.load.change(change).expect("the change succeeds");
        }
        std::thread::sleep(SETTLING);
        costs
            .iter_mut()
            .zip(self.totals())
            .zip(before)
            .for_each(|((all, after), before)| all.push(after - before));
    }
}

pub(crate) fn check() {
    for (brokers, name) in [(1, "standalone"), (2, "two brokers")] {
        let mut both = SIZES.map(|size| Measured::start(brokers, size));
        let changes =
            [Change::Setting, Change::Topic, Change::Acl, Change::User, Change::Partition];
        for change in
            changes.into_iter().filter(|change| brokers > 1 || *change != Change::Partition)
        {
            let mut costs: [[Vec<u64>; 3]; 2] = Default::default();
            for _ in 0..ROUNDS {
                both.iter_mut().zip(&mut costs).for_each(|(one, costs)| one.round(change, costs));
            }
            let [small, large] = &costs;
            let best = |rounds: &[u64]| lowest(rounds) / CHANGES_PER_ROUND as f64;
            println!(
                "{name}, one {change:?} change: {:.2} and {:.2} ms of CPU",
                best(&small[0]) / 1e6,
                best(&large[0]) / 1e6
            );
            for (what, value, limit) in [
                ("CPU time at ten times the size", ratio(&large[0], &small[0]), RATIO_MAX),
                ("allocations at ten times the size", ratio(&large[1], &small[1]), RATIO_MAX),
                ("KB written", best(&large[2]) / 1024.0, KB_PER_CHANGE_MAX),
            ] {
                println!("{name}, one {change:?} change: {what} {value:.2}");
                assert!(
                    value <= limit,
                    "{name}, one {change:?} change: {what} is {value:.2}, but the limit is {limit}"
                );
            }
        }
    }
}
