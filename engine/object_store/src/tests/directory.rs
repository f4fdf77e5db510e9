//! What only a directory has to get right: paths, temporary files, locks and power cuts.

use super::support::{assert_fails, body, bucket_of, on_host};
use crate::error::{ErrorKind, StoreError};
use crate::handle::Bucket;
use runtime::file::{File, OpenOptions};
use runtime::fs::{self, TemporaryDir};
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, thread};
use std::path::Path;

fn temporary() -> (TemporaryDir, String) {
    let directory = TemporaryDir::new(&std::env::temp_dir(), "bucket").unwrap();
    let url = format!("url=file://{}/root", directory.path().display());
    (directory, url)
}

#[test]
fn keys_cannot_leave_the_root_and_a_missing_root_is_an_error() {
    let (directory, url) = temporary();
    on_host(async {
        let bucket = bucket_of(&url);
        for key in ["../x", "a/../../x", "/x", "a//b", ".", "~locks/1", "a b", "a\n"] {
            assert_fails(bucket.put(key, &body(b"")).await, ErrorKind::Denied, "a key may have");
            assert_fails(bucket.get(key).await, ErrorKind::Denied, "a key may have");
            assert_fails(bucket.list(key).await, ErrorKind::Denied, "a key may have");
            assert_fails(
                bucket.delete(&[key.to_owned()]).await,
                ErrorKind::Denied,
                "a key may have",
            );
        }
        assert_fails(bucket.get("a/b").await, ErrorKind::Denied, "does not exist");
        assert_fails(bucket.list("a").await, ErrorKind::Denied, "does not exist");
        assert_fails(bucket.list_directories("").await, ErrorKind::Denied, "does not exist");
        assert_fails(bucket.swap("a/b", b"", None).await, ErrorKind::Denied, "does not exist");
        assert_fails(bucket.delete(&["a".to_owned()]).await, ErrorKind::Denied, "does not exist");
        assert!(fs::list(directory.path()).unwrap().is_empty());
        fs::replace(&directory.path().join("root"), b"").await.unwrap();
        assert_fails(bucket.get("a").await, ErrorKind::Denied, "does not exist");
    });
}

/// Runs `operation`, and replaces `root` with an empty directory when the operation has been
/// suspended `suspensions` times. Returns `None` if the operation completed before that.
async fn unmounted_during<T>(
    root: &Path,
    suspensions: usize,
    operation: impl Future<Output = T>,
) -> Option<T> {
    let (mut operation, mut polls) = (std::pin::pin!(operation), 0);
    let output = std::future::poll_fn(|context| {
        if polls == suspensions {
            fs::rename(root, &root.with_file_name("unmounted")).unwrap();
            fs::create_dir(root).unwrap();
        }
        polls += 1;
        operation.as_mut().poll(context)
    })
    .await;
    (polls > suspensions).then_some(output)
}

async fn run_operation(bucket: &Bucket, name: &str) -> Result<(), StoreError> {
    match name {
        "put" => bucket.put("c/new/object", &body(b"new")).await,
        "put at the top" => bucket.put("other/object", &body(b"new")).await,
        "swap" => {
            let (_, version) = bucket.get("c/a/1").await?.unwrap();
            bucket.swap("c/a/1", b"new", Some(&version)).await.map(drop)
        }
        "list" => bucket.list("c").await.map(|all| assert_eq!(all.len(), 3)),
        "list directories" => bucket.list_directories("c").await.map(|all| assert_eq!(all, ["a"])),
        "delete" => bucket.delete(&["c/a/1".to_owned(), "c/a/2".to_owned()]).await,
        _ => unreachable!("{name}"),
    }
}

#[test]
fn unmount_at_any_step_of_an_operation_is_reported_and_leaves_the_mount_point_empty() {
    on_host(async {
        for name in ["put", "put at the top", "swap", "list", "list directories", "delete"] {
            for suspensions in 0.. {
                let (directory, url) = temporary();
                let (root, bucket) = (directory.path().join("root"), bucket_of(&url));
                fs::create_dir(&root).unwrap();
                for key in ["c/identity", "c/a/1", "c/a/2"] {
                    bucket.put(key, &body(b"old")).await.unwrap();
                }
                bucket.set_anchor("c/identity".to_owned());
                let operation = run_operation(&bucket, name);
                let Some(result) = unmounted_during(&root, suspensions, operation).await else {
                    assert!(suspensions > 1, "{name} was never interrupted");
                    break;
                };
                let created = fs::list(&root).unwrap();
                assert!(created.is_empty(), "{name} after {suspensions} steps: {created:?}");
                match result {
                    Err(error) => assert!(error.is_anchor_missing, "{name}: {error:?}"),
                    Ok(()) => assert_applied(&root.with_file_name("unmounted"), name).await,
                }
            }
        }
    });
}

/// Asserts that an operation that succeeded has taken effect on the volume.
async fn assert_applied(volume: &Path, name: &str) {
    let (key, expected) = match name {
        "put" => ("c/new/object", Some(&b"new"[..])),
        "put at the top" => ("other/object", Some(&b"new"[..])),
        "swap" => ("c/a/1", Some(&b"new"[..])),
        "delete" => ("c/a/2", None),
        _ => return,
    };
    assert_eq!(fs::read(&volume.join(key)).await.ok().as_deref(), expected, "{name}");
}

#[test]
fn abandoned_temporary_files_are_removed_and_never_listed() {
    let (directory, url) = temporary();
    let temporaries = directory.path().join("root/~temporary");
    on_host(async {
        fs::create_dir_all(&temporaries).unwrap();
        fs::create_dir_all(&directory.path().join("root/empty/too")).unwrap();
        for name in ["1-abandoned", "1-locked"] {
            fs::replace(&temporaries.join(name), b"x").await.unwrap();
        }
        let locked = File::open(&temporaries.join("1-locked"), OpenOptions::default()).unwrap();
        assert!(locked.try_lock().unwrap());
        let bucket = bucket_of(&url);
        bucket.put("a/b", &body(b"")).await.unwrap();
        assert_eq!(fs::list(&temporaries).unwrap(), ["1-locked"]);
        assert_eq!(bucket.list("").await.unwrap().len(), 1);
        assert_eq!(bucket.list_directories("").await.unwrap(), ["a"]);
    });
}

/// Each thread has its own `Store`, so only the file locks exclude the others, as between
/// processes.
#[test]
fn concurrent_swaps_lose_no_increment() {
    let (_directory, url) = temporary();
    on_host(async { bucket_of(&url).probe("").await.unwrap() });
    let increment = |url: String| async move {
        let (bucket, mut won) = (bucket_of(&url), 0);
        while won < 15 {
            let (mut count, version) = bucket.get("a/n").await.unwrap().unzip();
            count.get_or_insert_default().push(1);
            match bucket.swap("a/n", &count.unwrap(), version.as_ref()).await {
                Ok(_) => won += 1,
                Err(error) => assert_eq!(error.kind, ErrorKind::Conflict),
            }
        }
    };
    let start =
        |url: String| thread::spawn("writer", None, move || on_host(increment(url))).unwrap();
    for writer in [url.clone(), url.clone(), url.clone()].map(start) {
        writer.join().unwrap();
    }
    on_host(async { assert_eq!(bucket_of(&url).get("a/n").await.unwrap().unwrap().0.len(), 45) });
}

#[test]
fn acknowledged_writes_survive_a_power_cut() {
    for seed in 0..20 {
        let disk = Disk::default();
        let machine = || Runtime::new(Io::Simulated(Simulation::new(disk.clone(), seed))).unwrap();
        let write = async {
            let bucket = bucket_of("url=file:///new/root");
            bucket.probe("").await.unwrap();
            bucket.put("a/b/data", &body(b"data")).await.unwrap();
            bucket.swap("a/c/head", b"head", None).await.unwrap();
        };
        machine().block_on(write).unwrap();
        disk.power_cut(seed);
        let read = async {
            let bucket = bucket_of("url=file:///new/root");
            for (key, bytes) in [("a/b/data", b"data"), ("a/c/head", b"head")] {
                assert_eq!(bucket.get(key).await.unwrap().unwrap().0, bytes, "seed {seed}");
            }
        };
        machine().block_on(read).unwrap();
    }
}
