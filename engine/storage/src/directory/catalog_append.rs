//! Adds topics to the catalog's files in place, so that the bytes written do not depend on the
//! number of existing topics. The files end up exactly as `Catalog::store` would write them.
//!
//! Invariant: every copy is durable and equal before an append, and only one is written at a time.
//! A crash can therefore tear one copy, which fails its checksum, while the others are whole.

use crate::directory::catalog::{Catalog, put_topic};
use model::{Topic, crc32c};
use runtime::fs;
use std::ops::Range;
use std::path::Path;

/// The position of the generation in the file.
const GENERATION: Range<usize> = 12..20;
const CHECKSUM_BYTES: usize = 4;

/// The bytes of a catalog, and the position of its topics in them.
pub(super) struct EncodedCatalog {
    bytes: Vec<u8>,
    /// The number of topics is in the four bytes before this range.
    topics: Range<usize>,
}

/// An append that failed. The caller must store the whole catalog instead.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotAppended {
    /// No copy has the new topics.
    Unchanged,
    /// A copy may have the new topics.
    Partial,
}

impl EncodedCatalog {
    pub(super) fn of(catalog: &Catalog) -> Option<Self> {
        let (bytes, topics) = (catalog.encode()?, encode_topics(&catalog.topics)?);
        let start = GENERATION.end + 4 + 16 * catalog.directories.len() + 4;
        assert_eq!(bytes[GENERATION], catalog.generation.to_be_bytes(), "the layout is known");
        assert!(bytes[start..].starts_with(&topics), "the topics follow the directories");
        Some(Self { bytes, topics: start..start + topics.len() })
    }

    /// The next generation of `catalog`, which `self` encodes, with these topics added.
    pub(super) fn with(&self, catalog: &Catalog, topics: &[Topic]) -> Option<Self> {
        assert_eq!(self.bytes[GENERATION], catalog.generation.to_be_bytes(), "it is current");
        let (added, Range { start, end }) = (encode_topics(topics)?, self.topics.clone());
        let mut bytes = [&self.bytes[..end], &added, &self.bytes[end..]].concat();
        let count = (catalog.topics.len() + topics.len()) as u32;
        bytes[GENERATION].copy_from_slice(&(catalog.generation + 1).to_be_bytes());
        bytes[start - 4..start].copy_from_slice(&count.to_be_bytes());
        let (body, checksum) = bytes.split_last_chunk_mut::<CHECKSUM_BYTES>()?;
        *checksum = crc32c::checksum(body).to_be_bytes();
        Some(Self { bytes, topics: start..end + added.len() })
    }

    /// Changes every copy in these directories from `self` to `next`, durably.
    pub(super) async fn append(&self, next: &Self, dirs: &[&Path]) -> Result<(), NotAppended> {
        assert_eq!(self.topics.start, next.topics.start, "only topics were added");
        assert!(self.topics.end < next.topics.end, "at least one topic was added");
        let paths = Catalog::paths(dirs);
        for path in &paths {
            if !fs::read(path).await.is_ok_and(|found| found == self.bytes) {
                return Err(NotAppended::Unchanged);
            }
        }
        let write = async |path: &Path, to: &Self| {
            let changed = [self.topics.end..to.bytes.len(), 0..self.topics.start];
            fs::patch(path, &to.bytes, &changed).await
        };
        for (number, path) in paths.iter().enumerate() {
            if write(path, next).await.is_err() {
                // The torn copy is restored first, so that no two copies are torn at once.
                for path in paths[..=number].iter().rev() {
                    write(path, self).await.map_err(|_| NotAppended::Partial)?;
                }
                return Err(NotAppended::Unchanged);
            }
        }
        Ok(())
    }
}

fn encode_topics(topics: &[Topic]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    topics.iter().try_for_each(|topic| put_topic(&mut bytes, topic))?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{TopicId, TopicName};
    use runtime::simulated::{Disk, Fault, Simulation, Verb};
    use runtime::{Io, Runtime};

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
            directories: vec![TopicId([255; 16])],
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

    async fn append() -> Result<(), NotAppended> {
        let encoded = EncodedCatalog::of(&catalog(30)).unwrap();
        let next = encoded.with(&catalog(30), &catalog(31).topics[30..]).unwrap();
        assert_eq!(Some(&next.bytes), catalog(31).encode().as_ref());
        encoded.append(&next, &[Path::new("/a")]).await
    }

    fn load(disk: &Disk) -> Catalog {
        run(Simulation::new(disk.clone(), 1), Catalog::load(&[Path::new("/a")])).unwrap().unwrap()
    }

    #[test]
    fn a_crash_at_any_step_keeps_what_was_acknowledged_or_loaded() {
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
    fn a_full_disk_or_a_corrupt_copy_leaves_the_catalog_unchanged() {
        for case in 0..5 {
            let disk = stored();
            match case {
                4 => disk.flip_bit(Path::new("/a/catalog.1"), 100, 0),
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
}
