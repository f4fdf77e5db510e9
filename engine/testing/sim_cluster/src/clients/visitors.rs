//! The clients of a replicated cluster: producers of each kind, a group that commits offsets, and
//! consumers.

use crate::clients::administrator::Administrator;
use crate::clients::leaders::{GROUP_KEY, Leaders, address_of};
use crate::clients::peer::batch_of;
use crate::clients::readers::seen;
use crate::models::controller_node::Node;
use crate::shared::{Phase, Shared, name_of, tick};
use model::{BrokerId, ErrorCode, Producer, ProducerId};
use sim::history::{Operation, Outcome as Ended, Record, Send, Step};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use wire::messages::{InitProducerIdRequest, InitProducerIdResponse};

/// The topics: name, partitions, replication factor and `min.insync.replicas`.
pub(crate) const TOPICS: [(&str, i32, usize, i32); 2] = [("wide", 3, 3, 2), ("moving", 2, 2, 1)];
pub(crate) const OFFSETS_PARTITIONS: i32 = 2;

/// The kind of controller that a run uses.
#[derive(Clone)]
pub(crate) enum Controllers {
    /// A model of Apache Kafka's controller, on a separate machine.
    Model(Node),
    /// Weir's own controllers, on nodes that are both broker and controller. A separate simulated
    /// machine runs the admin client that this variant holds.
    Combined(Rc<Administrator>),
}

fn keep_send(shared: &Shared, process: u64, name: String, value: u64, offset: Option<i64>) {
    shared.count(|outcome| {
        outcome.sent += 1;
        outcome.acknowledged += u64::from(offset.is_some());
    });
    let acknowledged = offset.is_some();
    let send = Send { partition: name, value, offset, acknowledged, input: None };
    let operations = vec![Operation::Send(send)];
    shared.record_step(Step { process, operations, end: Some(tick()), ..Step::default() });
}

pub(crate) fn any_partition(shared: &Shared) -> (&'static str, i32) {
    let (topic, partitions, ..) = TOPICS[shared.below(2) as usize];
    (topic, shared.below(partitions as u64) as i32)
}

/// A producer that sends each record once, without retries.
pub(crate) async fn write(shared: Rc<Shared>, process: u64, acks: i16) {
    let mut leaders = Leaders::new(&shared);
    while shared.in_fault_phase() {
        let (topic, partition) = any_partition(&shared);
        let value = shared.next_value();
        shared.set_activity(process, format!("writes {value} to {topic}-{partition}"));
        let batch = batch_of(&shared.bytes_of(value), None);
        // A record that only the leader has may be lost, so only acks=all counts as acknowledged.
        let base = leaders.produce(topic, partition, acks, &batch).await.filter(|_| acks == -1);
        keep_send(&shared, process, name_of(topic, partition), value, base);
        shared.keep_pace(8).await;
    }
    shared.senders.set(shared.senders.get() - 1);
}

/// An idempotent producer that retries each record until it is acknowledged.
pub(crate) async fn write_in_order(shared: Rc<Shared>, process: u64) {
    let mut leaders = Leaders::new(&shared);
    let request = InitProducerIdRequest { transaction_timeout_ms: 1000, ..Default::default() };
    let producer = loop {
        let response: Option<InitProducerIdResponse> = leaders.any().request(&request, 4).await;
        match response.filter(|told| told.error_code == 0) {
            Some(told) => {
                break Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch };
            }
            None => shared.sleep_up_to(20).await,
        }
    };
    let mut sequences: BTreeMap<(&str, i32), i32> = BTreeMap::new();
    while shared.in_fault_phase() {
        let (topic, partition) = any_partition(&shared);
        let value = shared.next_value();
        let sequence = sequences.entry((topic, partition)).or_default();
        let batch = batch_of(&shared.bytes_of(value), Some((producer, *sequence, false)));
        *sequence += 1;
        let base = loop {
            shared.set_activity(process, format!("has {value} written to {topic}-{partition}"));
            match leaders.produce(topic, partition, -1, &batch).await {
                Some(base) => break base,
                None => shared.sleep_up_to(20).await,
            }
        };
        keep_send(&shared, process, name_of(topic, partition), value, Some(base));
        shared.keep_pace(8).await;
    }
    shared.senders.set(shared.senders.get() - 1);
}

/// A transactional producer (KIP-890) that writes to several partitions atomically.
pub(crate) async fn write_in_transactions(shared: Rc<Shared>, process: u64) {
    let mut leaders = Leaders::new(&shared);
    let id = format!("t-{process}");
    while shared.in_fault_phase() {
        let Some(mut producer) = leaders.init(&id).await else { continue };
        let mut is_fenced = false;
        while !is_fenced && shared.in_fault_phase() {
            let mut step =
                Step { process, transactional: true, start: Some(tick()), ..Step::default() };
            let mut sequences: BTreeMap<(&str, i32), i32> = BTreeMap::new();
            for _ in 0..=shared.below(3) {
                let place = any_partition(&shared);
                let sequence = sequences.entry(place).or_default();
                let sent = leaders.send_in(&id, producer, *sequence, place, process).await;
                *sequence += 1;
                let (send, is_there) = sent;
                step.operations.push(Operation::Send(send));
                if !is_there {
                    is_fenced = true;
                    break;
                }
            }
            let commits = !is_fenced && !shared.one_in(5);
            step.commit = commits.then(tick);
            step.outcome = Ended::Aborted;
            if !is_fenced {
                match leaders.end(&id, producer, commits, process).await {
                    Some(next) => {
                        producer = next;
                        if commits {
                            step.outcome = Ended::Committed;
                        }
                    }
                    None => {
                        is_fenced = true;
                        if commits {
                            step.outcome = Ended::Unknown;
                        }
                    }
                }
            }
            shared.count(|outcome| match step.outcome {
                Ended::Committed => outcome.committed += 1,
                Ended::Aborted => outcome.aborted += 1,
                Ended::Unknown => outcome.unknown += 1,
            });
            step.end = Some(tick());
            shared.record_step(step);
            shared.keep_pace(10).await;
        }
    }
    shared.senders.set(shared.senders.get() - 1);
}

const GROUP: &str = "looks";
const PLACE: (&str, i32) = (TOPICS[0].0, 0);

/// The commits of a group, as far as its client knows them.
#[derive(Default)]
pub(crate) struct Commits {
    /// The last acknowledged offset.
    committed: Cell<i64>,
    /// The unacknowledged offsets. A commit sent on a failed connection may arrive late, as in
    /// Apache Kafka.
    late: RefCell<BTreeSet<i64>>,
}

impl Commits {
    /// Checks the offset that the current coordinator returns after all commits have ended.
    pub(crate) async fn check(&self, shared: &Shared, leaders: &mut Leaders) {
        let committed = self.committed.get();
        if committed == 0 {
            return;
        }
        loop {
            if let Some(peer) = leaders.coordinator_of(GROUP_KEY, GROUP).await
                && let Some((ErrorCode::None, found)) =
                    peer.committed(GROUP, PLACE.0, PLACE.1).await
            {
                let may_be = found == committed || self.late.borrow().contains(&found);
                return assert!(
                    may_be,
                    "{committed} was committed last, and is {found} in the end"
                );
            }
            shared.sleep_up_to(20).await;
        }
    }
}

/// Commits increasing offsets and reads them back. The committed offset must never decrease, even
/// if the coordinator changes. As in Apache Kafka, a stale coordinator may return an older offset.
pub(crate) async fn commit_and_verify(
    shared: Rc<Shared>,
    process: u64,
    controllers: Controllers,
    commits: Rc<Commits>,
) {
    // The hash is Java's `String.hashCode`.
    let hash = GROUP.bytes().fold(0i32, |hash, b| hash.wrapping_mul(31).wrapping_add(b.into()));
    let partition = hash.checked_abs().unwrap_or(0) % OFFSETS_PARTITIONS;
    let coordinator = || match &controllers {
        Controllers::Model(node) => {
            node.controller.borrow().leader_of("__consumer_offsets", partition)
        }
        // The admin client's view of the leaders lags, so the current coordinator is unknown.
        Controllers::Combined(_) => None,
    };
    let (mut leaders, Commits { committed, late }) = (Leaders::new(&shared), &*commits);
    for next in 1.. {
        if !shared.in_fault_phase() {
            break;
        }
        shared.set_activity(process, format!("commits {next}"));
        if let Some(peer) = leaders.coordinator_of(GROUP_KEY, GROUP).await
            && peer.commit((GROUP, "", -1), PLACE, next, 8).await.is_some()
        {
            committed.set(next);
            shared.count(|outcome| outcome.commits += 1);
        } else {
            late.borrow_mut().insert(next);
        }
        let before = coordinator();
        if let Some(peer) = leaders.coordinator_of(GROUP_KEY, GROUP).await
            && let address = peer.address()
            && let Some((ErrorCode::None, found)) = peer.committed(GROUP, PLACE.0, PLACE.1).await
        {
            let has_it = |id: BrokerId| address.ip() == address_of(id.0);
            let is_current = before == coordinator() && before.is_some_and(has_it);
            let (committed, late) = (committed.get(), late.borrow());
            assert!(
                found <= next && (committed <= found || late.contains(&found) || !is_current),
                "{committed} was committed, and is {found}"
            );
        }
        shared.keep_pace(12).await;
    }
    shared.senders.set(shared.senders.get() - 1);
}

/// Consumes a topic while it grows, and finally to its end.
pub(crate) async fn read(shared: Rc<Shared>, process: u64, topic: &'static str, partitions: i32) {
    let mut leaders = Leaders::new(&shared);
    let mut positions = vec![0; partitions as usize];
    loop {
        let drains = shared.phase.get() == Phase::Reading;
        let mut is_at_end = true;
        for partition in 0..partitions {
            let position = &mut positions[partition as usize];
            shared.set_activity(process, format!("reads {topic}-{partition} from {position}"));
            let Some(got) = leaders.fetch(topic, partition, *position).await else {
                is_at_end = false;
                shared.sleep_up_to(20).await;
                continue;
            };
            *position = got.next;
            is_at_end &= !drains || got.next >= leaders.end_of(topic, partition).await;
            let records: Vec<Record> = seen(topic, &got);
            if !records.is_empty() {
                shared.count(|outcome| outcome.polled += records.len() as u64);
                let poll = Operation::Poll { records, uncommitted: true, at: Some(tick()) };
                let (operations, outcome) = (vec![poll], Ended::Committed);
                shared.record_step(Step { process, outcome, operations, ..Step::default() });
            }
        }
        if drains && is_at_end {
            break;
        }
        // The final read has a deadline, so it must not run at the pace of a slow workload.
        if drains { shared.sleep_up_to(10).await } else { shared.keep_pace(10).await }
    }
    shared.set_activity(process, format!("has read all of {topic}"));
    shared.others.set(shared.others.get() - 1);
}

pub(crate) async fn read_whole(
    shared: &Rc<Shared>,
    leaders: &mut Leaders,
    (topic, partition): (&str, i32),
    known: Option<usize>,
) -> Vec<(i64, u64)> {
    let (mut records, mut position) = (Vec::new(), 0);
    // With a known record count the end offset is not requested. Uncommitted records may follow,
    // and a leader that is alone in the ISR then reports no end offset.
    let end = match known {
        Some(_) => i64::MAX,
        None => leaders.end_of(topic, partition).await,
    };
    while position < end && known.is_none_or(|known| records.len() < known) {
        shared.set_activity(0, format!("reads all of {topic}-{partition} from {position}"));
        match leaders.fetch_as(topic, partition, position, true).await {
            Some(got) => {
                records.extend(&got.records);
                position = got.next;
            }
            None => shared.sleep_up_to(20).await,
        }
    }
    records
}
