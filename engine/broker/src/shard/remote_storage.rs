//! The state of tiered storage that belongs to a broker and to each shard, apart from its partitions.

use crate::fetch::throttle::Throttle;
use config::RemoteConfig;
use config::logging::{info, warning};
use model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use object_store::{Bucket, ErrorKind, Store};
use remote_storage::cache::{CacheMemory, ChunkCache};
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::{Fenced, ObjectName};
use runtime::clock::{self, Nanos};
use runtime::spare_chunks::SpareChunks;
use runtime::turns::Turns;
use runtime::{random, timer};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The prefix of the objects with which a broker tests conditional writes.
const PROBE_PREFIX: &str = "probe/";
/// The broker starts without the result of the probe after this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// A writer reads the `owner` again after this time. Heads are fenced by their own swaps.
const OWNER_LIFETIME: Duration = Duration::from_secs(60);
/// After a failure to open the archive, callers get the same error for this time.
const RETRY: Duration = Duration::from_millis(500);

/// The part that all shards share.
pub(crate) struct RemoteNode {
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) cache_memory: Arc<CacheMemory>,
    pub(crate) copy_throttle: Throttle,
    pub(crate) fetch_throttle: Throttle,
    /// The number of objects that are in memory for their upload.
    pub(crate) uploads: AtomicUsize,
    pub(crate) corrupt_objects: AtomicU64,
    pub(crate) bootstraps: AtomicU64,
    is_probed: AtomicBool,
    token: OnceLock<u64>,
}

/// The part of one shard.
pub(crate) struct Remote {
    node: Arc<RemoteNode>,
    bucket: OnceCell<Rc<Bucket>>,
    cluster_id: OnceCell<String>,
    opened: RefCell<Option<(Rc<Archive>, Nanos)>>,
    failed: RefCell<Option<(Failure, Nanos)>>,
    opening: Rc<Turns<()>>,
    pub(crate) cache: Rc<ChunkCache>,
    pub(crate) trims_cache: Cell<bool>,
    /// The offsets that fetches wait for. After a failure, the value is the time of the next attempt.
    pub(crate) requested: RefCell<BTreeMap<(TopicPartition, Offset), Option<Nanos>>>,
    /// Readers of one head (no name) or one footer wait for the first one's download.
    pub(crate) reading: Rc<Turns<(TopicPartition, Option<ObjectName>)>>,
    /// The leader epoch in which a follower last started from the bucket.
    pub(crate) bootstrapped: RefCell<BTreeMap<TopicPartition, LeaderEpoch>>,
    /// On shard 0: the deleted topics whose objects may remain, with the time of the first purge.
    pub(crate) deleted_topics: RefCell<BTreeMap<TopicId, Option<Nanos>>>,
    pub(crate) noting_deletions: Rc<Turns<()>>,
    /// The queue of the partitions that are due for compaction in the bucket.
    pub(crate) compacting: Rc<Turns<()>>,
}

impl RemoteNode {
    /// Probes the store, if there is one. An unreachable store does not prevent the start, because
    /// producers do not depend on it.
    ///
    /// # Errors
    /// The store has no atomic conditional writes.
    pub(crate) async fn start(config: &RemoteConfig) -> Result<Arc<Self>, String> {
        let node = Self {
            store: config.store.clone().map(Store::new),
            cache_memory: CacheMemory::new(config.cache_bytes),
            copy_throttle: Throttle::default(),
            fetch_throttle: Throttle::default(),
            uploads: AtomicUsize::new(0),
            corrupt_objects: AtomicU64::new(0),
            bootstraps: AtomicU64::new(0),
            is_probed: AtomicBool::new(false),
            token: OnceLock::new(),
        };
        let Some(store) = &node.store else { return Ok(Arc::new(node)) };
        let (bucket, location) = (Bucket::new(Arc::clone(store)), store.location());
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

    async fn probe(&self, bucket: &Bucket) -> Result<(), Failure> {
        if !self.is_probed.load(Relaxed) {
            bucket.probe(PROBE_PREFIX).await?;
            self.is_probed.store(true, Relaxed);
        }
        Ok(())
    }

    /// The memory in which objects are assembled.
    pub(crate) fn buffers(&self) -> Arc<SpareChunks> {
        self.store.as_ref().map(|store| Arc::clone(&store.buffers)).unwrap_or_default()
    }

    /// The random number that identifies this process as a writer.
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
            cache: ChunkCache::new(Arc::clone(&node.cache_memory)),
            node,
            bucket: OnceCell::new(),
            cluster_id: OnceCell::new(),
            opened: RefCell::default(),
            failed: RefCell::default(),
            opening: Rc::default(),
            trims_cache: Cell::new(false),
            requested: RefCell::default(),
            reading: Rc::default(),
            bootstrapped: RefCell::default(),
            deleted_topics: RefCell::default(),
            noting_deletions: Rc::default(),
            compacting: Rc::default(),
        }
    }

    /// Allows access, once the broker knows its cluster.
    pub(crate) fn enable(&self, cluster_id: &str) {
        self.cluster_id.get_or_init(|| cluster_id.to_owned());
    }

    /// The archive for reading, which a fenced cluster may do too.
    pub(crate) async fn readable(&self) -> Result<Rc<Archive>, Failure> {
        let known = self.opened.borrow().clone();
        match known {
            Some((archive, _)) => Ok(archive),
            None => self.open(Nanos(0), false).await,
        }
    }

    /// The archive for writing.
    pub(crate) async fn archive(&self) -> Result<Rc<Archive>, Failure> {
        self.writable(Nanos(clock::now().0.saturating_sub(OWNER_LIFETIME.as_nanos() as u64))).await
    }

    /// The archive for writing, after a check that this cluster has owned it since the given time.
    pub(crate) async fn writable(&self, since: Nanos) -> Result<Rc<Archive>, Failure> {
        let archive = self.open(since, true).await?;
        if archive.is_fenced { Err(Failure::Fenced(Fenced::Restored)) } else { Ok(archive) }
    }

    async fn open(&self, since: Nanos, writes: bool) -> Result<Rc<Archive>, Failure> {
        let store = self.node.store.as_ref().ok_or(Failure::NoStore)?;
        let cluster_id = self.cluster_id.get().ok_or(Failure::NoStore)?;
        let bucket = self.bucket.get_or_init(|| Bucket::new(Arc::clone(store)));
        let turn = self.opening.take(());
        turn.come().await;
        let is_probed = !writes || self.node.is_probed.load(Relaxed);
        if let Some((archive, _)) =
            self.opened.borrow().as_ref().filter(|(_, at)| is_probed && *at >= since)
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
            let archive = Rc::new(Archive::open(Rc::clone(bucket), cluster_id).await?);
            self.opened.replace(Some((Rc::clone(&archive), started)));
            if writes {
                self.node.probe(bucket).await?;
            }
            Ok::<_, Failure>(archive)
        };
        let opened = Box::pin(opened).await;
        self.failed.replace(opened.as_ref().err().map(|failure| (failure.clone(), clock::now())));
        opened
    }
}
