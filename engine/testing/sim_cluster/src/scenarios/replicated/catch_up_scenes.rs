//! Followers that catch up on slow disks and over long links, in virtual time.

use super::scenes::{WIDE, calmed};
use super::*;
use crate::clients::peer::{batch_of, one_record};
use runtime::clock;
use runtime::simulated::Speed;

const GP3: Speed = Speed {
    latency_ns: 1_000_000,
    iops: 3_000,
    bytes_per_s: 125 << 20,
    flush_ns: 0,
    burst_ns: 20_000_000,
    jitter_percent: 0,
};
const PARTITIONS: i32 = 8;
const BATCH_BYTES: usize = 100_000;

/// A cluster in which only broker 1 has topic `backlog`, with this number and size of batches in
/// each partition.
fn with_backlog((batches, bytes): (usize, usize), settings: &[(&'static str, &str)]) -> Run {
    let mut run = Run::new(0, false);
    // Smaller buffers would make some connections slower than the disk.
    run.world.set_socket_buffers(1 << 20);
    let usual = [
        ("replica.lag.time.max.ms", "30000"),
        ("weir.replica.slow.ms", "0"),
        ("log.segment.bytes", "67108864"),
        ("weir.tail.cache.bytes", "33554432"),
    ];
    run.settings = usual.iter().chain(settings).map(|(name, it)| (*name, it.to_string())).collect();
    run.scaling = Some((1, crate::load::alternating()));
    let mut run = calmed(run);
    assert!(run.model().create_on(&[1], "backlog", PARTITIONS, 1, 1));
    run.wait_until_stable(Duration::from_millis(200));
    run.run_client(async move |mut leaders| {
        let batch = batch_of(&vec![7; bytes], None);
        for index in (0..PARTITIONS).cycle().take(PARTITIONS as usize * batches) {
            leaders.produce("backlog", index, -1, &batch).await.unwrap();
        }
    });
    run
}

fn add_replicas(run: &mut Run) {
    (0..PARTITIONS)
        .for_each(|index| run.model().begin_move("backlog", index, &[1, 2].map(BrokerId)));
}

/// The seconds in which broker 2 copies the backlog and joins its ISR.
fn copy_s(run: &mut Run, meanwhile: impl AsyncFnOnce(Leaders) + 'static) -> f64 {
    let (began, shared) = (run.world.now(), Rc::clone(&run.shared));
    run.world.start(run.client, async move || meanwhile(Leaders::new(&shared)).await);
    add_replicas(run);
    run.wait("the copy", Run::is_fully_replicated);
    run.world.now().since(began) as f64 / 1e9
}

/// Produces a small record every 5 ms, and collects the latencies, until there are `count`.
async fn produce(mut leaders: Leaders, latencies: Rc<RefCell<Vec<u64>>>, count: usize) {
    while latencies.borrow().len() < count {
        let began = clock::now();
        leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap();
        latencies.borrow_mut().push(clock::now().since(began));
        timer::sleep_until(began + Duration::from_millis(5)).await;
    }
}

fn median(latencies: &RefCell<Vec<u64>>) -> u64 {
    let mut latencies = latencies.take();
    latencies.sort_unstable();
    latencies[latencies.len() / 2]
}

#[test]
fn catch_up_uses_the_spare_bandwidth_and_hardly_delays_other_topics() {
    const BATCHES: usize = 150;
    let (mut run, latencies) =
        (with_backlog((BATCHES, BATCH_BYTES), &[]), Rc::new(RefCell::default()));
    // The simulator has no read-ahead, so only the follower's disk is slow.
    run.members[1].disk.set_speed(GP3);
    let theirs = Rc::clone(&latencies);
    run.run_client(async move |leaders| produce(leaders, theirs, 100).await);
    let (alone, theirs) = (median(&latencies), Rc::clone(&latencies));
    let seconds = copy_s(&mut run, async move |leaders| produce(leaders, theirs, usize::MAX).await);
    let share =
        (PARTITIONS as usize * BATCHES * BATCH_BYTES) as f64 / seconds / GP3.bytes_per_s as f64;
    let count = latencies.borrow().len();
    let beside = median(&latencies);
    assert!(beside <= 3 * alone && share > 0.7, "{beside} ns beside {alone} ns, {share:.2} copied");
    assert!(count as f64 > seconds * 140.0, "{count} acknowledgements in {seconds} s");
}

#[test]
fn far_follower_copies_faster_with_more_fetchers() {
    let copy_s = |settings: &[(&'static str, &str)]| {
        let (mut run, delay) = (with_backlog((20, 100), settings), Duration::from_millis(20));
        let (leader, follower) = (run.members[0].machine, run.members[1].machine);
        for (from, to) in [(leader, follower), (follower, leader)] {
            run.world.set_link(from, to, Link { delay: (delay, delay), ..Link::default() });
        }
        copy_s(&mut run, async |_| ())
    };
    let small = ("replica.fetch.response.max.bytes", "1");
    let [one, four] = ["1", "4"].map(|count| copy_s(&[small, ("num.replica.fetchers", count)]));
    assert!(four < one / 2.0, "{four} s and {one} s");
}

#[test]
fn busy_partition_joins_the_isr_after_one_handover_in_each_direction() {
    let seconds = [5, 6, 7, 8].map(|interval_ms| {
        let mut run = with_backlog((10, 1000), &[("replica.fetch.max.bytes", "1")]);
        let (batch, delay) = (batch_of(&[7; 1000], None), Duration::from_millis(2));
        let (leader, follower) = (run.members[0].machine, run.members[1].machine);
        run.world.set_link(leader, follower, Link { delay: (delay, delay), ..Link::default() });
        copy_s(&mut run, async move |mut leaders| {
            loop {
                leaders.produce("backlog", 0, 1, &batch).await;
                timer::sleep(Duration::from_millis(interval_ms)).await;
            }
        })
    });
    // Each further handover would add 0.1 s.
    assert!(seconds.iter().all(|seconds| *seconds < 0.39), "{seconds:?}");
}
