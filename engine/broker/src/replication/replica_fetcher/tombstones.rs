//! Notices that a replica or a shadow of a compacted topic may have missed a tombstone.

use super::ReplicaFetcher;
use crate::replication::rebuild::Rebuild;
use crate::replication::session::FetchTarget;
use crate::shard::cleaning::GRACE_MS;
use model::{BrokerId, Offset};
use partition::{FetchMode, has_gap};
use runtime::clock;
use std::rc::Rc;
use wire::fetch::Fetched;

impl ReplicaFetcher {
    /// The `delete.retention.ms` of a partition that its replicas compact by themselves.
    fn tombstone_retention_ms(&self, one: &FetchTarget) -> Option<i64> {
        let rules = self.shard.image().by_id.get(&one.id.topic_id)?.compaction?;
        (!self.shard.is_tiered(one.id)).then_some(rules.delete_retention_ms)
    }

    /// Whether the fetched records may be appended. If the source may have removed a tombstone that
    /// belongs before them, it starts to rebuild the replica instead.
    pub(super) async fn may_continue(&mut self, one: &FetchTarget, part: &Fetched<'_>) -> bool {
        let (log, high_watermark) = (&one.hosted.log, Offset(part.high_watermark));
        let (start, end) = (log.log_start(), log.log_end());
        if start == end || end >= high_watermark {
            return true;
        }
        let Some(retention_ms) = self.tombstone_retention_ms(one) else { return true };
        if !has_gap(part.records, end, high_watermark) {
            return true;
        }
        let since_ms = match one.hosted.currency.get().since_ms(BrokerId(self.id.broker)) {
            Some(ms) => ms,
            // The records' timestamps may be the producers' choice, and the file's may be recent
            // because the replica was catching up. A compacted segment has no time of its own, but
            // the roll has created the next one.
            None => {
                let written = [end.plus(-1), end].map(|offset| log.last_write_at(offset));
                let written_ms = written.into_iter().find(|ms| *ms > 0).unwrap_or(i64::MAX);
                log.max_timestamp().await.unwrap_or(-1).min(written_ms)
            }
        };
        let age_ms = clock::unix_ms().saturating_sub(since_ms);
        let peers = self.shard.node.peer_defaults.get();
        let has_grace = self.mode == FetchMode::Replica && !peers.has_kafka;
        if age_ms < retention_ms.saturating_add(if has_grace { GRACE_MS } else { 0 })
            && (age_ms < retention_ms || peers.is_complete)
        {
            // The log may have changed while its timestamps were read.
            return log.log_end() == end;
        }
        if (peers.is_complete || !has_grace) && !one.hosted.is_rebuilding.replace(true) {
            let rebuild = Rebuild {
                shard: Rc::clone(&self.shard),
                view: Rc::clone(&self.view),
                hosted: Rc::clone(&one.hosted),
                topic: one.topic.clone(),
                source: (self.id, one.leader_epoch),
                settings: self.settings.clone(),
                mode: self.mode,
                high_watermark,
            };
            runtime::spawn(rebuild.run());
        }
        false
    }

    /// Notes how current the replica is after a response, before which its log ended at `before`.
    pub(super) fn note_currency(&self, one: &FetchTarget, before: Offset, part: &Fetched<'_>) {
        let (mut currency, appended) =
            (one.hosted.currency.get(), before..one.hosted.log.log_end());
        currency.on_response(
            BrokerId(self.id.broker),
            appended,
            Offset(part.high_watermark),
            clock::unix_ms(),
        );
        one.hosted.currency.set(currency);
    }
}
