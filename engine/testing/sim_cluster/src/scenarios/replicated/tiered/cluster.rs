//! Brokers with an object store, whose invariants are checked before each request to it.

use crate::models::bucket_checker::BucketChecker;
use crate::scenarios::replicated::Run;
use crate::shape::TopicSettings;
use crate::shared::Shared;
use fake_store::{FakeStore, Fault, Operation, Request};
use model::{Offset, TopicPartition};
use runtime::simulated::Disk;
use runtime::socket::Listener;
use runtime::world::MachineNumber;
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

pub(crate) const STORE: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 202)), 9000);

/// Broker settings with sizes and intervals so small that a few records go through every stage of
/// tiered storage, such as upload, local eviction and deletion, within a second.
const SMALL: [(&str, &str); 9] = [
    ("log.segment.bytes", "1024"),
    ("log.retention.ms", "-1"),
    ("log.retention.check.interval.ms", "40"),
    ("weir.remote.object.bytes", "1024"),
    ("weir.remote.upload.interval.ms", "100"),
    ("weir.remote.cache.bytes", "1048576"),
    ("weir.remote.delete.delay.ms", "100"),
    ("weir.remote.deleted.topic.retention.ms", "100"),
    ("remote.log.manager.task.interval.ms", "20"),
];

/// The settings of a tiered topic that deletes each local segment as soon as the bucket has its
/// records.
pub(super) fn tiered_topic() -> TopicSettings {
    vec![("remote.storage.enable", "true".to_owned()), ("local.retention.bytes", "1".to_owned())]
}

/// The settings of a broker whose store is at this address.
pub(crate) fn settings_for(store: SocketAddr) -> Vec<(&'static str, String)> {
    let access = [
        ("weir.remote.storage.url", format!("s3://{}/", fake_store::BUCKET)),
        ("weir.remote.storage.endpoint", format!("http://{store}")),
        ("weir.remote.storage.region", fake_store::REGION.to_owned()),
        ("weir.remote.storage.access.key.id", fake_store::ACCESS_KEY_ID.to_owned()),
        ("weir.remote.storage.secret.access.key", fake_store::SECRET_ACCESS_KEY.to_owned()),
    ];
    access.into_iter().chain(SMALL.map(|(name, value)| (name, value.to_owned()))).collect()
}

/// A simulated cluster of brokers, its fake object store, and the checker of that store's
/// invariants.
pub(super) struct Cluster {
    pub(super) run: Run,
    pub(super) store: FakeStore,
    pub(super) store_machine: MachineNumber,
    pub(super) checker: Rc<RefCell<BucketChecker>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The store's fault callback holds a clone of the store, so clear it to break the cycle.
        if !std::thread::panicking() {
            self.store.clear_faults();
        }
    }
}

impl Cluster {
    /// Adds a fake object store to a simulated cluster whose brokers have not started. The broker
    /// settings already in `run` take precedence over those for the store.
    pub(super) fn around(mut run: Run, store: FakeStore) -> Self {
        run.settings.splice(..0, settings_for(STORE));
        let store_machine = run.world.add_machine(STORE.ip(), Disk::default());
        let mut cluster = Self { run, store, store_machine, checker: Rc::default() };
        cluster.start_store();
        cluster.heal_store();
        cluster
    }

    /// Starts the store's server. The objects outlive it.
    pub(super) fn start_store(&mut self) {
        let store = self.store.clone();
        let serve = async move || {
            store.serve(Listener::bind(STORE, false).expect("the port is free")).await;
        };
        self.run.world.start(self.store_machine, serve);
    }

    /// Installs the function that chooses the fault of each request.
    pub(super) fn set_faults(&self, mut choose: impl FnMut(&Request) -> Option<Fault> + 'static) {
        let (store, checker) = (self.store.clone(), Rc::clone(&self.checker));
        let shared = Rc::clone(&self.run.shared);
        self.store.set_faults(move |request| {
            if request.key.contains("/transit/") {
                spoil(&store, request, &shared);
            } else if request.operation != Operation::Get {
                checker.borrow_mut().check(&store);
            }
            choose(request)
        });
    }

    pub(super) fn heal_store(&self) {
        self.set_faults(|_| None);
    }

    /// Checks the object store's invariants now, and returns the data objects that no head object
    /// (a partition's manifest in the bucket) names.
    pub(super) fn orphans(&self) -> Vec<String> {
        self.checker.borrow_mut().check(&self.store);
        self.checker.borrow().orphans(&self.store)
    }

    pub(super) fn until_swept(&mut self) {
        let (store, checker) = (self.store.clone(), Rc::clone(&self.checker));
        let shared = Rc::clone(&self.run.shared);
        self.run.wait("a sweep", |_| {
            checker.borrow_mut().check(&store);
            let orphans = checker.borrow().orphans(&store);
            shared.set_activity(500, format!("the orphans are {orphans:?}"));
            orphans.is_empty()
        });
    }
}

/// A replica's local log start offset, according to its segment files and its file `start`. With a
/// journal, those files may lag or be missing.
pub(super) fn local_start(run: &Run, broker: i32, id: TopicPartition) -> Option<Offset> {
    let (disk, directory) = (&run.members[broker as usize - 1].disk, id.to_string());
    let mut files = disk.files();
    files.retain(|(path, _)| path.parent().is_some_and(|parent| parent.ends_with(&directory)));
    let bases = files.iter().filter_map(|(path, _)| {
        path.file_name()?.to_str()?.strip_suffix(".log")?.parse::<i64>().ok()
    });
    // The file `start` ends with the offset and a CRC.
    let recorded =
        files.iter().find(|(path, _)| path.ends_with("start")).and_then(|(path, size)| {
            let bytes = (size.checked_sub(12)?..size - 4).map(|at| disk.byte_at(path, at));
            Some(i64::from_be_bytes(bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()?))
        });
    bases.min().max(recorded).map(Offset)
}

/// Sometimes deletes, corrupts or shifts the bytes of an object in transit just before it is read.
fn spoil(store: &FakeStore, request: &Request, shared: &Shared) {
    let Some((range, mut bytes)) = request.range.clone().zip(store.get(&request.key)) else {
        return;
    };
    shared.count(|outcome| outcome.downloads += 1);
    if !shared.one_in(8) {
        return;
    }
    shared.count(|outcome| outcome.spoiled_objects += 1);
    let at = (range.start + shared.below(range.end - range.start)) as usize;
    match shared.below(6) {
        0 => {
            store.remove(&request.key);
            return;
        }
        1 => bytes.truncate(at),
        // The range then holds another follower's response.
        2 => {
            // An earlier fault may have truncated the object.
            let shift = bytes.len().min(range.start as usize);
            bytes.rotate_left(shift);
        }
        _ => bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1),
    }
    store.insert(&request.key, bytes);
}
