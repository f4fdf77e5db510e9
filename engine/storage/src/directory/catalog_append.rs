//! Appends a change to the catalog's files, so that the bytes written do not depend on the size of
//! the catalog.
//!
//! Invariant: every copy is durable and equal before an append, and only one is written at a time.
//! A crash can therefore tear one copy, while the others are whole.

use crate::directory::catalog::Catalog;
use runtime::buffer::ChunkWriter;
use runtime::file::{File, OpenOptions};
use std::path::{Path, PathBuf};

/// The result of a failed append of a change to the catalog files. The caller must store the whole
/// catalog instead.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotAppended {
    /// No catalog file contains the change.
    Unchanged,
    /// Some catalog files may contain the change, because truncating it away failed.
    Partial,
}

/// Appends an encoded change to every catalog file in these log directories. Each file must be
/// `length` bytes long before the append.
pub(super) async fn append(dirs: &[&Path], length: u64, change: &[u8]) -> Result<(), NotAppended> {
    let paths = Catalog::paths(dirs);
    assert!(paths.len() >= 2, "another copy outlasts a torn write");
    assert!(length > 0 && !change.is_empty(), "a change follows a whole catalog");
    // All files are opened first, so that a lack of descriptors cannot prevent the rollback.
    let open = |path| {
        let file = File::open(path, OpenOptions { write: true, ..OpenOptions::default() }).ok()?;
        (file.len().ok()? == length).then_some(file)
    };
    let files: Option<Vec<File>> = paths.iter().map(PathBuf::as_path).map(open).collect();
    let files = files.ok_or(NotAppended::Unchanged)?;
    for (number, file) in files.iter().enumerate() {
        if write(file, length, change).await.is_ok() {
            continue;
        }
        // Truncate the file whose write failed first, so that no two files are torn at once.
        for file in files[..=number].iter().rev() {
            truncate(file, length).await.map_err(|_| NotAppended::Partial)?;
        }
        return Err(NotAppended::Unchanged);
    }
    Ok(())
}

async fn write(file: &File, position: u64, bytes: &[u8]) -> std::io::Result<()> {
    let mut writer = ChunkWriter::with_capacity(bytes.len());
    writer.append(bytes);
    file.write_at(&mut vec![writer.disk_range(0..bytes.len())], position, false).await?;
    file.sync(true).await
}

async fn truncate(file: &File, length: u64) -> std::io::Result<()> {
    file.set_len(length)?;
    file.sync(false).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{DirectoryId, Topic, TopicId, TopicName};
    use runtime::simulated::{Disk, Fault, Simulation, Verb};
    use runtime::{Io, Runtime, fs};

    fn run<T>(simulation: Simulation, work: impl Future<Output = T>) -> Option<T> {
        Runtime::new(Io::Simulated(simulation)).unwrap().block_on(work).into_iter().next()
    }

    fn catalog(count: u8) -> Catalog {
        let topic = |n: u8| Topic {
            id: TopicId([n; 16]),
            name: TopicName::new(&format!("{n:0200}")).unwrap(),
            partitions: 1,
            settings: [("retention.ms".to_owned(), "1".to_owned())].into(),
        };
        Catalog {
            generation: count.into(),
            directories: vec![DirectoryId([255; 16])],
            topics: (0..count).map(topic).collect(),
            secured: vec![vec![7; 5000]].into(),
            ..Catalog::default()
        }
    }

    fn stored() -> Disk {
        let disk = Disk::default();
        run(Simulation::new(disk.clone(), 1), async {
            fs::create_dir_all(Path::new("/a")).unwrap();
            fs::sync_dir(Path::new("/")).await.unwrap();
            catalog(30).store(&[Path::new("/a")]).await.unwrap();
        });
        disk
    }

    fn change(count: u8) -> Vec<u8> {
        catalog(count - 1).change_to(&catalog(count)).unwrap().encode(count.into()).unwrap()
    }

    async fn append() -> Result<(), NotAppended> {
        let length = catalog(30).encode().unwrap().len() as u64;
        super::append(&[Path::new("/a")], length, &change(31)).await
    }

    fn load(disk: &Disk) -> Catalog {
        run(Simulation::new(disk.clone(), 1), Catalog::load(&[Path::new("/a")])).unwrap().unwrap()
    }

    #[test]
    fn catalog_change_that_was_acknowledged_or_loaded_survives_a_crash_at_any_append_step() {
        for seed in 0..12 {
            for step in 1.. {
                let disk = stored();
                let result = run(Simulation::new(disk.clone(), seed).stopping_at(step), append());
                let loaded = (seed % 2 == 0).then(|| {
                    disk.kill();
                    load(&disk)
                });
                disk.power_cut(seed);
                let is_promised = result.is_some() || loaded == Some(catalog(31));
                let found = load(&disk);
                let is_whole = found == catalog(31) || (!is_promised && found == catalog(30));
                assert!(is_whole, "seed {seed}, step {step}");
                if result.is_some() {
                    break;
                }
            }
        }
    }

    #[test]
    fn append_to_a_full_disk_or_a_truncated_catalog_file_leaves_the_catalog_unchanged() {
        for case in 0..3 {
            let disk = stored();
            match case {
                2 => {
                    _ = run(
                        Simulation::new(disk.clone(), 1),
                        fs::replace(Path::new("/a/catalog.1"), b"short"),
                    )
                }
                after => {
                    let path = "catalog".to_owned();
                    disk.add_fault(Fault { verb: Verb::Write, path, after, times: 1, errno: 28 });
                }
            }
            let result = run(Simulation::new(disk.clone(), 1), append());
            assert_eq!(result, Some(Err(NotAppended::Unchanged)), "case {case}");
            disk.power_cut(case);
            assert!(load(&disk) == catalog(30), "case {case}");
        }
    }

    #[test]
    fn append_that_runs_out_of_file_descriptors_leaves_the_catalog_unchanged() {
        for after in 0..2 {
            let (disk, path) = (stored(), "catalog".to_owned());
            disk.add_fault(Fault { verb: Verb::Open, path, after, times: 1000, errno: 24 });
            let result = run(Simulation::new(disk.clone(), 1), append());
            assert_eq!(result, Some(Err(NotAppended::Unchanged)), "after {after} files");
            disk.clear_faults();
            assert!(load(&disk) == catalog(30), "after {after} files");
        }
    }

    #[test]
    fn corrupt_acknowledged_catalog_change_is_not_mistaken_for_a_torn_write() {
        let bytes = [catalog(30).encode().unwrap(), change(31), change(32)].concat();
        let (first, last) = (bytes.len() - change(32).len() - 9, bytes.len() - 9);
        for (flips, expected) in [
            ([last, 0], Some(31)),
            ([first, 0], None),
            ([last, last], None),
            ([first, last], Some(31)),
        ] {
            let loaded = run(Simulation::new(stored(), 1), async {
                for (path, at) in Catalog::paths(&[Path::new("/a")]).iter().zip(flips) {
                    let mut corrupt = bytes.clone();
                    corrupt[at] ^= 1;
                    fs::replace(path, &corrupt).await.unwrap();
                }
                Catalog::load(&[Path::new("/a")]).await.ok()
            });
            assert!(loaded.unwrap() == expected.map(catalog), "{flips:?}");
        }
        assert!(Catalog::decode(&bytes) == Some(catalog(32)));
    }
}
