//! Path: hot. Delivers the results and events of a shard's partitions to requests and tasks.

use crate::fetch::pending_requests::Token;
use crate::observe::stages::StageTimes;
use crate::partitions::hosted_partition::{Host, IdleSession};
use crate::partitions::isr_proposal::IsrProposal;
use crate::shard::shard::Message;
use crate::shard::shard::Shard;
use model::{ErrorCode, TopicPartition};
use runtime::clock::{self};
use std::rc::Rc;
use wire::produce::ProduceResult;

impl Host for Shard {
    fn complete_produce(&self, token: Token, index: u32, result: ProduceResult) {
        if usize::from(token.shard) == self.id() {
            self.requests.on_produced(token, index, result);
        } else {
            self.produce_results.push(&self.node.spare_results, (token, index, result));
        }
    }

    fn on_appended(&self, bytes: usize) {
        self.request_counts().on_appended(bytes);
    }

    fn wake_fetch(&self, token: Token) {
        let at = clock::now();
        if usize::from(token.shard) == self.id() {
            self.requests.on_moved(token, at, false);
        } else if !self.fetches.parked.on_moved(token, at) {
            self.mailbox.send(usize::from(token.shard), Message::Moved { token, at });
        }
    }

    fn notify_session(&self, to: IdleSession, id: TopicPartition) {
        if usize::from(to.shard) != self.id() {
            return self.mailbox.send(usize::from(to.shard), Message::SessionUpdate { to, id });
        }
        let waiting = match to.broker {
            Some(_) => self.fetches.replica_sessions.on_partition_update(to.session_id, id),
            None => self.fetches.sessions.on_partition_update(to.session_id, id, || self.image()),
        };
        waiting.into_iter().for_each(|token| self.wake_fetch(token));
    }

    fn stages(&self) -> &StageTimes {
        self.stages()
    }

    fn on_records_lost(self: Rc<Self>, id: TopicPartition) {
        if self.replica(id).is_some_and(|hosted| hosted.log.is_offline()) {
            self.membership.needs_directory_scan.set(true);
            self.membership.changed.notify();
        }
        let state = self.coordinators.borrow().get(&id).cloned();
        if let Some(state) = state {
            state.reload(&self);
        }
    }

    fn on_disk_full(&self) {
        self.membership.needs_directory_scan.set(true);
        self.membership.changed.notify();
    }

    fn announce_unsynced(&self, id: TopicPartition) -> bool {
        self.announce_unsynced(id.topic_id)
    }

    fn on_proposal(&self, proposed: IsrProposal) {
        self.membership.proposed.borrow_mut().push(proposed);
        self.membership.changed.notify();
    }

    fn watch_followers(&self, id: TopicPartition) {
        self.membership.watched.borrow_mut().insert(id);
    }

    fn lag_ms_max(&self) -> u64 {
        self.node.lag_ms_max()
    }

    fn check_leads(&self, id: TopicPartition) -> Result<Option<partition::Replication>, ErrorCode> {
        let image = self.image.borrow();
        let topic = image.by_id.get(&id.topic_id);
        let replication =
            topic.and_then(|topic| Some(topic.replication(topic.placed(id.partition.0)?)));
        replication.map(|one| one.check_leads(|| self.node.is_session_expired())).transpose()
    }

    fn has_follower_fetching(&self) -> bool {
        self.node.config.member.as_ref().is_some_and(|member| member.selects_replica_by_rack)
    }
}
