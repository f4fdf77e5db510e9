//! Benchmarks a request and its response between two shards, where the receiving shard is asleep.

use criterion::Criterion;
use runtime::{Io, Runtime, mailbox, thread};

pub(crate) fn hop(c: &mut Criterion) {
    let mut seats = mailbox::mesh::<u64>(2);
    let (second, first) = (seats.pop().expect("two"), seats.pop().expect("two"));
    let cpus = thread::cpus();
    let other = cpus[1 % cpus.len()];
    let echo = thread::spawn("echo", Some(other), move || {
        let runtime = Runtime::new(Io::Host).expect("a runtime");
        let served = runtime.block_on(async {
            let mailbox = second.attach();
            loop {
                let message = mailbox.receive().await;
                mailbox.send(0, message);
                if message == u64::MAX {
                    // Let the event loop run once more, so that the response is delivered.
                    runtime::timer::sleep(std::time::Duration::from_millis(5)).await;
                    return;
                }
            }
        });
        served.expect("only a simulated runtime stops early");
    });
    let runtime = Runtime::new(Io::Host).expect("a runtime");
    let mailbox =
        runtime.block_on(async { first.attach() }).expect("only a simulated runtime stops early");
    let send = |message| {
        let result = runtime.block_on(async {
            mailbox.send(1, message);
            mailbox.receive().await
        });
        assert_eq!(result.expect("only a simulated runtime stops early"), message);
    };
    c.benchmark_group("mailbox")
        .bench_function("round trip between two shards", |b| b.iter(|| send(7)));
    send(u64::MAX);
    echo.expect("a thread").join().expect("no panic");
}
