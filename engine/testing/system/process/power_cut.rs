//! Power-loss tests on ext4, XFS and btrfs, using a block device that records every write and
//! flush.
//!
//! The device is a FUSE file behind a loop device. While a broker serves a workload, the device
//! records block writes and flushes in order, and the client records the flush count at each
//! acknowledgement. A crash image has all writes before some flush, plus any subset of later
//! writes, each dropped, torn at a 512-byte boundary, or kept. Each image is mounted and served
//! again, and must contain every batch acknowledged before that flush. A device without a volatile
//! cache receives no flushes, so each of its writes counts as one.
//!
//! The tests need root, FUSE, loop devices and mkfs; without them, the check lists them as skipped.

use crate::common::{BrokerExt, Client, batch, default_broker, require, temporary};
use fuser::{
    BackgroundSession, Config, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem,
    FopenFlags, Generation, INodeNo, LockOwner, MountOption, OpenFlags, ReplyAttr, ReplyData,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use model::crc32c;
use runtime::fs::TemporaryDir;
use runtime::random::Random;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use testkit::{Broker, Command, Process, try_eventually, unavailable};
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};

#[expect(clippy::disallowed_types, reason = "the threads of this test share its state")]
type Mutex<T> = std::sync::Mutex<T>;

/// The minimum size of an XFS file system is 300 MiB.
const DEVICE_BYTES: u64 = 320 << 20;
/// The workload stops after this many bytes, before the device is full.
const LOAD_BYTES: usize = 60 << 20;
const PARTITIONS: i32 = 6;
const IMAGE: INodeNo = INodeNo(2);

/// Whether a device has a volatile cache. The kernel takes other paths for a durable write if it has
/// none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum WriteCache {
    #[default]
    WriteBack,
    WriteThrough,
}

#[derive(Default)]
struct Device {
    cache: WriteCache,
    bytes: Vec<u8>,
    writes: Vec<(u64, Vec<u8>)>,
    /// For each flush, the number of writes that preceded it.
    flushes: Vec<usize>,
    /// While set, every write and flush fails with EIO.
    is_failing: bool,
}

impl Device {
    fn write(&mut self, offset: u64, bytes: Vec<u8>) {
        self.bytes[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        self.writes.push((offset, bytes));
        if self.cache == WriteCache::WriteThrough {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.flushes.push(self.writes.len());
    }
}

struct DeviceFs(Arc<Mutex<Device>>);

fn attributes(ino: INodeNo) -> FileAttr {
    let is_dir = ino == INodeNo::ROOT;
    FileAttr {
        ino,
        size: if is_dir { 0 } else { DEVICE_BYTES },
        blocks: DEVICE_BYTES / 512,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if is_dir { FileType::Directory } else { FileType::RegularFile },
        perm: 0o777,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

const ATTRIBUTE_TTL: Duration = Duration::from_secs(3600);

impl Filesystem for DeviceFs {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match name.to_str() {
            Some("disk") => reply.entry(&ATTRIBUTE_TTL, &attributes(IMAGE), Generation(0)),
            _ => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&ATTRIBUTE_TTL, &attributes(ino));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(1), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let device = self.0.lock().unwrap();
        let from = (offset as usize).min(device.bytes.len());
        let to = (from + size as usize).min(device.bytes.len());
        reply.data(&device.bytes[from..to]);
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut device = self.0.lock().unwrap();
        if device.is_failing {
            reply.error(Errno::EIO);
            return;
        }
        device.write(offset, data.to_vec());
        reply.written(data.len() as u32);
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let mut device = self.0.lock().unwrap();
        if device.is_failing {
            reply.error(Errno::EIO);
            return;
        }
        device.flush();
        reply.ok();
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        _: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        // The loop device uses fallocate to discard or zero a range.
        self.0.lock().unwrap().write(offset, vec![0; length.min(DEVICE_BYTES - offset) as usize]);
        reply.ok();
    }
}

fn run(program: &str, args: &[&OsStr]) -> bool {
    let mut command = Command::new(program);
    let status = command.args(args).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

/// A file system image that stays mounted until this value is dropped.
struct Mounted(PathBuf, &'static FileSystem);

impl Mounted {
    fn new(file_system: &'static FileSystem, image: &Path, at: PathBuf) -> Option<Self> {
        std::fs::create_dir_all(&at).ok()?;
        let args =
            [OsStr::new("-o"), OsStr::new(file_system.options), image.as_os_str(), at.as_os_str()];
        run("mount", &args).then(|| Self(at, file_system))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // The kernel closes the files of a killed broker's io_uring after the process has ended.
        let unmount = || run("umount", &[self.0.as_os_str()]);
        let is_unmounted = try_eventually("the unmount succeeds", unmount).is_ok();
        let (at, mkfs) = (self.0.display(), self.1.mkfs);
        assert!(is_unmounted || std::thread::panicking(), "cannot unmount {at} ({mkfs})");
        // A mount namespace that another test has created meanwhile holds a copy of the mount. The
        // next mount of the image would then share the old file system and its cached metadata.
        // Removing the mount point ends all copies.
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// The `write_cache` setting of a loop device. It outlasts the use of the device, so dropping this
/// value restores the default.
struct CacheSetting(PathBuf);

impl CacheSetting {
    fn set(mounted: &Mounted, cache: WriteCache) -> Self {
        let source = Command::new("findmnt").args(["-no", "SOURCE"]).arg(&mounted.0).output();
        let source = String::from_utf8(source.unwrap().stdout).unwrap();
        let number = source.trim().strip_prefix("/dev/loop").expect("a loop device is mounted");
        let path = PathBuf::from(format!("/sys/block/loop{number}/queue/write_cache"));
        let wanted = match cache {
            WriteCache::WriteBack => "write back",
            WriteCache::WriteThrough => "write through",
        };
        // A container's sysfs can be read-only, which matters only if the value has to change.
        let _ = std::fs::write(&path, wanted);
        if !std::fs::read_to_string(&path).is_ok_and(|found| found.trim() == wanted) {
            unavailable(format!("{} cannot be set to {wanted}", path.display()));
        }
        Self(path)
    }
}

impl Drop for CacheSetting {
    fn drop(&mut self) {
        let _ = std::fs::write(&self.0, "write back");
    }
}

fn start(dirs: impl AsRef<Path>) -> Broker {
    start_on_backend(dirs, "auto")
}

fn start_on_backend(dirs: impl AsRef<Path>, io: &str) -> Broker {
    default_broker(&["--weir.shards", "1", "--log.segment.bytes", "1048576"])
        .args(["--weir.journal.bytes", "25165824", "--weir.tail.cache.bytes", "8388608"])
        // The simulated power loss does not clear shared memory.
        .args(["--weir.tail.shared", "none", "--weir.io", io])
        .log_dirs(dirs)
        .start()
}

struct Acked {
    partition: i32,
    base: i64,
    crc: u32,
    /// The number of device flushes that had completed when the batch was acknowledged.
    flushes: usize,
}

/// Produces with acks=all for up to 1.5 s and returns the acknowledged batches.
fn load(address: &str, device: &Mutex<Device>, seed: u64) -> Vec<Acked> {
    let mut random = Random::new(seed);
    let mut client = Client::connect(address);
    client.create("t", PARTITIONS);
    let mut acked = Vec::new();
    let until = Instant::now() + Duration::from_millis(1500);
    let mut sent = 0;
    while Instant::now() < until && sent < LOAD_BYTES {
        let chosen: Vec<i32> = (0..PARTITIONS).filter(|_| random.one_in(2)).collect();
        let batches: Vec<(i32, Vec<u8>)> = chosen
            .iter()
            .map(|partition| {
                let large = random.one_in(8);
                let bytes = random.below(if large { 40_000 } else { 1_500 }) as usize;
                (*partition, batch(1 + random.below(4) as u8, bytes))
            })
            .collect();
        if batches.is_empty() {
            continue;
        }
        let views: Vec<_> = batches.iter().map(|(p, bytes)| (*p, &bytes[..])).collect();
        let frame = client.produce_frame("t", -1, &views);
        client.send(&frame);
        sent += frame.len();
        let results = client.read_produce_response().expect("the broker responds");
        let flushes = device.lock().unwrap().flushes.len();
        for (partition, error, base) in results {
            assert_eq!(error, 0, "after {sent} bytes");
            let (_, bytes) = batches.iter().find(|(p, _)| *p == partition).expect("in the request");
            acked.push(Acked { partition, base, crc: crc32c::checksum(&bytes[16..]), flushes });
        }
    }
    acked
}

/// Fetches all batches of a partition. Returns none if the power loss preceded the topic's
/// creation.
fn fetch_all(client: &mut Client, partition: i32) -> BTreeMap<i64, u32> {
    crate::common::fetch_all(client, partition, 0).0
}

/// Writes a crash image that has all writes before flush number `flush` and a random part of the
/// writes up to the next flush.
fn write_image(device: &Device, flush: usize, random: &mut Random, to: &Path) {
    let safe = device.flushes[flush];
    let pending = device.flushes.get(flush + 1).map_or(device.writes.len(), |end| *end) - safe;
    let until = safe + random.below(pending as u64 + 1) as usize;
    let mut file = std::fs::File::create(to).unwrap();
    file.set_len(DEVICE_BYTES).unwrap();
    let style = random.below(3);
    for (number, (offset, bytes)) in device.writes[..until].iter().enumerate() {
        let kept = match if number < safe {
            2
        } else if style < 2 {
            style
        } else {
            random.below(3)
        } {
            0 => 0,
            1 => (random.below(bytes.len() as u64 / 512 + 1) * 512) as usize,
            _ => bytes.len(),
        };
        file.seek(SeekFrom::Start(*offset)).unwrap();
        file.write_all(&bytes[..kept]).unwrap();
    }
}

fn mount_device(dir: &Path) -> Option<(BackgroundSession, Arc<Mutex<Device>>)> {
    let at = dir.join("fuse");
    std::fs::create_dir_all(&at).ok()?;
    let bytes = vec![0; DEVICE_BYTES as usize];
    let device = Arc::new(Mutex::new(Device { bytes, ..Device::default() }));
    let mut config = Config::default();
    config.mount_options = vec![MountOption::FSName("weir-device".to_owned())];
    let session = fuser::spawn_mount(DeviceFs(Arc::clone(&device)), &at, &config).ok()?;
    Some((session, device))
}

/// A file system type under test.
struct FileSystem {
    mkfs: &'static str,
    mkfs_args: &'static [&'static str],
    /// Mount options. Every crash image has the UUID of the device that it was made from.
    options: &'static str,
}

const EXT4: FileSystem =
    FileSystem { mkfs: "mkfs.ext4", mkfs_args: &["-q", "-F"], options: "loop" };
const XFS: FileSystem =
    FileSystem { mkfs: "mkfs.xfs", mkfs_args: &["-q", "-f"], options: "loop,nouuid" };
const BTRFS: FileSystem =
    FileSystem { mkfs: "mkfs.btrfs", mkfs_args: &["-q", "-f"], options: "loop" };

/// A file system on a recording device, mounted until this value is dropped.
struct Disk {
    mounted: Mounted,
    session: BackgroundSession,
    device: Arc<Mutex<Device>>,
    dir: TemporaryDir,
}

impl Disk {
    /// Creates and mounts the file system. If this machine does not allow that, the test ends as
    /// [`unavailable`].
    fn mount(file_system: &'static FileSystem) -> Self {
        let dir = temporary();
        let Some((session, device)) = mount_device(dir.path()) else {
            unavailable("FUSE cannot be mounted here");
        };
        let disk = dir.path().join("fuse/disk");
        require(Command::new(file_system.mkfs).args(file_system.mkfs_args).arg(&disk));
        let mounted = Mounted::new(file_system, &disk, dir.path().join("mnt"))
            .unwrap_or_else(|| unavailable("loop devices cannot be mounted here"));
        // A test that was killed may have left the loop device without a cache.
        drop(CacheSetting::set(&mounted, WriteCache::WriteBack));
        Self { mounted, session, device, dir }
    }
}

#[test]
#[ignore = "needs root, unshare and mkfs.ext4: cargo xtask check"]
fn rewritten_image_is_read_again_although_another_namespace_has_copied_its_mount() {
    let dir = temporary();
    let image = dir.path().join("crash.img");
    let mount_empty = || {
        std::fs::File::create(&image).unwrap().set_len(16 << 20).unwrap();
        require(Command::new(EXT4.mkfs).args(["-q", "-F", "-F"]).arg(&image));
        Mounted::new(&EXT4, &image, dir.path().join("crash"))
            .unwrap_or_else(|| unavailable("loop devices cannot be mounted here"))
    };
    let first = mount_empty();
    std::fs::write(first.0.join("stale"), "").unwrap();
    require(Command::new("unshare").args(["--mount", "true"]));
    let mut holder = Command::new("unshare");
    holder.args(["--mount", "sh", "-c", "echo; exec cat"]);
    let mut holder = Process::spawn(holder.stdin(Stdio::piped()).stdout(Stdio::piped())).unwrap();
    holder.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    drop(first);
    assert!(!mount_empty().0.join("stale").exists());
}

#[test]
#[ignore = "needs root, FUSE and mkfs.ext4: cargo xtask check"]
fn disk_failure_takes_only_its_log_dir_offline() {
    let Disk { mounted, session, device, dir } = Disk::mount(&EXT4);
    let sound = dir.path().join("sound");
    let dirs = format!("{},{}", mounted.0.join("data").display(), sound.display());
    let broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", PARTITIONS);
    let bytes = batch(3, 500);
    let produce = |client: &mut Client| -> Vec<i16> {
        let all: Vec<_> = (0..PARTITIONS).map(|partition| (partition, &bytes[..])).collect();
        let frame = client.produce_frame("t", -1, &all);
        client.send(&frame);
        let mut errors = vec![0; PARTITIONS as usize];
        for (partition, error, _) in client.read_produce_response().expect("the broker responds") {
            errors[partition as usize] = error;
        }
        errors
    };
    assert_eq!(produce(&mut client), [0; PARTITIONS as usize]);
    device.lock().unwrap().is_failing = true;
    let refused = model::ErrorCode::KafkaStorageError.code();
    let errors = produce(&mut client);
    let failed: Vec<usize> =
        (0..errors.len()).filter(|partition| errors[*partition] == refused).collect();
    assert_eq!(failed.len(), PARTITIONS as usize / 2, "{errors:?}");
    device.lock().unwrap().is_failing = false;
    assert_eq!(produce(&mut client), errors, "a disk that failed is not tried again");
    for partition in (0..PARTITIONS).filter(|partition| !failed.contains(&(*partition as usize))) {
        assert_eq!(fetch_all(&mut client, partition).len(), 3, "other partitions work");
    }
    drop(broker);
    drop(mounted);
    // After a remount and a restart, all acknowledged batches are present.
    let disk = dir.path().join("fuse/disk");
    let mounted = Mounted::new(&EXT4, &disk, dir.path().join("mnt")).expect("ext4 recovers");
    let broker = start(&dirs);
    let mut client = broker.client();
    for partition in 0..PARTITIONS {
        let found = fetch_all(&mut client, partition).len();
        let acknowledged = if failed.contains(&(partition as usize)) { 1 } else { 3 };
        assert!(found >= acknowledged, "partition {partition}: {found}");
    }
    assert_eq!(produce(&mut client), [0; PARTITIONS as usize]);
    drop(broker);
    drop(mounted);
    drop(session);
}

/// A record produced with acks=1 is fsynced when `flush.ms` or `flush.messages` require it, or
/// immediately with `weir.durability=disk`. Without these configs, it is not fsynced.
#[test]
#[ignore = "needs root, FUSE and mkfs.ext4: cargo xtask check"]
fn flush_settings_sync_written_records() {
    let Disk { mounted, session, device, .. } = Disk::mount(&EXT4);
    let broker = start(mounted.0.join("data"));
    let mut client = broker.client();
    let bytes = batch(3, 500);
    let mut create = |name: &str, value: &str| {
        let config = CreatableTopicConfig { name: name.to_owned(), value: Some(value.to_owned()) };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: Some(1),
            configs: vec![config],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response: CreateTopicsResponse = client.call(&request, 7);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        assert_eq!(client.produce(name, 1, &bytes), Some((0, 0)), "creates the files");
    };
    // The last config, `segment.bytes`, causes no fsync and serves as the experiment's control.
    let settings = [
        ("flush.ms", "50"),
        ("flush.messages", "3"),
        ("weir.durability", "disk"),
        ("segment.bytes", "1048576"),
    ];
    settings.iter().for_each(|(name, value)| create(name, value));
    let flushes = || device.lock().unwrap().flushes.len();
    let mut after = |name: &str| {
        std::thread::sleep(Duration::from_millis(300));
        let before = flushes();
        assert_eq!(client.produce(name, 1, &bytes).map(|(error, _)| error), Some(0));
        std::thread::sleep(Duration::from_millis(300));
        flushes() - before
    };
    for (name, _) in &settings[..3] {
        assert!(after(name) > 0, "{name}");
    }
    // The file system commits its journal every few seconds, so only some attempts see no flush.
    assert!((0..5).any(|_| after("segment.bytes") == 0), "no config requires an fsync");
    drop(broker);
    drop(mounted);
    drop(session);
}

#[test]
#[ignore = "needs root, FUSE and mkfs.ext4: cargo xtask check"]
fn acknowledged_data_survives_a_power_cut_on_ext4() {
    survives_power_cuts(&EXT4, WriteCache::WriteBack, "auto", 12);
}

#[test]
#[ignore = "needs root, FUSE and mkfs.xfs: cargo xtask check"]
fn acknowledged_data_survives_a_power_cut_on_xfs() {
    survives_power_cuts(&XFS, WriteCache::WriteBack, "auto", 4);
}

/// In this combination, a direct write with RWF_DSYNC through io_uring is not durable.
#[test]
#[ignore = "needs root, FUSE and mkfs.btrfs: cargo xtask check"]
fn acknowledged_data_survives_a_power_cut_on_btrfs_without_a_volatile_cache() {
    survives_power_cuts(&BTRFS, WriteCache::WriteThrough, "auto", 4);
}

/// Every combination of a file system, a kind of device and an I/O back end.
mod matrix {
    macro_rules! combinations {
        ($($test:ident: $file_system:ident, $cache:ident, $io:literal;)*) => {$(
            #[test]
            #[ignore = "needs root, FUSE and mkfs: cargo xtask check --long --parts backends"]
            fn $test() {
                super::survives_power_cuts(&super::$file_system, super::WriteCache::$cache, $io, 12);
            }
        )*};
    }

    combinations! {
        ext4_write_back_on_io_uring: EXT4, WriteBack, "uring";
        ext4_write_back_on_epoll: EXT4, WriteBack, "epoll";
        ext4_write_through_on_io_uring: EXT4, WriteThrough, "uring";
        ext4_write_through_on_epoll: EXT4, WriteThrough, "epoll";
        xfs_write_back_on_io_uring: XFS, WriteBack, "uring";
        xfs_write_back_on_epoll: XFS, WriteBack, "epoll";
        xfs_write_through_on_io_uring: XFS, WriteThrough, "uring";
        xfs_write_through_on_epoll: XFS, WriteThrough, "epoll";
        btrfs_write_back_on_io_uring: BTRFS, WriteBack, "uring";
        btrfs_write_back_on_epoll: BTRFS, WriteBack, "epoll";
        btrfs_write_through_on_io_uring: BTRFS, WriteThrough, "uring";
        btrfs_write_through_on_epoll: BTRFS, WriteThrough, "epoll";
    }
}

/// Produces on the file system, then simulates power cuts and asserts that the disk image of each
/// one has every batch acknowledged before the cut. Checks `images` images, or the number in
/// `WEIR_IMAGES` if that is set. `io` is the value of `weir.io`.
fn survives_power_cuts(file_system: &'static FileSystem, cache: WriteCache, io: &str, images: u64) {
    if io == "uring"
        && let Err(why) = runtime::check_uring()
    {
        unavailable(why);
    }
    let number = |name: &str| std::env::var(name).ok().and_then(|n| n.parse().ok());
    let (images, seed) =
        (number("WEIR_IMAGES").unwrap_or(images), number("WEIR_SEED").unwrap_or(1));
    let Disk { mounted, session, device, dir } = Disk::mount(file_system);
    device.lock().unwrap().cache = cache;
    let setting = CacheSetting::set(&mounted, cache);
    let broker = start_on_backend(mounted.0.join("data"), io);
    let before = device.lock().unwrap().flushes.len();
    let acked = load(&broker.address, &device, seed);
    drop(broker);
    drop(setting);
    drop(mounted);
    // The file system can outlive its unmount, as in a mount namespace that has copied the mount.
    let removed = Device { is_failing: true, ..Device::default() };
    let device = std::mem::replace(&mut *device.lock().unwrap(), removed);
    drop(session);
    let mut random = Random::new(seed);
    let (mut checked, image) = (0, dir.path().join("crash.img"));
    for number in 0..images {
        let flush = before + random.below((device.flushes.len() - before) as u64) as usize;
        write_image(&device, flush, &mut random, &image);
        let mounted = Mounted::new(file_system, &image, dir.path().join("crash"));
        let mounted = mounted.expect("the file system recovers");
        let broker = start_on_backend(mounted.0.join("data"), io);
        let mut client = broker.client();
        let found: Vec<_> = (0..PARTITIONS).map(|p| fetch_all(&mut client, p)).collect();
        for acked in acked.iter().filter(|acked| acked.flushes <= flush + 1) {
            assert_eq!(
                found[acked.partition as usize].get(&acked.base),
                Some(&acked.crc),
                "seed {seed}, image {number}, cut after flush {flush}: partition {}, offset {}",
                acked.partition,
                acked.base
            );
            checked += 1;
        }
        drop(broker);
    }
    println!(
        "{}, {cache:?}, weir.io={io}: {images} crash images of {} writes and {} flushes: {checked} acknowledged batches found; seed {seed}",
        file_system.mkfs,
        device.writes.len(),
        device.flushes.len()
    );
    assert!(checked > 0, "some batch was acknowledged before a power loss");
}
