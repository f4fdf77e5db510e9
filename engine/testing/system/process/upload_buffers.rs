//! Flips bits in the memory of a broker whose records await their upload.

use crate::common::batch;
use crate::tiered_broker::{LATEST, LATEST_TIERED, TieredBroker, directory_store, files};
use std::fs::File;
use std::os::unix::fs::FileExt;
use testkit::{eventually, unavailable};

/// The bytes at the start of a batch that the broker overwrites with its offset and leader epoch.
const ASSIGNED_BYTES: usize = 16;

/// The positions at which `bytes` has a copy of `batch`, with any offset and leader epoch.
fn positions_of(batch: &[u8], bytes: &[u8]) -> Vec<usize> {
    let found = memchr::memmem::find_iter(bytes, &batch[ASSIGNED_BYTES..]);
    found.filter_map(|at| at.checked_sub(ASSIGNED_BYTES)).collect()
}

/// Flips a bit at `position` of every copy of `batch` in the private memory of a process. The tail
/// cache is shared memory, so it stays intact.
fn flip_in_memory(pid: u32, batch: &[u8], position: usize) {
    let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"));
    let memory = memory.unwrap_or_else(|why| unavailable(format!("/proc/{pid}/mem: {why}")));
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    for (range, _) in maps.lines().filter_map(|line| line.split_once(" rw-p ")) {
        let (start, end) = range.split_once('-').unwrap();
        let [start, end] = [start, end].map(|hex| u64::from_str_radix(hex, 16).unwrap());
        let mut bytes = vec![0; (end - start) as usize];
        // The process may have unmapped the range meanwhile.
        let _ = memory.read_exact_at(&mut bytes, start);
        for at in positions_of(batch, &bytes).iter().map(|at| at + position) {
            memory.write_all_at(&[bytes[at] ^ 1], start + at as u64).unwrap();
        }
    }
}

/// The copies of `batch` in the files below the broker's directory `name` that have this extension.
fn stored(broker: &TieredBroker, (name, extension): (&str, &str), batch: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for path in files(&broker.dir.path().join(name)) {
        if path.extension().is_some_and(|found| found == extension) {
            let bytes = std::fs::read(path).unwrap();
            let copy = |at: usize| bytes[at..at + batch.len()].to_vec();
            found.extend(positions_of(batch, &bytes).into_iter().map(copy));
        }
    }
    found
}

#[test]
#[ignore = "needs access to the memory of a child process: cargo xtask check"]
fn batch_that_is_corrupt_in_the_upload_buffer_is_uploaded_from_the_disk() {
    // The last bytes of the base offset and of the leader epoch, which no CRC covers, and a record.
    for position in [7, 15, 100] {
        let settings = "weir.tail.cache.bytes=1048576 weir.remote.object.bytes=1048576 \
                        weir.remote.upload.interval.ms=100";
        let mut broker = TieredBroker::start(|dir| format!("{} {settings}", directory_store(dir)));
        let delayed = "remote.storage.enable=true remote.copy.lag.ms=9000000000000";
        assert_eq!(broker.create("t", delayed), Ok(()));
        // The later batches push the second one out of the tail cache, and so into the buffer.
        let (victim, other) = (batch(3, 500), batch(10, 10_000));
        for sent in [&other, &victim].into_iter().chain([&other; 30]) {
            assert_eq!(broker.client.produce("t", -1, sent).unwrap().0, 0);
        }
        flip_in_memory(broker.process.pid(), &victim, position);

        assert_eq!(broker.alter("remote.copy.lag.ms"), Ok(()));
        let last = broker.offset(LATEST) - 1;
        eventually("the upload", || broker.offset(LATEST_TIERED) == last);
        let on_disk = stored(&broker, ("data", "log"), &victim);
        assert_eq!(on_disk.len(), 1);
        assert!(stored(&broker, ("bucket", "data"), &victim) == on_disk, "byte {position}");
        assert!(broker.process.log().contains("A batch in memory is corrupt"), "byte {position}");
    }
}
