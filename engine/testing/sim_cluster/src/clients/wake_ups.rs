//! Checks that a long-polling fetch returns as soon as records arrive, whichever shards own the
//! connection and the partitions.

use crate::clients::peer::{Peer, one_record};
use crate::clients::readers::seen;
use crate::clients::sessions::ends_of;
use crate::shared::{PLAIN, Shared, TOPICS, name_of, tick};
use model::ErrorCode;
use runtime::clock;
use sim::history::{Operation, Outcome as Ended, Send, Step};
use std::rc::Rc;
use std::time::Duration;

const ROUNDS: u64 = 8;
/// The `max_wait_ms` of the long-polling fetch. The fetch must return much earlier, within
/// `WAKE_UP_TIMEOUT`, because a record arrives.
const WAIT_MS: i32 = 20_000;
const WAKE_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The IDs under which the operations of the long-polling consumer and of the producer are recorded
/// for the final checker.
const READER: u64 = 900;
const WRITER: u64 = 901;

/// Long-polls all partitions while a producer sends a record to one of them. Call this only when no
/// faults are active.
pub(crate) async fn check_long_polls(shared: Rc<Shared>) {
    for _ in 0..ROUNDS {
        // A new connection may land on another shard.
        let mut reader = Peer::new(&shared);
        let Some(ends) = ends_of(&mut reader, TOPICS[2]).await else {
            panic!("ListOffsets failed although no fault is active");
        };
        let from: Vec<(i32, i64)> = ends.into_iter().collect();
        let (partition, value) = (shared.below(from.len() as u64) as i32, shared.next_value());
        let began = clock::now();
        let waits = async {
            let got = reader.fetch_within(PLAIN, &from, true, 1 << 20, WAIT_MS).await;
            (got, Duration::from_nanos(clock::now().since(began)))
        };
        let ((got, waited), ()) =
            runtime::both(waits, send_one(Rc::clone(&shared), partition, value)).await;
        assert!(waited < WAKE_UP_TIMEOUT, "a reader waited {waited:?} for a record that was there");
        let got = got.expect("the broker responds without faults");
        let records: Vec<_> = got.iter().flat_map(|got| seen(PLAIN, got)).collect();
        assert!(records.iter().any(|record| record.value == value), "{records:?}");
        let poll = Operation::Poll { records, uncommitted: false, at: Some(tick()) };
        let operations = vec![poll];
        shared.record_step(Step {
            process: READER,
            outcome: Ended::Committed,
            operations,
            ..Step::default()
        });
    }
}

async fn send_one(shared: Rc<Shared>, partition: i32, value: u64) {
    shared.sleep_up_to(60).await;
    let batch = one_record(value);
    let response = Peer::new(&shared).produce(9, None, -1, (PLAIN, partition), &batch).await;
    let (error, base) = response.expect("the broker responds without faults");
    assert_eq!(error, ErrorCode::None);
    let partition = name_of(PLAIN, partition);
    let send = Send { partition, value, offset: Some(base), acknowledged: true, input: None };
    let operations = vec![Operation::Send(send)];
    shared.record_step(Step { process: WRITER, operations, end: Some(tick()), ..Step::default() });
}
