//! Fetches the metadata log from the active controller and publishes each new image to all shards.

use crate::cluster::controllers;
use crate::cluster::member::Member;
use crate::cluster::registration::check_durability;
use crate::cluster::rollback_guard::{self, AppliedMetadata, PendingPosition};
use crate::error::BrokerError;
use crate::metadata::{broker_settings, catalog_delta};
use crate::remote_storage::topic_deletion;
use crate::replication::checkpoint;
use crate::shard::node::check_enforces;
use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, Fetcher, fetch_snapshot};
use config::logging::{info, warning};
use metadata::image::MetadataImage;
use metadata::log::MetadataLog;
use model::{DirectoryId, ErrorCode};
use runtime::clock::{self, Nanos};
use runtime::{Slice, spawn, timer};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::directory::catalog::Catalog;
use storage::directory::topic_changes::{NotChanged, PartitionChanges, TopicChange};
use wire::messages::{LogFetchResponse, LogFetchedPartition, SnapshotId};

const WAIT_MS: i32 = 500;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The backoff after replicas could not be created or removed, for example on a full disk.
const APPLY_RETRY: Duration = Duration::from_secs(5);

/// The reason why metadata could not be fetched or applied.
enum Failure {
    /// A retry may succeed, perhaps with another controller.
    Retriable(String),
    /// The broker must stop.
    Fatal(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Retriable(why)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Retriable(error.into())
    }
}

struct MetadataListener {
    shard: Rc<Shard>,
    member: Rc<Member>,
    log: MetadataLog,
    leader_epoch: i32,
    /// The warnings that were already logged.
    logged: BTreeSet<String>,
    /// The time at which to apply the image again, if the last attempt partly failed.
    retry_at: Option<Nanos>,
    /// The image that the catalog and the local replicas match, if there is one.
    placed: Option<Arc<MetadataImage>>,
    due: Rc<PendingPosition>,
}

/// Fetches and applies the metadata log. Returns only if the broker cannot continue.
pub(crate) async fn observe(shard: Rc<Shard>, member: Rc<Member>) {
    let due = Rc::default();
    spawn(rollback_guard::persist_positions(Rc::clone(&shard), Rc::clone(&due)));
    let mut observer = MetadataListener {
        shard,
        member,
        log: MetadataLog::default(),
        leader_epoch: 0,
        logged: BTreeSet::new(),
        retry_at: None,
        placed: None,
        due,
    };
    let mut log_at = Nanos(0);
    loop {
        let followed = match controllers::open_any(&observer.shard).await {
            Ok((connection, _)) => {
                controllers::broadcast_addresses(&observer.shard).await;
                observer.follow(connection).await
            }
            Err(why) => why.into(),
        };
        match followed {
            Failure::Fatal(why) => return observer.member.fail(why),
            Failure::Retriable(why) => {
                if clock::now() >= log_at {
                    log_at = clock::now() + LOG_INTERVAL;
                    warning!(
                        "Failed to fetch metadata from the controller; retrying.",
                        error = why
                    );
                }
                controllers::forget(&observer.shard);
                timer::sleep(RETRY).await;
            }
        }
    }
}

impl MetadataListener {
    /// Fetches from one controller until that fails.
    async fn follow(&mut self, mut connection: Connection) -> Failure {
        loop {
            match self.fetch(&mut connection).await {
                Ok(()) => {}
                Err(failure) => return failure,
            }
        }
    }

    async fn fetch(&mut self, connection: &mut Connection) -> Result<(), Failure> {
        let (request, version) = controllers::fetch(
            &self.shard,
            connection,
            self.leader_epoch,
            self.log.end(),
            WAIT_MS,
        )?;
        let sent_at = clock::now();
        let fetching = connection.request_in_version(&request, version, REQUEST_TIMEOUT);
        let gone = async { Err(ErrorKind::Unavailable.with(self.until_replaced(sent_at).await)) };
        let mut response: LogFetchResponse = runtime::race(fetching, gone).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::InconsistentClusterId => {
                let why = "the controllers now belong to another cluster".to_owned();
                return Err(Failure::Fatal(why));
            }
            error => return Err(Failure::Retriable(error.name().to_owned())),
        }
        let found = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let found = found
            .ok_or_else(|| "the controller's response omits the metadata partition".to_owned())?;
        let decided = (found.error_code == 0).then_some(found.high_watermark);
        let controller = found.current_leader.leader_id;
        self.take(connection, found).await?;
        if decided.is_some_and(|end| (1..=self.log.applied()).contains(&end)) {
            self.member.metadata_as_of.set(sent_at);
            self.shard.node.cluster.metadata_as_of_ns.store(sent_at.0, Ordering::Relaxed);
            if self.member.controller_epoch.replace(self.leader_epoch) != self.leader_epoch {
                self.member.changed.notify();
                // A controller in this process logs the change itself.
                if self.shard.node.controller.is_none() {
                    let epoch = self.leader_epoch;
                    info!("The active controller changed.", controller = controller, epoch = epoch);
                }
            }
        }
        Ok(())
    }

    /// Completes once a heartbeat has failed and a later one has succeeded while this fetch is
    /// pending. A controller that loses power does not close an idle connection, and heartbeats
    /// notice that before the fetch times out.
    async fn until_replaced(&self, sent_at: Nanos) -> String {
        timer::sleep(Duration::from_millis(WAIT_MS as u64) + RETRY).await;
        let Member { heartbeat_ok_at: heard_at, heartbeat_failed_at: unheard_at, changed, .. } =
            &*self.member;
        changed.until(|| (sent_at..heard_at.get()).contains(&unheard_at.get()).then_some(())).await;
        "the controller did not respond, and another may now be active".to_owned()
    }

    async fn take(
        &mut self,
        connection: &mut Connection,
        found: LogFetchedPartition,
    ) -> Result<(), Failure> {
        let epoch = found.current_leader.leader_epoch;
        match ErrorCode::from_code(found.error_code) {
            ErrorCode::None => {}
            ErrorCode::FencedLeaderEpoch if epoch > self.leader_epoch => {
                self.leader_epoch = epoch;
                return Ok(());
            }
            error => {
                self.leader_epoch = self.leader_epoch.max(epoch);
                return Err(Failure::Retriable(error.name().to_owned()));
            }
        }
        if found.snapshot_id.end_offset >= 0 {
            let who = Fetcher {
                replica_id: self.shard.node.id().0,
                directory_id: DirectoryId::ZERO,
                cluster_id: self.shard.node.cluster_id(),
                leader_epoch: self.leader_epoch,
            };
            let snapshot = fetch_snapshot(connection, who, &found.snapshot_id).await?;
            let SnapshotId { end_offset, epoch } = found.snapshot_id;
            self.log.load(&snapshot, end_offset, epoch).map_err(Failure::Fatal)?;
            return self.publish().await;
        }
        if found.diverging_epoch.epoch >= 0 {
            let parts = &found.diverging_epoch;
            return self.log.truncate(parts.epoch, parts.end_offset).map_err(Failure::Fatal);
        }
        self.log.append(&found.records.unwrap_or_default())?;
        let committed = self.log.commit_noting_deletions(found.high_watermark);
        let (changed, deleted) = committed.map_err(Failure::Fatal)?;
        topic_deletion::note(&self.shard, deleted).await;
        let is_due = self.retry_at.is_some_and(|at| clock::now() >= at);
        if changed || is_due || !self.member.is_caught_up.get() {
            self.publish().await?;
        }
        self.note_applied();
        Ok(())
    }

    fn note_applied(&self) {
        let end = self.log.applied();
        self.member.applied.set(end);
        self.shard.node.metadata_end.store(end, Ordering::Relaxed);
        self.shard.node.cluster.metadata_epoch.store(self.log.applied_epoch(), Ordering::Relaxed);
    }

    /// Applies the committed metadata to the catalog and all shards. It does nothing until the
    /// metadata contains this broker's current registration, because earlier leaderships belong to
    /// the previous incarnation.
    async fn publish(&mut self) -> Result<(), Failure> {
        let (node, cluster) = (&self.shard.node, self.log.cluster());
        let me = cluster.brokers.get(&node.id());
        if me.is_none_or(|me| me.epoch != node.broker_epoch()) {
            return Ok(());
        }
        check_enforces(&node.config, &cluster.secured).map_err(Failure::Fatal)?;
        let (set, before) = (&node.config.set, self.shard.image());
        let last = self.log.applied() - 1;
        let mut slice = Slice::begin();
        let rest = &mut async || slice.yield_if_over().await;
        let (image, unknown) = before.following(cluster, last, (node.id(), set), rest).await;
        for text in unknown.into_iter().chain(broker_settings::unapplied(&image)) {
            if self.logged.insert(text.clone()) {
                warning!(
                    "A setting in the cluster metadata is not applied as given.",
                    detail = text
                );
            }
        }
        let listener = &node
            .config
            .member
            .as_ref()
            .expect("only a broker in a cluster fetches metadata")
            .listener;
        for (id, other) in
            image.brokers.iter().filter(|(_, one)| !one.endpoints.contains_key(listener))
        {
            let names: Vec<&String> = other.endpoints.keys().collect();
            let text = format!("broker {id} has no listener {listener}, only {names:?}");
            if self.logged.insert(text.clone()) {
                warning!(
                    "Cannot replicate from a broker; set the same inter.broker.listener.name on \
                     all brokers.",
                    error = text
                );
            }
        }
        check_durability(&self.shard, &self.member, &image)
            .await
            .map_err(|why| Failure::Fatal(why.into()))?;
        let done = place(&self.shard, self.placed.take(), &image).await;
        self.placed = done.is_ok().then(|| Arc::clone(&image));
        apply_roles(&self.shard, &image).await;
        self.shard.node.cluster.on_image(&before, &image, self.shard.node.id());
        self.shard.node.throttles.apply_settings(&image);
        self.retry_at = done.err().map(|why| {
            warning!("Failed to apply part of the cluster metadata; retrying.", error = why);
            clock::now() + APPLY_RETRY
        });
        self.note_applied();
        let (offset, epoch) = (self.log.applied(), self.log.applied_epoch());
        self.due.set(AppliedMetadata {
            offset,
            epoch,
            controller_epoch: self.leader_epoch,
            is_lost: false,
        });
        self.member.is_caught_up.set(true);
        self.member.changed.notify();
        Ok(())
    }
}

/// Gives every shard the new metadata image, from which its replicas become leaders or followers.
/// It holds the catalog's lock, which excludes moves of partitions between shards. During such a
/// move a partition could miss the image or meet an older one.
async fn apply_roles(shard: &Rc<Shard>, image: &Arc<MetadataImage>) {
    let turn = shard.catalogue().turns.take(());
    turn.wait().await;
    for to in 0..shard.mailbox.shards() {
        let image = Arc::clone(image);
        shard.call(to, move |shard| async move { shard.apply_roles(image).await }).await;
    }
}

/// Creates the replicas that this broker gains, and removes those that it loses. `placed` is the
/// image that the catalog matches. Without one, the whole catalog is compared.
async fn place(
    shard: &Rc<Shard>,
    placed: Option<Arc<MetadataImage>>,
    image: &Arc<MetadataImage>,
) -> Result<(), BrokerError> {
    let catalogue = shard.catalogue();
    let turn = catalogue.turns.take(());
    turn.wait().await;
    let some_left = Cell::new(false);
    let note_gone = |partitions: &PartitionChanges| {
        some_left.set(partitions.gone.iter().any(|id| image.by_id.contains_key(&id.topic_id)));
    };
    if let Some(placed) = placed {
        let (change, partitions) = catalog_delta::between(shard, &placed, image).await;
        note_gone(&partitions);
        let applied = catalog_delta::apply(shard, (change, partitions), image).await;
        applied.flatten()?;
    } else {
        let change = |catalog: &mut Catalog| {
            (catalog.topics, catalog.local_partitions) = image.placed_on(shard.node.id());
            Ok::<(), BrokerError>(())
        };
        let on_shard = async |to, step, change: &Arc<TopicChange>| {
            note_gone(&change.partitions);
            catalog_delta::on_shard(shard, (to, step), &change.partitions, image).await
        };
        match catalogue
            .store
            .change(change, shard.log_dirs(), shard.mailbox.shards(), on_shard)
            .await
        {
            Ok(done) => done?,
            Err(NotChanged::Refused(why)) => return Err(why),
            Err(NotChanged::Disk(error)) => return Err(error.into()),
        }
    }
    // A removed replica may return with different records, so its checkpointed high watermark must
    // be removed now.
    if some_left.get() { checkpoint::write(shard).await } else { Ok(()) }
}
