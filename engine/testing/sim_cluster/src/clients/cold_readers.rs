//! Simulated consumers that keep seeking back to older offsets of tiered topics.

use crate::clients::leaders::Leaders;
use crate::clients::readers::seen;
use crate::clients::visitors::any_partition;
use crate::shared::{Shared, name_of, tick};
use sim::history::{Operation, Outcome as Ended, Step};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Repeatedly seeks to a random earlier offset and fetches a few times, until the faults stop. The
/// task counts in `Shared::senders`, so the simulation waits for it. The `Leaders` client panics at
/// OFFSET_OUT_OF_RANGE, because these topics keep every record.
pub(crate) async fn read_history(shared: Rc<Shared>, process: u64, committed: bool) {
    let mut leaders = Leaders::new(&shared);
    let mut reached = BTreeMap::new();
    while shared.in_fault_phase() {
        let (topic, partition) = any_partition(&shared);
        let reached: &mut i64 = reached.entry((topic, partition)).or_default();
        let mut position = shared.below(*reached as u64 + 1) as i64;
        let claimed = committed.then_some(position);
        let mut operations = vec![Operation::Assign(vec![(name_of(topic, partition), claimed)])];
        for _ in 0..=shared.below(4) {
            shared
                .set_activity(process, format!("reads {topic}-{partition} again from {position}"));
            let Some(got) = leaders.fetch_as(topic, partition, position, committed).await else {
                break;
            };
            position = got.next;
            let records = seen(topic, &got);
            shared.count(|outcome| outcome.polled_again += records.len() as u64);
            operations.push(Operation::Poll { records, uncommitted: !committed, at: Some(tick()) });
        }
        *reached = position.max(*reached);
        shared.record_step(Step {
            process,
            outcome: Ended::Committed,
            operations,
            ..Step::default()
        });
        shared.sleep_up_to(60).await;
    }
    shared.senders.set(shared.senders.get() - 1);
}
