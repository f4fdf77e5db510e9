//! The coordinators there are: which state follows from which internal topic, and who looks after it.

use crate::coordinators::groups::{self, GroupLog};
use crate::coordinators::share_states::{self, ShareStateLog};
use crate::coordinators::transactions::{self, TransactionLog};
use crate::shard::shard::{CoordinatorKind, Shard};
use metadata::topic_settings::{OFFSETS_TOPIC, SHARE_STATES_TOPIC, TRANSACTIONS_TOPIC};
use runtime::spawn;
use std::rc::Rc;

/// What follows from the records of internal topics. A new coordinator is one more row.
pub(crate) const COORDINATORS: &[CoordinatorKind] = &[
    CoordinatorKind {
        topic: OFFSETS_TOPIC,
        begin: |shard, hosted| GroupLog::new(shard, hosted),
        look_after: |shard| Box::pin(groups::look_after(shard)),
    },
    CoordinatorKind {
        topic: TRANSACTIONS_TOPIC,
        begin: |shard, hosted| TransactionLog::new(shard, hosted),
        look_after: |shard| Box::pin(transactions::look_after(shard)),
    },
    CoordinatorKind {
        topic: SHARE_STATES_TOPIC,
        begin: |shard, hosted| ShareStateLog::new(shard, hosted),
        look_after: |shard| Box::pin(share_states::look_after(shard)),
    },
];

/// Does for each what is done from time to time, for ever.
pub(crate) fn look_after(shard: &Rc<Shard>) {
    COORDINATORS.iter().for_each(|kind| spawn((kind.look_after)(Rc::clone(shard))));
}
