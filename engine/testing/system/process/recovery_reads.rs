//! Counts the bytes that a broker reads at its start, and checks the producer state that it then
//! has.

use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, Client, backlog, batch, serve, temporary};
use model::{BatchBuilder, Compression, Producer};
use std::path::Path;
use testkit::{Broker, Command, eventually};

const MIB: u64 = 1024 * 1024;
const PARTITIONS: i32 = 24;
/// It also limits the bytes that a start replays for the producer state.
const JOURNAL_BYTES: u64 = 24 * MIB;
const VALUE_BYTES: usize = 100_000;
const ROUNDS: i32 = 55;

fn start(data: &Path) -> Broker {
    let journal_bytes = JOURNAL_BYTES.to_string();
    let shards = ["--weir.shards", "2", "--weir.shards.active.min", "2"];
    let broker = serve(data, &["--weir.journal.bytes", &journal_bytes]).args(shards).start();
    eventually("the broker is ready", || {
        broker.get("/readyz").is_ok_and(|it| it.contains(" 200 "))
    });
    broker
}

fn bytes_read(broker: &Broker) -> u64 {
    let page = broker.metrics();
    let value = page.lines().find_map(|line| line.strip_prefix("weir_io_read_bytes_total "));
    value.unwrap().parse().unwrap()
}

/// Produces one batch to every partition, and returns its offset, which is the same in all.
fn produce(client: &mut Client, records: &[u8]) -> i64 {
    let batches = Vec::from_iter((0..PARTITIONS).map(|index| (index, records)));
    let frame = client.produce_frame("t", -1, &batches);
    client.send(&frame);
    let results = client.read_produce_response().unwrap();
    assert!(results.iter().all(|it| (it.1, it.2) == (0, results[0].2)), "{results:?}");
    results[0].2
}

fn idempotent(producer: Producer, sequence: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(runtime::clock::unix_ms());
    builder.set_producer(producer, sequence, false);
    builder.push(runtime::clock::unix_ms(), None, Some(&vec![7; VALUE_BYTES]), &[]);
    builder.finish(Compression::None).to_vec()
}

#[test]
fn start_after_a_crash_reads_a_bounded_part_of_the_logs_and_still_deduplicates() {
    let dir = temporary();
    let mut broker = start(dir.path());
    let mut client = broker.client();
    // The replay may have to cross into a later segment.
    backlog::create(&mut client, "t", PARTITIONS, "segment.bytes=5000000");
    let [early, late] = [(); 2].map(|()| client.init(None).unwrap());
    assert_eq!(produce(&mut client, &idempotent(early, 0)), 0);
    (0..ROUNDS).for_each(|sequence| _ = produce(&mut client, &idempotent(late, sequence)));
    eventually("a recent checkpoint", || {
        let checkpoint = dir.path().join("producer-checkpoint");
        let mut inspect = Command::new(env!("CARGO_BIN_EXE_weir"));
        let text = inspect.args(["inspect", "--details"]).arg(checkpoint).output().unwrap().stdout;
        let text = String::from_utf8(text).unwrap();
        let offsets =
            text.lines().filter_map(|it| it.split_once("at offset ")?.1.parse::<i32>().ok());
        offsets.sum::<i32>()
            >= ROUNDS * PARTITIONS - (JOURNAL_BYTES * 5 / 4) as i32 / VALUE_BYTES as i32
    });
    produce(&mut client, &idempotent(late, ROUNDS));
    for has_checkpoint in [true, false] {
        broker.kill();
        if !has_checkpoint {
            std::fs::write(dir.path().join("producer-checkpoint"), "corrupt").unwrap();
        }
        broker = start(dir.path());
        let read = bytes_read(&broker);
        assert_eq!(read < 4 * JOURNAL_BYTES, has_checkpoint, "{read} bytes");
        let mut client = broker.client();
        assert_eq!(produce(&mut client, &idempotent(early, 0)), 0);
        assert_eq!(produce(&mut client, &idempotent(late, ROUNDS)), i64::from(ROUNDS) + 1);
    }
}

#[test]
fn start_after_a_clean_shutdown_reads_neither_the_logs_nor_the_journals() {
    let dir = temporary();
    let mut broker = start(dir.path());
    backlog::create(&mut broker.client(), "t", PARTITIONS, "");
    for start_number in 0..3 {
        let mut client = broker.client();
        // The second start stays idle.
        let rounds = if start_number == 1 { 0 } else { 10 };
        (0..rounds).for_each(|_| _ = produce(&mut client, &batch(1, 30_000)));
        broker.stop();
        broker = start(dir.path());
        let read = bytes_read(&broker);
        assert!(read <= PARTITIONS as u64 * 64 * 1024, "start {start_number}: {read} bytes");
    }
    assert_eq!(produce(&mut broker.client(), &batch(1, 10)), 20);
}

#[test]
fn missing_checkpoint_is_written_again_before_the_next_crash() {
    let dir = temporary();
    let (mut broker, checkpoint) = (start(dir.path()), dir.path().join("producer-checkpoint"));
    let mut client = broker.client();
    backlog::create(&mut client, "t", PARTITIONS, "");
    let producer = client.init(None).unwrap();
    (0..20).for_each(|sequence| _ = produce(&mut client, &idempotent(producer, sequence)));
    // The first crash shows what a start reads anyway, such as the journals.
    let [usual, read] = [(20, false), (21, true)].map(|(sequence, is_lost)| {
        broker.stop();
        if is_lost {
            std::fs::remove_file(&checkpoint).unwrap();
        }
        broker = start(dir.path());
        eventually("a checkpoint", || checkpoint.exists());
        produce(&mut broker.client(), &idempotent(producer, sequence));
        broker.kill();
        broker = start(dir.path());
        bytes_read(&broker)
    });
    assert!(read < usual + JOURNAL_BYTES, "{read} bytes, and usually {usual}");
}
