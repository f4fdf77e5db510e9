//! Lists the coordinator types, each with its internal topic and its maintenance task.

use crate::coordinators::groups::{self, GroupLog};
use crate::coordinators::share_states::{self, ShareStateLog};
use crate::coordinators::transactions::{self, TransactionLog};
use crate::shard::shard::{CoordinatorKind, Shard};
use metadata::topic_settings::{OFFSETS_TOPIC, SHARE_STATES_TOPIC, TRANSACTIONS_TOPIC};
use runtime::spawn;
use std::rc::Rc;

/// All coordinator types. A new type needs one more entry.
pub(crate) const COORDINATORS: &[CoordinatorKind] = &[
    CoordinatorKind {
        topic: OFFSETS_TOPIC,
        create: |shard, hosted| GroupLog::new(shard, hosted),
        run_maintenance: |shard| Box::pin(groups::run_maintenance(shard)),
    },
    CoordinatorKind {
        topic: TRANSACTIONS_TOPIC,
        create: |shard, hosted| TransactionLog::new(shard, hosted),
        run_maintenance: |shard| Box::pin(transactions::run_maintenance(shard)),
    },
    CoordinatorKind {
        topic: SHARE_STATES_TOPIC,
        create: |shard, hosted| ShareStateLog::new(shard, hosted),
        run_maintenance: |shard| Box::pin(share_states::run_maintenance(shard)),
    },
];

/// Spawns the periodic maintenance task of each coordinator type.
pub(crate) fn spawn_maintenance(shard: &Rc<Shard>) {
    COORDINATORS.iter().for_each(|kind| spawn((kind.run_maintenance)(Rc::clone(shard))));
    spawn(super::lost_markers::restore(Rc::clone(shard)));
    if shard.id() == 0 {
        spawn(super::rewinds::run(Rc::clone(shard)));
    }
}
