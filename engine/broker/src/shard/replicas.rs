//! Opens, serves, truncates and removes the replicas of a shard, and applies their roles.

use crate::observe::partition_log::{log_recovery, partition_name, with_remedy};
use crate::partitions::doubts::DoubtLevel;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::producer_state::ProducerState;
use crate::partitions::remote_log::{Recorded, Tier};
use crate::partitions::replicated::RoleChange;
use crate::shard::lists::overlap;
use crate::shard::shard::Shard;
use config::logging::{error, info, warning};
use metadata::image::{MetadataImage, TopicImage};
use model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use partition::{Currency, Leader};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::data_dirs::Recovery;
use storage::directory::log_manager::{Opened, Refusal};
use storage::directory::losses::Loss;
use storage::directory::producer_checkpoint::{self, Entries, Entry};
use storage::directory::replacement::StagedLog;
use storage::{Log, StorageError};

/// The number of partitions that are recovered or closed concurrently.
const CONCURRENT_PARTITIONS: usize = 32;

/// The interval at which logs are opened again after a lack of disk space or file descriptors.
const REOPEN_INTERVAL: Duration = Duration::from_secs(5);

impl Shard {
    /// Opens this shard's partitions from the catalog at startup. A partition that cannot be opened
    /// stays offline, and its error is logged.
    pub(crate) async fn open_all(self: &Rc<Self>, image: Arc<MetadataImage>, found: &Recovery) {
        let own =
            |topic: &Arc<TopicImage>| self.own(topic).map(|id| (id, topic.log)).collect::<Vec<_>>();
        let wanted = image.by_id.values().flat_map(own).collect();
        self.membership.load_checkpoints(&found.committed);
        let opened = self.logs.open(wanted, found).await;
        self.apply_dynamic_settings(&image);
        *self.image.borrow_mut() = image;
        self.log_open_failures();
        self.logs.examine_refused().await;
        let mut checkpoints = Vec::new();
        for home in self.log_dirs().iter().filter(|_| !opened.is_empty()) {
            checkpoints.push(producer_checkpoint::load(home.path()).await);
        }
        let with_entry = |opened: Opened| {
            let entry = checkpoints[self.logs.dir_index_of(&opened.log)].remove(&opened.id);
            (opened, entry)
        };
        self.serve_recovered(opened.into_iter().map(with_entry).collect()).await;
    }

    /// The replicas that are offline, and those in which a read has met corruption that is still
    /// there, with its offsets.
    pub(crate) async fn faults(&self) -> Vec<(TopicPartition, Option<Range<Offset>>)> {
        let mut faults = Vec::from_iter(self.logs.refusals().iter().map(|one| (one.id, None)));
        self.visit_hosted(|hosted| {
            faults.extend(hosted.log.is_offline().then_some((hosted.id, None)))
        });
        for id in self.log_dirs().iter().flat_map(|home| home.corrupt_partitions()) {
            let Some(hosted) = self.replica(id).filter(|one| !one.log.is_offline()) else {
                continue;
            };
            match hosted.log.corrupt_offsets().await {
                Ok(None) => {}
                found => faults.push((id, found.ok().flatten())),
            }
        }
        faults
    }

    fn log_open_failures(&self) {
        let image = self.image();
        for Refusal { id, error } in self.logs.refusals() {
            let (name, error) = (partition_name(&image, id), with_remedy(&error));
            error!(
                "Failed to open the log; the partition is offline.",
                partition = name,
                error = error
            );
        }
    }

    /// Recovers the tiering and producer state of logs that were opened after the start, and starts
    /// to serve them.
    pub(super) async fn serve_opened(self: &Rc<Self>, opened: Vec<Opened>) {
        self.serve_recovered(opened.into_iter().map(|opened| (opened, None)).collect()).await;
    }

    /// Like `serve_opened`, with each log's entry in the producer checkpoint.
    async fn serve_recovered(self: &Rc<Self>, opened: Vec<(Opened, Option<Entry>)>) {
        let serve = async |(Opened { id, log, recovered }, entry)| {
            let name = partition_name(&self.image(), id);
            log_recovery(&name, log.log_end(), &recovered);
            self.note_recovered(&log, &recovered).await;
            let recovery = Box::pin(Tier::recover(&log, &name, self.is_tiered(id)));
            let start = recovery.await.unwrap_or_else(|error| {
                error!(
                    "Failed to recover a tiered log; the partition is offline.",
                    partition = name,
                    error = error
                );
                log.set_offline();
                Recorded::default()
            });
            let limit = self.node.config.producer_ids_max;
            let producers = ProducerState::recover(&log, &name, limit, entry).await;
            let lag_bytes = producers.checkpointed().lag_bytes();
            self.request_counts().on_appended(lag_bytes as usize);
            // The topic may have been deleted during the recovery.
            let image = self.image();
            // The replica may also have been reassigned.
            match image.by_id.get(&id.topic_id).filter(|topic| self.has(topic, id)) {
                Some(topic) => self.serve(id, topic, log, producers, start),
                None => {
                    if let Err(error) = self.logs.remove(&log).await {
                        warning!("Cannot remove the log.", partition = name, error = error);
                    }
                    let _ = self.logs.sync_removed().await;
                }
            }
        };
        overlap(opened, CONCURRENT_PARTITIONS, serve).await;
    }

    /// Creates the `HostedPartition` for a recovered log, and gives it its initial role.
    pub(super) fn serve(
        self: &Rc<Self>,
        id: TopicPartition,
        topic: &TopicImage,
        log: Rc<Log>,
        producers: ProducerState,
        recorded: Recorded,
    ) {
        let role = if recorded.was_repaired() { Role::Follower } else { self.node.first_role() };
        let start = recorded.start.unwrap_or(log.log_start());
        if start < log.log_start() && !recorded.is_start_missing {
            self.node.remote.identity.on_evicted_log();
        }
        // The epoch is never below one in the log, even if the superblock was restored from a
        // backup. A leader starts above the log's latest epoch, whereas a follower or a shadow may
        // continue in it.
        let step = i32::from(role == Role::Leader);
        let after = |epoch: LeaderEpoch| LeaderEpoch(epoch.0.saturating_add(step));
        let Some(placed) = topic.placed(id.partition.0) else {
            unreachable!("a partition is served as part of its topic")
        };
        let epoch = log
            .latest_epoch()
            .map_or(placed.leader_epoch, |latest| placed.leader_epoch.max(after(latest)));
        let leader = match role {
            // The high watermark starts at the checkpoint. The leader, or this replica's followers
            // if it is elected, advance it later.
            Role::Follower => {
                let noted = self.membership.committed.borrow().get(&id).map(|(_, noted)| *noted);
                let committed = noted.unwrap_or_default().max(log.log_start());
                Leader::replicated(epoch, start, log.log_end(), committed)
            }
            Role::Leader | Role::Shadow => Leader::new(epoch, start, log.log_end()),
        };
        producers.borrow_mut().set_limit(self.node.config.producer_ids_max);
        // The settings may have changed while the log was being opened.
        log.set_settings(topic.log);
        let name = format!("{}-{}", topic.name, id.partition).into();
        let tier = Tier::new(self.node.tiers(), recorded);
        let hosted = HostedPartition::new(name, leader, log, producers, tier, topic.flushing, role);
        let hosted = Rc::new(hosted);
        self.change_hosted(id).insert(id, Rc::clone(&hosted));
        match role {
            Role::Leader => {
                self.on_leading(&hosted, DoubtLevel::Possible);
                self.create_coordinator(&hosted, topic);
            }
            Role::Follower => self.take_role(&hosted),
            Role::Shadow => {}
        }
    }

    /// Creates the coordinator state, if the partition belongs to an internal topic.
    fn create_coordinator(&self, hosted: &Rc<HostedPartition>, topic: &TopicImage) {
        if let Some(kind) = self.coordinator_kinds.iter().find(|kind| topic.name == kind.topic) {
            let state = (kind.create)(self, Rc::clone(hosted));
            self.coordinators.borrow_mut().insert(hosted.id, state);
        }
    }

    pub(crate) fn take_role(self: &Rc<Self>, hosted: &Rc<HostedPartition>) {
        let image = self.image();
        let topic = image.by_id.get(&hosted.id.topic_id).filter(|_| !image.brokers.is_empty());
        let Some(topic) = topic else { return };
        let Some(placed) = topic.placed(hosted.id.partition.0) else { return };
        let change = hosted.apply_metadata(self, self.node.id(), topic, placed, &image);
        if change != RoleChange::None {
            self.hosted_changes.note(hosted.id);
        }
        match placed.leader == self.node.id() && hosted.role() != Role::Leader {
            true => self.membership.not_leading.borrow_mut().insert(hosted.id),
            false => self.membership.not_leading.borrow_mut().remove(&hosted.id),
        };
        match change {
            RoleChange::None => {}
            RoleChange::BecameLeader => {
                if image.has_peers() {
                    // Clients may have learned of this leadership first, so a producer's earlier
                    // batch may just have been rejected here.
                    hosted.rejections.note(None, ErrorCode::NotLeaderOrFollower);
                }
                if placed.is_recovering {
                    self.node.losses.suspect(hosted.id, Loss::Any);
                }
                let is_alone = placed.in_sync.len() == 1;
                let level = if is_alone { DoubtLevel::Possible } else { DoubtLevel::Inherited };
                self.on_leading(hosted, level);
                self.create_coordinator(hosted, topic);
                // The coordinator loads at once, because the previous leader may have left work
                // unfinished.
                let state = self.coordinators.borrow().get(&hosted.id).cloned();
                state.into_iter().for_each(|state| state.reload(self));
            }
            RoleChange::Resigned => {
                self.share_partitions.on_gone(hosted.id);
                let state = self.coordinators.borrow_mut().remove(&hosted.id);
                state.into_iter().for_each(|state| state.reload(self));
                self.take_role(hosted);
            }
        }
    }

    /// Removes a replica; `make_replica` follows. Returns false if the replica must stay as it is.
    ///
    /// # Errors
    /// The files cannot be removed.
    pub(crate) async fn drop_replica(
        self: &Rc<Self>,
        id: TopicPartition,
    ) -> Result<bool, StorageError> {
        let is_here = self.image().by_id.get(&id.topic_id).is_some_and(|topic| self.has(topic, id));
        let leads = self.replica(id).is_some_and(|hosted| hosted.role() == Role::Leader);
        let was_removed = self.membership.pending_recreation.borrow_mut().remove(&id);
        // A replica in none of these states has its log open in another task, which will serve it.
        let is_at_rest =
            was_removed || self.replica(id).is_some() || self.logs.refusal(id).is_some();
        if !is_here || leads || !is_at_rest {
            return Ok(false);
        }
        let hosted = self.change_hosted(id).remove(&id);
        self.membership.committed.borrow_mut().remove(&id);
        match hosted {
            Some(hosted) => self.remove_gone(&hosted).await?,
            None => self.logs.remove_refused(|one| one == id).await?,
        }
        self.logs.sync_removed().await.map(|()| true)
    }

    /// Creates an empty replica in place of one that `drop_replica` has removed.
    ///
    /// # Errors
    /// A disk operation fails, and the partition stays offline.
    pub(crate) async fn make_replica(
        self: &Rc<Self>,
        id: TopicPartition,
    ) -> Result<(), StorageError> {
        let made = self.logs.prepare(&[id], |_| true).await;
        let image = self.image();
        let topic = &image.by_id[&id.topic_id];
        let created = self.logs.create(id, topic.log);
        made?;
        self.serve(id, topic, created?, ProducerState::default(), Recorded::default());
        Ok(())
    }

    /// Replaces a follower or a shadow with a closed copy that had all committed records at
    /// `current_ms`, and whose records below `start` are deleted. Returns false if it must stay.
    ///
    /// # Errors
    /// A disk operation fails, and the partition is offline.
    pub(crate) async fn replace_replica(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
        staged: StagedLog,
        start: Offset,
        current_ms: i64,
    ) -> Result<bool, StorageError> {
        // The lock on the catalog keeps other tasks from creating or removing the partition.
        let (id, owner) = (hosted.id, self.id());
        self.membership.staged.borrow_mut().insert(id, staged);
        let replace = async move |shard: Rc<Self>| {
            let staged = shard.membership.staged.borrow_mut().remove(&id);
            let hosted = shard.replica(id).filter(|it| it.is_rebuilding.get());
            let hosted = hosted.filter(|it| it.role() != Role::Leader && !shard.is_stopping());
            let settings = shard.image().by_id.get(&id.topic_id).map(|topic| topic.log);
            let (Some(staged), Some(hosted), Some(settings)) = (staged, hosted, settings) else {
                return Ok(false);
            };
            shard.change_hosted(id).remove(&id);
            if let Err(error) = hosted.close(&*shard, true).await {
                hosted.log.set_offline();
                shard.change_hosted(id).insert(id, hosted);
                return Err(error);
            }
            let opened = shard.logs.replace(&hosted.log, staged, settings).await?;
            shard.serve_opened(vec![opened]).await;
            Ok(true)
        };
        let locked = async move |first: Rc<Self>| {
            let turn = first.catalogue().turns.take(());
            turn.wait().await;
            first.call(owner, replace).await
        };
        let is_replaced = self.call(0, locked).await?;
        if let Some(new) = self.replica(id).filter(|it| is_replaced && it.role() != Role::Leader) {
            new.currency.set(Currency::at(current_ms));
            new.on_leaders_high_watermark(&**self, new.log.log_end());
            let _ = new.delete_records(Some(start.max(new.log_start()))).await;
        }
        Ok(is_replaced)
    }

    /// Closes and deletes a replica that was already removed from `hosted`.
    pub(super) async fn remove_gone(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
    ) -> Result<(), StorageError> {
        let state = self.coordinators.borrow_mut().remove(&hosted.id);
        self.membership.committed.borrow_mut().remove(&hosted.id);
        self.share_partitions.on_gone(hosted.id);
        let _ = hosted.close(&**self, false).await;
        state.into_iter().for_each(|state| state.reload(self));
        self.logs.remove(&hosted.log).await
    }

    /// Truncates the log of a follower or a shadow, so that no record at or above `to` remains. It
    /// also rebuilds the producer state, and does nothing on a leader.
    ///
    /// # Errors
    /// As `Log::truncate`. The partition is served again in any case.
    pub(crate) async fn truncate(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
        to: Offset,
    ) -> Result<Offset, StorageError> {
        // The log is fsynced first, because the reopened partition treats all of it as durable,
        // even if the truncation fails.
        while hosted.role() != Role::Leader && hosted.log.flushed().durable < hosted.log.log_end() {
            hosted.sync_soon(hosted.log.log_end());
            let synced = hosted.until_durable(hosted.log.log_end(), hosted.failures()).await;
            synced.map_err(|_| {
                StorageError::Unusable("the partition's disk is full or failed".to_owned())
            })?;
        }
        if hosted.role() == Role::Leader || hosted.is_closing() {
            // The replica became the leader, or started to close, after the truncation was decided.
            return Ok(hosted.log.log_end());
        }
        let committed = hosted.leader.borrow().high_watermark().min(to);
        let truncation = hosted.producers.truncate(&hosted.log, &hosted.name, to);
        let result = self.reopen(hosted, truncation).await;
        if let Some(hosted) = self.replica(hosted.id) {
            hosted.on_leaders_high_watermark(&**self, committed);
        }
        result
    }

    /// Periodically reopens the logs that failed for lack of disk space or file descriptors.
    pub(crate) async fn reopen_failed_logs(self: Rc<Self>) {
        let mut lasts = self.logs.has_shared_memory();
        loop {
            runtime::timer::sleep(REOPEN_INTERVAL).await;
            if self.is_stopping() {
                return;
            }
            if std::mem::replace(&mut lasts, self.logs.has_shared_memory()) && !lasts {
                warning!(
                    "Writes with acks=1 now wait for the disk, because this shard's file in \
                     weir.tail.shared was removed; check RemoveIPC in logind.conf."
                );
            }
            let opened = self.logs.open_refused().await;
            for opened in &opened {
                let name = partition_name(&self.image(), opened.id);
                info!("The partition is online again.", partition = name);
            }
            self.serve_opened(opened).await;
        }
    }

    /// Applies retention periodically.
    pub(crate) async fn run_retention(self: Rc<Self>) {
        let every = Duration::from_millis(self.node.config.retention_check_ms);
        // A shadow follows its source's log start offset instead.
        while !self.node.is_shadow() {
            runtime::timer::sleep(every).await;
            // The startup may still change the topics' settings.
            for hosted in self.all_hosted().into_iter().filter(|_| self.phase.begun.get()) {
                // A read error may have been transient, or a missing marker may have arrived since.
                hosted.rebuild_aborted_transactions().await;
                if hosted.role() == Role::Follower {
                    // A follower follows its leader's log start offset instead.
                    continue;
                }
                let image = self.image();
                let Some(topic) = image.by_id.get(&hosted.id.topic_id) else { continue };
                hosted.retain(self.deletion_rules(topic).0).await;
            }
        }
    }

    /// Closes all partitions and journals. Returns true if everything is durable, so that the
    /// shutdown is clean. Also returns the entries for the producer checkpoint of each directory.
    pub(crate) async fn close_all(self: &Rc<Self>) -> (bool, Vec<Entries>) {
        self.hosted_changes.note_all();
        let closing = self.hosted.take();
        let close = async |hosted: &Rc<HostedPartition>| {
            let closed = hosted.close(&**self, true).await;
            if let Err(error) = &closed {
                error!("Failed to close the log.", partition = hosted.name, error = error);
            }
            closed.is_ok()
        };
        let closed = overlap(closing.values().collect(), CONCURRENT_PARTITIONS, close).await;
        let mut clean = !closed.contains(&false);
        let mut checkpoints = vec![Entries::new(); self.log_dirs().len()];
        for hosted in closing.values() {
            let entry = hosted.producers.checkpointed().durable().cloned();
            checkpoints[self.logs.dir_index_of(&hosted.log)]
                .extend(entry.map(|it| (hosted.id, it)));
        }
        for home in self.log_dirs() {
            let Some(journal) = home.journal() else { continue };
            if !clean {
                journal.stop().await;
            } else if let Err(error) = journal.close().await {
                error!("Failed to close the journal.", dir = home.path().display(), error = error);
                clean = false;
            }
        }
        // The logs must live until the journals have closed, because those record the state of each
        // log.
        drop(closing);
        (clean, checkpoints)
    }
}
