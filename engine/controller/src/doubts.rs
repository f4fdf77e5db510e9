//! What each replica of a restarted broker may have lost, according to its registration.

use model::TopicId;
use std::collections::BTreeMap;
use wire::messages::BrokerRegistrationRequest;
use wire::metadata_records::PartitionRecord;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    Nothing,
    LastWrite,
    Anything,
}

const ALL: (TopicId, i32) = (TopicId::ZERO, -1);

/// The possible losses by topic and partition, of which either can be that of `ALL`.
pub(crate) struct Doubts(BTreeMap<(TopicId, i32), Loss>);

impl Doubts {
    /// Reads a registration. Its claims count only if they are about the broker's `last_epoch`.
    pub(crate) fn of(request: &BrokerRegistrationRequest, last_epoch: i64) -> Self {
        let of_all = match last_epoch {
            it if [request.previous_broker_epoch, request.doubts_broker_epoch].contains(&it) => {
                Loss::Nothing
            }
            it if it == request.unsure_broker_epoch => Loss::LastWrite,
            _ => Loss::Anything,
        };
        let mut losses = BTreeMap::from([(ALL, of_all)]);
        for doubt in &request.doubts {
            let loss = if doubt.is_lost { Loss::Anything } else { Loss::LastWrite };
            let known = losses.entry((doubt.topic_id, doubt.partition_index)).or_insert(loss);
            *known = loss.max(*known);
        }
        Self(losses)
    }

    pub(crate) fn loss_of(&self, partition: &PartitionRecord) -> Loss {
        let keys = [ALL, (partition.topic_id, ALL.1), (partition.topic_id, partition.partition_id)];
        keys.iter().filter_map(|key| self.0.get(key).copied()).fold(Loss::Nothing, Loss::max)
    }
}
