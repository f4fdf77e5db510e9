//! The state of tiered storage that belongs to a broker and to each shard, apart from its
//! partitions.
// Only maintenance tasks take the lock, briefly and never across an await.
#![allow(clippy::disallowed_types)]

use crate::fetch::throttle::Throttle;
use crate::network::open_files::STORE_READS;
use crate::shard::store_identity::{self, StoreIdentity};
use crate::shard::tiering_pause::TieringPause;
use crate::shard::transit::{Transit, TransitNode};
use config::Config;
use config::logging::{info, warning};
use model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use object_store::{Bucket, ErrorKind, Store, StoreConfig};
use remote_storage::cache::ChunkCache;
use remote_storage::downloads::{Downloads, RequestLimit};
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::TopicEntry;
use remote_storage::upload_memory::UploadMemory;
use remote_storage::{Fenced, ObjectName};
use runtime::clock::{self, Nanos};
use runtime::spare_chunks::SpareChunks;
use runtime::turns::Turns;
use runtime::{fs, random, timer};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use storage::directory::notes;

/// The subdirectory of a log directory that takes all writes of a rehearsed restore.
pub const REHEARSAL: &str = "rehearsal";
/// The interval at which a task that wants to write to the object store checks whether the broker
/// has determined the store's id, or has found that no clone of it runs.
const IDENTITY_POLL: Duration = Duration::from_millis(10);
/// The prefix of the objects with which a broker tests conditional writes.
const PROBE_PREFIX: &str = "probe/";
/// After this time, the broker starts without the result of its test of the object store's
/// conditional writes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time, a writer reads the bucket's `owner` object again, to check that no restore has
/// fenced this cluster. The partitions' manifests are fenced by their own compare-and-swap writes.
const OWNER_LIFETIME: Duration = Duration::from_secs(60);
/// After a failure to open the cluster's directory in the bucket, callers get the same error for
/// this time.
const RETRY: Duration = Duration::from_millis(500);
/// The connections that a shard keeps beside those for data objects, for its other uploads.
const SNAPSHOT_UPLOADS: usize = 4;
/// The requests for records that a broker sends at a time for each of its shards.
const READS_OF_SHARD: usize = 16;

/// The state of tiered storage that all shards of a broker share.
pub(crate) struct RemoteNode {
    pub(crate) store: Option<Arc<Store>>,
    /// On a broker that rehearses a restore: the configured object store, which is only read.
    /// `store` is then a local directory.
    source: Option<Arc<Store>>,
    pub(crate) identity: StoreIdentity,
    pub(crate) pause: TieringPause,
    /// Set when another process has written to the bucket as this broker. This process then stops
    /// its uploads and deletions.
    pub(crate) is_clone: AtomicBool,
    /// No other process runs as this broker, so this one may delete objects and replace snapshots.
    pub(crate) is_sole: AtomicBool,
    /// The partitions that this broker leads and whose manifest in the bucket has another writer,
    /// or contradicts the local log.
    disputed: Mutex<BTreeSet<TopicPartition>>,
    /// The restore point (the time as of which a restore keeps transactions) as it was last read
    /// from the bucket, in ms since the Unix epoch, or `i64::MIN` if it is unknown.
    pub(crate) cut_ms: AtomicI64,
    /// The stored time up to which the bucket has the records of every tiered partition.
    pub(crate) settled_ms: AtomicI64,
    /// Since when this broker has failed to upload a snapshot, in milliseconds since the Unix
    /// epoch, or zero. The first is for the metadata, and the second for the offsets.
    pub(crate) snapshots_fail_since_ms: [AtomicI64; 2],
    pub(crate) cache: Arc<ChunkCache>,
    request_limit: Arc<RequestLimit>,
    pub(crate) upload_memory: Arc<UploadMemory>,
    pub(crate) copy_throttle: Throttle,
    pub(crate) fetch_throttle: Throttle,
    /// The number of objects that are in memory for their upload.
    pub(crate) uploads: AtomicUsize,
    /// `weir.remote.uploads.max`.
    uploads_max: usize,
    pub(crate) corrupt_objects: AtomicU64,
    pub(crate) bootstraps: AtomicU64,
    pub(crate) transit: TransitNode,
    is_probed: AtomicBool,
    token: OnceLock<u64>,
}

/// The state of tiered storage that belongs to one shard.
pub(crate) struct Remote {
    node: Arc<RemoteNode>,
    bucket: OnceCell<Rc<Bucket>>,
    cluster_id: OnceCell<String>,
    source: OnceCell<Rc<Bucket>>,
    /// The cluster's opened directory in the bucket, and when its owner and store id were last
    /// checked for writing.
    opened: RefCell<Option<(Rc<Archive>, Option<Nanos>)>>,
    failed: RefCell<Option<(Failure, Nanos)>>,
    opening: Rc<Turns<()>>,
    pub(crate) downloads: Rc<Downloads>,
    pub(crate) trims_cache: Cell<bool>,
    /// The offsets that fetches wait for, each with the time of its last request. After a failure,
    /// the value is `None` until the next attempt.
    pub(crate) requested: RefCell<BTreeMap<(TopicPartition, Offset), Option<Nanos>>>,
    /// Locks that make concurrent readers of one partition manifest (no object name) or of one
    /// object's footer wait for the first reader's download.
    pub(crate) reading: Rc<Turns<(TopicPartition, Option<ObjectName>)>>,
    /// The leader epoch and the offset at which a follower last started from the bucket.
    pub(crate) bootstrapped: RefCell<BTreeMap<TopicPartition, (LeaderEpoch, Offset)>>,
    /// On shard 0: the deleted topics that are not yet marked as deleted in the bucket, each with
    /// its last description if that is known.
    pub(crate) deleted_topics: RefCell<BTreeMap<TopicId, Option<TopicEntry>>>,
    /// On shard 0, for each partition of `__consumer_offsets` that this broker leads: the log
    /// offset below which the bucket has the history of all transactional offset commits, and the
    /// number of versions of that history object. The number is zero while there is no such object.
    pub(crate) stored_commits: RefCell<BTreeMap<TopicPartition, (Offset, i64)>>,
    pub(crate) noting_deletions: Rc<Turns<()>>,
    /// The queue of the partitions that are due for compaction in the bucket.
    pub(crate) compacting: Rc<Turns<()>>,
    pub(crate) transit: Transit,
}

impl RemoteNode {
    /// Creates the broker's tiered storage state, and tests the conditional writes of the object
    /// store, if there is one. An unreachable store does not prevent the start, because producers
    /// do not depend on it.
    ///
    /// # Errors
    /// The store has no atomic conditional writes.
    pub(crate) async fn start(
        config: &Config,
        shards: usize,
        transit_connections: usize,
    ) -> Result<Arc<Self>, String> {
        let (mut store, mut source) = (config.remote.store.clone().map(Store::new), None);
        let mut rehearsals = config.data_dirs.iter().map(|dir| dir.join(REHEARSAL));
        if let Some(path) =
            store.as_ref().and_then(|_| rehearsals.find(|path| fs::list(path).is_ok()))
        {
            warning!(
                "This broker rehearses a restore, so it only reads the object store.",
                uploads = path.display()
            );
            source = store.replace(Store::new(StoreConfig::of_directory(path)));
        }
        let node = Self {
            store,
            source,
            identity: StoreIdentity::default(),
            pause: TieringPause::default(),
            is_clone: AtomicBool::new(false),
            is_sole: AtomicBool::new(false),
            settled_ms: AtomicI64::new(0),
            disputed: Mutex::default(),
            cut_ms: AtomicI64::new(i64::MIN),
            snapshots_fail_since_ms: Default::default(),
            cache: ChunkCache::new(config.remote.cache_bytes),
            request_limit: RequestLimit::new(STORE_READS.max(READS_OF_SHARD * shards)),
            upload_memory: UploadMemory::new(config.remote.upload_buffer_bytes),
            copy_throttle: Throttle::default(),
            fetch_throttle: Throttle::default(),
            uploads: AtomicUsize::new(0),
            uploads_max: config.remote.uploads_max,
            corrupt_objects: AtomicU64::new(0),
            bootstraps: AtomicU64::new(0),
            transit: TransitNode { connections: transit_connections, ..TransitNode::default() },
            is_probed: AtomicBool::new(false),
            token: OnceLock::new(),
        };
        let Some(store) = &node.store else { return Ok(Arc::new(node)) };
        let (bucket, location) = (Bucket::new(Arc::clone(store)), store.location());
        for dir in &config.data_dirs {
            // Testing conditional writes must wait until the store has shown the recorded id.
            if notes::noted(&[dir], store_identity::NOTE).await.is_ok_and(|note| note.is_some()) {
                info!("Tiered storage is enabled.", store = location);
                return Ok(Arc::new(node));
            }
        }
        let probe = Box::pin(node.probe(&bucket));
        let error = match timer::before(Some(clock::now() + PROBE_TIMEOUT), probe).await {
            Some(Ok(())) => None,
            Some(Err(Failure::Store(error))) if error.kind == ErrorKind::Unsupported => {
                return Err(format!("weir.remote.storage.url={location} cannot be used: {error}"));
            }
            Some(Err(failure)) => Some(failure.to_string()),
            None => Some(format!("no result within {} s", PROBE_TIMEOUT.as_secs())),
        };
        match error {
            None => info!("Tiered storage is enabled.", store = location),
            Some(error) => warning!(
                "The object store is unavailable; records stay local until it responds.",
                store = location,
                error = error
            ),
        }
        Ok(Arc::new(node))
    }

    pub(crate) async fn probe(&self, bucket: &Bucket) -> Result<(), Failure> {
        if !self.is_probed.load(Relaxed) {
            bucket.probe(PROBE_PREFIX).await?;
            self.is_probed.store(true, Relaxed);
        }
        Ok(())
    }

    /// The URL of the store, for messages.
    pub(crate) fn location(&self) -> String {
        self.store.as_ref().map(|store| store.location()).unwrap_or_default()
    }

    /// Why all tiering is paused until an operator acts, with the remedy.
    pub(crate) fn pause_reason(&self) -> Option<String> {
        let fenced = self.pause.findings().fenced.as_ref().map(Failure::to_string);
        self.identity.mismatch().or(fenced).or(match self.pause.check() {
            Err(Failure::Foreign(why)) => Some(why),
            _ => None,
        })
    }

    pub(crate) fn disputed(&self) -> MutexGuard<'_, BTreeSet<TopicPartition>> {
        self.disputed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The memory in which objects are assembled.
    pub(crate) fn buffers(&self) -> Arc<SpareChunks> {
        self.store.as_ref().map(|store| Arc::clone(&store.buffers)).unwrap_or_default()
    }

    /// The random number that identifies this process as a writer of objects in the bucket.
    pub(crate) fn token(&self) -> u64 {
        *self.token.get_or_init(random::seed)
    }

    /// Counts a failure that shows a corrupt object.
    pub(crate) fn count(&self, failure: &Failure) {
        self.corrupt_objects.fetch_add(matches!(failure, Failure::Corrupt(_)).into(), Relaxed);
    }
}

impl Remote {
    pub(crate) fn new(node: Arc<RemoteNode>) -> Self {
        Self {
            downloads: Downloads::new(Arc::clone(&node.cache), Arc::clone(&node.request_limit)),
            node,
            bucket: OnceCell::new(),
            cluster_id: OnceCell::new(),
            source: OnceCell::new(),
            opened: RefCell::default(),
            failed: RefCell::default(),
            opening: Rc::default(),
            trims_cache: Cell::new(false),
            requested: RefCell::default(),
            reading: Rc::default(),
            bootstrapped: RefCell::default(),
            deleted_topics: RefCell::default(),
            stored_commits: RefCell::default(),
            noting_deletions: Rc::default(),
            compacting: Rc::default(),
            transit: Transit::default(),
        }
    }

    /// Allows this shard to access the object store, once the broker knows its cluster id.
    pub(crate) fn enable(&self, cluster_id: &str) {
        self.cluster_id.get_or_init(|| cluster_id.to_owned());
    }

    /// Opens the cluster's directory in the bucket for reading, which is also allowed to a cluster
    /// that a restore has fenced.
    pub(crate) async fn readable(&self) -> Result<Rc<Archive>, Failure> {
        let known = self.opened.borrow().clone();
        match known {
            Some((archive, _)) => Ok(archive),
            None => self.open(None).await,
        }
    }

    /// Opens the cluster's directory in the bucket for writing, after a recent check that this
    /// cluster still owns it.
    pub(crate) async fn archive(&self) -> Result<Rc<Archive>, Failure> {
        self.writable(self.recently()).await
    }

    /// The earliest time at which a check that this cluster owns its bucket directory is still
    /// recent enough for most writes.
    pub(crate) fn recently(&self) -> Nanos {
        Nanos(clock::now().0.saturating_sub(OWNER_LIFETIME.as_nanos() as u64))
    }

    /// Opens the cluster's directory in the bucket for writing, and waits until it is certain that
    /// no other process runs as this broker.
    pub(crate) async fn exclusive(&self) -> Result<Rc<Archive>, Failure> {
        let started = clock::now();
        loop {
            match self.archive().await {
                Ok(archive) if self.node.is_sole.load(Relaxed) => return Ok(archive),
                Ok(_) | Err(Failure::Ended) => {}
                Err(failure) => return Err(failure),
            }
            if clock::now() >= started + OWNER_LIFETIME {
                return Err(Failure::Ended);
            }
            timer::sleep(IDENTITY_POLL).await;
        }
    }

    /// Opens the cluster's directory in the bucket for writing, after a check at or after `since`
    /// that this cluster owns it. Fails if this process is a clone of another broker, or if tiering
    /// is paused.
    pub(crate) async fn writable(&self, since: Nanos) -> Result<Rc<Archive>, Failure> {
        let archive = self.unless_clone(since).await?;
        self.node.pause.check().map(|()| archive)
    }

    /// Like `archive`, for the work that continues while a rollback pauses tiering.
    pub(crate) async fn despite_pause(&self) -> Result<Rc<Archive>, Failure> {
        self.unless_clone(self.recently()).await
    }

    async fn unless_clone(&self, since: Nanos) -> Result<Rc<Archive>, Failure> {
        if self.node.is_clone.load(Relaxed) {
            return Err(Failure::Fenced(Fenced::Cloned));
        }
        self.owned(since).await
    }

    /// Opens the cluster's directory in the bucket for writing, after a check at or after `since`
    /// that this cluster owns it. Unlike `writable`, it also succeeds if this process is a clone of
    /// another broker.
    pub(crate) async fn owned(&self, since: Nanos) -> Result<Rc<Archive>, Failure> {
        let started = clock::now();
        while self.node.identity.outcome().is_none() {
            if clock::now() >= started + PROBE_TIMEOUT {
                return Err(Failure::Ended);
            }
            timer::sleep(IDENTITY_POLL).await;
        }
        self.node.identity.outcome().transpose()?;
        let archive = self.open(Some(since)).await?;
        if archive.is_fenced { Err(Failure::Fenced(Fenced::Restored)) } else { Ok(archive) }
    }

    /// This shard's client of the store.
    pub(crate) fn bucket(&self) -> Result<&Rc<Bucket>, Failure> {
        let store = self.node.store.as_ref().ok_or(Failure::NoStore)?;
        Ok(self.bucket.get_or_init(|| {
            let bucket = Bucket::new(Arc::clone(store));
            bucket.allow_reads(STORE_READS);
            bucket.allow_uploads(self.node.uploads_max + SNAPSHOT_UPLOADS);
            bucket
        }))
    }

    /// This shard's client for replication through the bucket. It has its own connections, because
    /// its requests have a time limit and must not queue behind those of tiered storage.
    pub(crate) fn transit_bucket(&self) -> Result<Rc<Bucket>, Failure> {
        if let Some(bucket) = self.transit.bucket.borrow().upgrade() {
            return Ok(bucket);
        }
        let bucket = Bucket::new(Arc::clone(self.node.store.as_ref().ok_or(Failure::NoStore)?));
        bucket.allow_reads(self.node.transit.connections);
        bucket.allow_uploads(self.node.transit.connections);
        self.transit.bucket.replace(Rc::downgrade(&bucket));
        Ok(bucket)
    }

    /// Makes the next write to the bucket first check again that this cluster owns the directory,
    /// and that the store id matches.
    pub(crate) fn doubt(&self) {
        if let Some((_, writable_at)) = &mut *self.opened.borrow_mut() {
            *writable_at = None;
        }
    }

    async fn open(&self, writable_since: Option<Nanos>) -> Result<Rc<Archive>, Failure> {
        let turn = self.opening.take(());
        turn.wait().await;
        if let Some((archive, _)) =
            self.opened.borrow().as_ref().filter(|(_, at)| *at >= writable_since)
        {
            return Ok(Rc::clone(archive));
        }
        let started = clock::now();
        if let Some((failure, _)) =
            self.failed.borrow().as_ref().filter(|(_, at)| started < *at + RETRY)
        {
            return Err(failure.clone());
        }
        let opened = async {
            let archive = Rc::new(self.open_checked().await?);
            self.opened.replace(Some((Rc::clone(&archive), None)));
            if writable_since.is_some() {
                if !archive.is_fenced {
                    self.node.probe(&archive.bucket).await?;
                }
                self.opened.replace(Some((Rc::clone(&archive), Some(started))));
            }
            Ok::<_, Failure>(archive)
        };
        let opened = Box::pin(opened).await;
        self.failed.replace(opened.as_ref().err().map(|failure| (failure.clone(), clock::now())));
        opened
    }

    /// Opens the cluster's directory in the bucket, and compares the store id in it with the id
    /// that this broker has confirmed, if there is one.
    async fn open_checked(&self) -> Result<Archive, Failure> {
        let cluster_id = self.cluster_id.get().ok_or(Failure::NoStore)?;
        let (identity, location) = (&self.node.identity, self.node.location());
        let is_confirmed = matches!(identity.outcome(), Some(Ok(_)));
        let mut archive = match Archive::open(Rc::clone(self.bucket()?), cluster_id).await {
            Err(Failure::Store(error)) if error.is_location_missing && is_confirmed => None,
            Err(Failure::Foreign(_)) => None,
            opened => opened?,
        };
        if let Some((archive, store)) = archive.as_mut().zip(self.node.source.as_ref()) {
            archive.source =
                Some(Rc::clone(self.source.get_or_init(|| Bucket::new(Arc::clone(store)))));
        }
        let id = match identity.outcome() {
            Some(Ok(id)) => id,
            outcome => {
                return archive.ok_or(outcome.and_then(Result::err).unwrap_or(Failure::Ended));
            }
        };
        let found = match &archive {
            Some(archive) => match archive.identity().await {
                Err(Failure::Foreign(_)) => None,
                found => found?,
            },
            None => None,
        };
        let failure = match archive.zip(found) {
            Some((archive, found)) if found.id == id => {
                identity.on_match();
                archive.bucket.set_anchor(archive.layout.identity());
                return Ok(archive);
            }
            Some(_) => store_identity::taken(&location, cluster_id),
            None => store_identity::missing(&location, cluster_id, id),
        };
        identity.report(&failure);
        Err(failure)
    }
}
