//! Opens, serves, truncates and removes the replicas of a shard, and applies their roles.

use crate::observe::partition_log::{log_recovery, partition_name, with_remedy};
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::producer_state::ProducerState;
use crate::partitions::remote_log::{Recorded, Tier};
use crate::partitions::replicated::Change;
use crate::shard::shard::Shard;
use config::logging::{error, info, warning};
use metadata::image::{MetadataImage, TopicImage};
use model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use partition::Leader;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::data_dirs::Recovery;
use storage::directory::log_manager::{Opened, Refusal};
use storage::{Log, StorageError};

/// Partitions closed at a time.
const AT_A_TIME: usize = 32;

/// What could not be done for want of space is tried again so often.
const MEND_EVERY: Duration = Duration::from_secs(5);

impl Shard {
    /// Opens the partitions that the catalog knew at the start. What cannot be opened is refused, and told.
    pub(crate) async fn open_all(self: &Rc<Self>, image: Arc<MetadataImage>, found: &Recovery) {
        let own =
            |topic: &Arc<TopicImage>| self.own(topic).map(|id| (id, topic.log)).collect::<Vec<_>>();
        let wanted = image.by_id.values().flat_map(own).collect();
        self.membership.begin_with(&found.committed);
        let opened = self.logs.open(wanted, found).await;
        self.apply_dynamic_settings(&image);
        *self.image.borrow_mut() = image;
        self.tell_refused();
        self.serve_opened(opened).await;
    }

    fn tell_refused(&self) {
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

    /// Serves partitions whose logs were opened, many at a time: what is known of their producers is read first.
    pub(super) async fn serve_opened(self: &Rc<Self>, opened: Vec<Opened>) {
        let queue = RefCell::new(opened);
        let server = || async {
            loop {
                let next = queue.borrow_mut().pop();
                let Some(Opened { id, log, recovered }) = next else { break };
                let name = partition_name(&self.image(), id);
                log_recovery(&name, log.log_end(), &recovered);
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
                let producers = ProducerState::recover(&log, &name, limit).await;
                // The topic may have been deleted meanwhile.
                let image = self.image();
                // Or the partition may have moved away.
                match image.by_id.get(&id.topic_id).filter(|topic| self.has(topic, id)) {
                    Some(topic) => self.serve(id, topic, log, producers, start),
                    None => {
                        if let Err(error) = self.logs.remove(&log).await {
                            warning!("Cannot remove the log.", partition = name, error = error);
                        }
                        let _ = self.logs.sync_removed().await;
                    }
                }
            }
        };
        let servers = queue.borrow().len().min(AT_A_TIME);
        runtime::all((0..servers).map(|_| server()).collect()).await;
    }

    /// Begins to serve a partition.
    pub(super) fn serve(
        self: &Rc<Self>,
        id: TopicPartition,
        topic: &TopicImage,
        log: Rc<Log>,
        producers: ProducerState,
        recorded: Recorded,
    ) {
        let role = if recorded.is_truncated { Role::Follows } else { self.node.first_role() };
        let start = recorded.start.unwrap_or(log.log_start());
        if start < log.log_start() && !recorded.is_start_missing {
            self.node.remote.identity.on_evicted_log();
        }
        // Never below an epoch that is in the log: a superblock may have been restored from an older copy. What is
        // copied goes on in the epoch that it has.
        let step = i32::from(role == Role::Leads);
        let after = |epoch: LeaderEpoch| LeaderEpoch(epoch.0.saturating_add(step));
        let Some(placed) = topic.placed(id.partition.0) else {
            unreachable!("a partition is served as part of its topic")
        };
        let epoch = log
            .latest_epoch()
            .map_or(placed.leader_epoch, |latest| placed.leader_epoch.max(after(latest)));
        let leader = match role {
            // What more of it is committed its leader will tell, or its followers.
            Role::Follows => {
                let noted = self.membership.committed.borrow().get(&id).map(|(_, noted)| *noted);
                let committed = noted.unwrap_or_default().max(log.log_start());
                Leader::replicated(epoch, start, log.log_end(), committed)
            }
            Role::Leads | Role::Copies => Leader::new(epoch, start, log.log_end()),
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
            Role::Leads => self.begin_state(&hosted, topic),
            Role::Follows => self.take_role(&hosted),
            Role::Copies => {}
        }
    }

    /// Begins the state that follows from an internal topic's partition.
    fn begin_state(&self, hosted: &Rc<HostedPartition>, topic: &TopicImage) {
        if let Some(kind) = self.follower_kinds.iter().find(|kind| topic.name == kind.topic) {
            let follower = (kind.begin)(self, Rc::clone(hosted));
            self.followers.borrow_mut().insert(hosted.id, follower);
        }
    }

    pub(crate) fn take_role(self: &Rc<Self>, hosted: &Rc<HostedPartition>) {
        let image = self.image();
        let topic = image.by_id.get(&hosted.id.topic_id).filter(|_| !image.brokers.is_empty());
        let Some(topic) = topic else { return };
        let Some(placed) = topic.placed(hosted.id.partition.0) else { return };
        let change = hosted.obey(self, self.node.id(), topic, placed, &image);
        if change != Change::None {
            self.hosted_changes.note(hosted.id);
        }
        match placed.leader == self.node.id() && hosted.role() != Role::Leads {
            true => self.membership.not_leading.borrow_mut().insert(hosted.id),
            false => self.membership.not_leading.borrow_mut().remove(&hosted.id),
        };
        match change {
            Change::None => {}
            Change::Began => {
                if image.has_peers() {
                    // Clients may have heard of it from others, and sooner.
                    hosted.refusals.note(None, ErrorCode::NotLeaderOrFollower);
                }
                self.begin_state(hosted, topic);
                // It is read at once: the leader before may have left something half done.
                let state = self.followers.borrow().get(&hosted.id).cloned();
                state.into_iter().for_each(|state| state.on_lost(self));
            }
            Change::Ended => {
                self.shared.on_gone(hosted.id);
                let state = self.followers.borrow_mut().remove(&hosted.id);
                state.into_iter().for_each(|state| state.on_lost(self));
                self.take_role(hosted);
            }
        }
    }

    /// Removes a replica; `make_replica` follows. Returns false if the replica must stay as it is.
    ///
    /// # Errors
    /// The disk's.
    pub(crate) async fn drop_replica(
        self: &Rc<Self>,
        id: TopicPartition,
    ) -> Result<bool, StorageError> {
        let is_here = self.image().by_id.get(&id.topic_id).is_some_and(|topic| self.has(topic, id));
        let leads = self.replica(id).is_some_and(|hosted| hosted.role() == Role::Leads);
        let was_removed = self.membership.given_up.borrow_mut().remove(&id);
        // Otherwise another task has its open log, and is about to serve it again.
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

    /// Begins a replica that was given up, empty.
    ///
    /// # Errors
    /// The disk's: the partition is refused then.
    pub(crate) async fn make_replica(
        self: &Rc<Self>,
        id: TopicPartition,
    ) -> Result<(), StorageError> {
        let made = self.logs.make(&[id], |_| true).await;
        let image = self.image();
        let topic = &image.by_id[&id.topic_id];
        let created = self.logs.create(id, topic.log);
        made?;
        self.serve(id, topic, created?, ProducerState::default(), Recorded::default());
        Ok(())
    }

    /// Ends and removes a partition that nobody finds here any more.
    pub(super) async fn remove_gone(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
    ) -> Result<(), StorageError> {
        let state = self.followers.borrow_mut().remove(&hosted.id);
        self.membership.committed.borrow_mut().remove(&hosted.id);
        self.shared.on_gone(hosted.id);
        let _ = hosted.close(&**self, false).await;
        state.into_iter().for_each(|state| state.on_lost(self));
        self.logs.remove(&hosted.log).await
    }

    /// Cuts off the end of a partition's log, which is a copy: nothing at or behind `to` is left.
    ///
    /// # Errors
    /// As `Log::truncate`. The partition is served again in any case.
    pub(crate) async fn cut(
        self: &Rc<Self>,
        hosted: &Rc<HostedPartition>,
        to: Offset,
    ) -> Result<Offset, StorageError> {
        // Whoever serves a log takes all of it for durable, also if the cut fails.
        while hosted.role() != Role::Leads && hosted.log.flushed().durable < hosted.log.log_end() {
            hosted.sync_soon(hosted.log.log_end());
            let synced = hosted.until_durable(hosted.log.log_end(), hosted.failures()).await;
            synced.map_err(|_| {
                StorageError::Unusable("the partition's disk is full or failed".to_owned())
            })?;
        }
        if hosted.role() == Role::Leads || hosted.is_closing() {
            // It has come to lead since it was told to.
            return Ok(hosted.log.log_end());
        }
        let committed = hosted.leader.borrow().high_watermark().min(to);
        let truncation = hosted.producers.truncate(&hosted.log, &hosted.name, to);
        let cut = self.reopen(hosted, truncation).await;
        if let Some(hosted) = self.replica(hosted.id) {
            hosted.on_leaders_high_watermark(&**self, committed);
        }
        cut
    }

    /// Tries again, for ever, what was refused for want of space or files.
    pub(crate) async fn mend_for_ever(self: Rc<Self>) {
        let mut lasts = self.logs.memory_lasts();
        loop {
            runtime::timer::sleep(MEND_EVERY).await;
            if self.stopping.get() {
                return;
            }
            if std::mem::replace(&mut lasts, self.logs.memory_lasts()) && !lasts {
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

    /// Looks for records to delete, for ever.
    pub(crate) async fn retain_for_ever(self: Rc<Self>) {
        let every = Duration::from_millis(self.node.config.retention_check_ms);
        // A copy begins where its source begins.
        while !self.node.is_shadow() {
            runtime::timer::sleep(every).await;
            for hosted in self.all_hosted() {
                // A read may have failed for a moment only, or a marker have come since.
                hosted.make_sure().await;
                if hosted.role() == Role::Follows {
                    // It begins where its leader begins.
                    continue;
                }
                let image = self.image();
                let Some(topic) = image.by_id.get(&hosted.id.topic_id) else { continue };
                hosted.retain(topic.retention).await;
            }
        }
    }

    /// Closes every partition; true if all of it is durable and need not be scanned.
    pub(crate) async fn close_all(self: &Rc<Self>) -> bool {
        self.hosted_changes.note_all();
        let closing = self.hosted.take();
        let queue = RefCell::new(closing.values().collect::<Vec<_>>());
        let all_closed = Cell::new(true);
        let closer = || async {
            loop {
                let next = queue.borrow_mut().pop();
                let Some(hosted) = next else { break };
                if let Err(error) = hosted.close(&**self, true).await {
                    error!("Failed to close the log.", partition = hosted.name, error = error);
                    all_closed.set(false);
                }
            }
        };
        runtime::all((0..AT_A_TIME.min(closing.len())).map(|_| closer()).collect()).await;
        let mut clean = all_closed.get();
        for home in self.homes() {
            let Some(journal) = home.journal() else { continue };
            if !clean {
                journal.stop().await;
            } else if let Err(error) = journal.close().await {
                error!("Failed to close the journal.", dir = home.path().display(), error = error);
                clean = false;
            }
        }
        // The journals have written down what is known of each log: only now may those go.
        drop(closing);
        clean
    }
}
