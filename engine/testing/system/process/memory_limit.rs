//! The broker with default settings in a cgroup whose memory limit the kernel enforces.

use crate::common::{BrokerExt, batch, refusal, serve, temporary, visit_all};
use model::ErrorCode;
use std::path::{Path, PathBuf};
use testkit::{Broker, try_eventually, unavailable};
use wire::fetch::FetchPosition;

const PARTITIONS: i32 = 12;

/// A cgroup below this process's own, removed when dropped.
struct Cgroup(PathBuf);

impl Cgroup {
    /// Creates a cgroup with a memory limit of `mib` MiB. The test ends as [`unavailable`] if this
    /// user cannot create one.
    fn with_limit(mib: u64) -> Self {
        let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let create = |line: &str| {
            let (tree, file) = match line.split(':').nth(1)? {
                "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
                "" => ("/sys/fs/cgroup", "memory.max"),
                _ => return None,
            };
            let parent = format!("{tree}{}", line.splitn(3, ':').nth(2)?);
            let dir = Path::new(&parent).join(format!("weir-test-{:x}", runtime::random::seed()));
            std::fs::create_dir(&dir).ok()?;
            let group = Self(dir);
            let limit = group.0.join(file);
            (limit.exists() && std::fs::write(limit, (mib << 20).to_string()).is_ok())
                .then_some(group)
        };
        own.lines()
            .find_map(create)
            .unwrap_or_else(|| unavailable("no cgroup with a memory limit can be created here"))
    }

    fn serve(&self, data: &Path, args: &[&str]) -> Broker {
        let enter = format!("echo $$ > {}/cgroup.procs && exec \"$0\" \"$@\"", self.0.display());
        serve(data, args).launcher(&["sh", "-c", &enter])
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = try_eventually("the cgroup is empty", || std::fs::remove_dir(&self.0));
    }
}

/// Each of `producers` connections sends `batches` batches, four at a time, with acks=all.
fn produce(broker: &Broker, producers: i32, batches: usize, batch: &[u8]) {
    let send = |number: i32| {
        let mut client = broker.client();
        let frame = client.produce_frame("t", -1, &[(number % PARTITIONS, batch)]);
        for _ in 0..batches / 4 {
            std::thread::scope(|scope| {
                let mut stream = client.stream.try_clone().unwrap();
                let frames = frame.repeat(4);
                scope.spawn(move || std::io::Write::write_all(&mut stream, &frames).unwrap());
                (0..4).for_each(|_| {
                    assert_eq!(client.read_produce_response().expect("a response")[0].1, 0)
                });
            });
        }
    };
    std::thread::scope(|scope| (0..producers).for_each(|n| drop(scope.spawn(move || send(n)))));
}

/// Each of `readers` connections reads a whole partition. Returns the number of batches read.
fn consume(broker: &Broker, readers: i32) -> usize {
    let read = |number: i32| {
        let (request, mut count) = (FetchPosition { partition: number % PARTITIONS, offset: 0 }, 0);
        assert_eq!(
            visit_all(&mut broker.client(), "t", request, |_, _| count += 1),
            ErrorCode::None
        );
        count
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..readers).map(|n| scope.spawn(move || read(n))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    })
}

#[test]
#[ignore = "needs a memory cgroup: cargo xtask check"]
fn broker_limited_to_128_mib_serves_many_clients_and_recovers_after_a_kill() {
    let group = Cgroup::with_limit(128);
    for io in ["auto", "epoll"] {
        let data = temporary();
        let start = || group.serve(data.path(), &["--weir.io", io]).start();
        let broker = start();
        broker.client().create("t", PARTITIONS);
        // Produces about 350 MB in 900 kB batches, then 100 MB in small ones while consumers read.
        produce(&broker, 96, 4, &batch(9, 100_000));
        std::thread::scope(|scope| {
            scope.spawn(|| produce(&broker, 96, 64, &batch(16, 1_000)));
            assert!(consume(&broker, 48) >= 4 * 96 * 4);
        });
        drop(broker);
        let mut broker = start();
        assert_eq!(consume(&broker, PARTITIONS), 96 * (4 + 64), "{io}");
        assert!(broker.stop().contains("128 MiB of memory"));
    }
}

#[test]
#[ignore = "needs a memory cgroup: cargo xtask check"]
fn broker_recovers_all_records_from_journals_larger_than_its_memory_limit() {
    let group = Cgroup::with_limit(128);
    let data = temporary();
    let large = ["--weir.shards", "2", "--weir.journal.bytes", "100663296"];
    let broker = serve(data.path(), &large).start();
    broker.client().create("t", PARTITIONS);
    produce(&broker, PARTITIONS, 400, &batch(8, 1_000));
    drop(broker);
    let broker = group.serve(data.path(), &[]).start();
    assert_eq!(consume(&broker, PARTITIONS), 400 * PARTITIONS as usize);
}

#[test]
#[ignore = "needs a memory cgroup: cargo xtask check"]
fn startup_fails_with_advice_when_the_cgroup_memory_limit_is_too_low() {
    let group = Cgroup::with_limit(24);
    let top = temporary();
    let data = top.path().join("data");
    let line = refusal(group.serve(&data, &[]), &data);
    assert!(line.contains("24 MiB is too low") && line.contains("--memory"), "{line}");
}
