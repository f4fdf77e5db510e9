//! The superblock: the file with the identity of a log directory, and the versions of the formats
//! in it.
//!
//! Two things are versioned separately: the journal, and the assignment of group ids and
//! transactional IDs to partitions of the internal topics. The directory's format version follows
//! from the two: it is the oldest one whose releases read both correctly, so older releases refuse
//! the directory.

use crate::journal::known::{KnownJournal, KnownJournals};
use model::{BrokerId, DirectoryId, TopicId, crc32c};

const MAGIC: &[u8; 8] = b"WEIRSUPR";
/// The newest format that this release reads. It stores `Versions` in fields of their own.
pub const FORMAT_VERSION: u32 = 7;
/// The oldest format that this release reads. docs/internals/storage-format.md lists them all.
const FORMAT_VERSION_MIN: u32 = 2;
/// The journal format version that this release writes. In version 2, an entry that voids a
/// partition's earlier entries applies only to its own shard's journal. A reader of version 1
/// applies it to other shards' journals too, and drops their records.
pub const JOURNAL_VERSION: u32 = 2;
/// The length of a superblock of version 2 or 3, without the checksum. Later versions start with
/// the same fields.
const FIXED_BYTES: usize = 61;
const BLOCK_BYTES: usize = model::limits::DISK_BLOCK_BYTES;
const KNOWN_JOURNAL_BYTES: usize = 20;
const VERSIONS_BYTES: usize = 5;

/// The versions of the stored data that change independently of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Whether every group id and transactional ID is stored in the partition of its internal topic
    /// that Apache Kafka would choose, so that none awaits migration.
    pub keys_are_placed: bool,
    /// The newest version of any journal entry in the directory.
    pub journal: u32,
}

impl Versions {
    /// The versions of a directory that this release creates. They are those of format 6.
    pub(super) const CURRENT: Self = Self { keys_are_placed: true, journal: JOURNAL_VERSION };
    /// The versions that the directory formats up to 5 imply.
    const LEGACY: Self = Self { keys_are_placed: false, journal: 1 };

    /// The oldest directory format version that this release can write and whose releases correctly
    /// read data with these versions.
    pub(super) fn format(self) -> u32 {
        match self {
            Self::LEGACY => 5,
            Self { keys_are_placed: true, journal: 2 } => 6,
            _ => FORMAT_VERSION,
        }
    }

    /// Decodes the versions from `fields`, the superblock bytes after the list of journals. Formats
    /// up to 6 have no such fields and imply their versions.
    fn decode(format: u32, fields: &[u8]) -> Result<Self, String> {
        let (journal, keys_are_placed) = match (format, fields.first_chunk::<VERSIONS_BYTES>()) {
            (..=5, _) => return Ok(Self::LEGACY),
            (6, _) => (2, true),
            (_, Some([journal @ .., placed])) => (u32::from_be_bytes(*journal), *placed == 1),
            (_, None) => return Err("the superblock is truncated; restore it from a backup".into()),
        };
        if journal > JOURNAL_VERSION {
            return Err(format!(
                "the directory has journal version {journal}, and this release reads versions up \
                 to {JOURNAL_VERSION}; use the release that wrote it, or choose another --log.dirs"
            ));
        }
        Ok(Self { keys_are_placed, journal })
    }
}

/// The identity and state of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// The directory format version in which this superblock was last read or written.
    pub format_version: u32,
    /// The versions of the stored data, which determine `format_version` at the next write.
    pub versions: Versions,
    /// A counter that increases with each write of the superblock. Of the two superblock files, the
    /// valid one with the higher value wins.
    pub generation: u64,
    /// The cluster that owns the directory.
    pub cluster_id: TopicId,
    /// The node that owns the directory.
    pub node_id: BrokerId,
    /// The id of this directory.
    pub directory_id: DirectoryId,
    /// Increases with each start. A standalone broker uses it as the leader epoch of new appends.
    pub incarnation: u32,
    /// Whether the last stop was clean.
    pub clean: bool,
    /// The journals that recovery must find.
    pub journals: KnownJournals,
    /// When the node first started after a release up to 0.2.0, in milliseconds since the Unix
    /// epoch, or -1 if none has used it. Those releases ignore the field and write 0.
    pub upgraded_ms: i64,
}

impl Superblock {
    /// Encodes the superblock as whole blocks that end with the checksum.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(BLOCK_BYTES);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.format_version.to_be_bytes());
        out.extend_from_slice(&self.generation.to_be_bytes());
        out.extend_from_slice(&self.cluster_id.0);
        out.extend_from_slice(&self.node_id.0.to_be_bytes());
        out.extend_from_slice(&self.directory_id.0);
        out.extend_from_slice(&self.incarnation.to_be_bytes());
        out.push(u8::from(self.clean));
        assert_eq!(out.len(), FIXED_BYTES);
        out.extend_from_slice(&(self.journals.journals.len() as u32).to_be_bytes());
        out.extend_from_slice(&self.journals.start.to_be_bytes());
        for journal in &self.journals.journals {
            out.extend_from_slice(&journal.shard.to_be_bytes());
            out.extend_from_slice(&journal.id.to_be_bytes());
            out.extend_from_slice(&journal.sequence.to_be_bytes());
        }
        if self.format_version >= FORMAT_VERSION {
            out.extend_from_slice(&self.versions.journal.to_be_bytes());
            out.push(u8::from(self.versions.keys_are_placed));
        } else {
            out.extend_from_slice(&[0; VERSIONS_BYTES]);
        }
        out.extend_from_slice(&self.upgraded_ms.to_be_bytes());
        out.resize((out.len() + 4).next_multiple_of(BLOCK_BYTES) - 4, 0);
        let crc = crc32c::checksum(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        assert!(Self::is_intact(&out), "the encoded superblock passes its checksum");
        out
    }

    /// Whether the magic and the checksum are valid, in any format version.
    pub(super) fn is_intact(bytes: &[u8]) -> bool {
        bytes.starts_with(MAGIC)
            && bytes
                .split_last_chunk::<4>()
                .is_some_and(|(body, crc)| u32::from_be_bytes(*crc) == crc32c::checksum(body))
    }

    /// Whether a newer release wrote this superblock. That is not corruption, so the directory is
    /// refused even if the other superblock file is readable.
    pub(super) fn is_newer(bytes: &[u8]) -> bool {
        let version = bytes.strip_prefix(MAGIC).and_then(|rest| rest.first_chunk::<4>());
        version.is_some_and(|version| u32::from_be_bytes(*version) >= FORMAT_VERSION)
            && Self::is_intact(bytes)
            && Self::decode(bytes).is_err()
    }

    /// Decodes one of a log directory's two superblock files. Arbitrary input is safe.
    ///
    /// # Errors
    /// A description of the defect, with the remedy.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.get(..8) != Some(MAGIC) {
            return Err("the path is not a Weir data directory; choose another --log.dirs".into());
        }
        let u32_at = |at: usize| {
            bytes.get(at..at + 4).map(|b| u32::from_be_bytes(b.try_into().expect("4 bytes")))
        };
        let version = u32_at(8).unwrap_or(0);
        let fits = if version < 4 {
            bytes.len() == FIXED_BYTES + 4
        } else {
            bytes.len() >= BLOCK_BYTES && bytes.len().is_multiple_of(BLOCK_BYTES)
        };
        let whole = fits
            && bytes
                .split_last_chunk::<4>()
                .is_some_and(|(body, crc)| u32::from_be_bytes(*crc) == crc32c::checksum(body));
        if !(FORMAT_VERSION_MIN..=FORMAT_VERSION).contains(&version) {
            return Err(format!(
                "the directory has format version {version}, and this release reads versions \
                 {FORMAT_VERSION_MIN} to {FORMAT_VERSION}; use the release that wrote it, or \
                 choose another --log.dirs"
            ));
        }
        if !whole {
            return Err(
                "the superblock is corrupt and its other copy is missing or corrupt too; restore \
                 the directory from a backup"
                    .into(),
            );
        }
        let (mut journals, mut at) = (Vec::new(), FIXED_BYTES + 8);
        let start = if version < 4 { 0 } else { u32_at(FIXED_BYTES + 4).expect("length checked") };
        let count = if version < 4 { 0 } else { u32_at(FIXED_BYTES).expect("length checked") };
        for _ in 0..count {
            let Some(entry) = bytes[..bytes.len() - 4].get(at..at + KNOWN_JOURNAL_BYTES) else {
                return Err(
                    "the superblock's list of journals is truncated; restore it from a backup"
                        .into(),
                );
            };
            journals.push(KnownJournal {
                shard: u32::from_be_bytes(entry[..4].try_into().expect("4 bytes")),
                id: u64::from_be_bytes(entry[4..12].try_into().expect("8 bytes")),
                sequence: u64::from_be_bytes(entry[12..20].try_into().expect("8 bytes")),
            });
            at += KNOWN_JOURNAL_BYTES;
        }
        let rest = bytes[..bytes.len() - 4].get(at + VERSIONS_BYTES..).unwrap_or_default();
        Ok(Self {
            format_version: version,
            versions: Versions::decode(version, bytes.get(at..).unwrap_or_default())?,
            generation: u64::from_be_bytes(bytes[12..20].try_into().expect("8 bytes")),
            cluster_id: TopicId(bytes[20..36].try_into().expect("16 bytes")),
            node_id: BrokerId(u32_at(36).expect("length checked") as i32),
            directory_id: DirectoryId(bytes[40..56].try_into().expect("16 bytes")),
            incarnation: u32_at(56).expect("length checked"),
            clean: bytes[60] == 1,
            journals: KnownJournals { start, journals },
            upgraded_ms: rest.first_chunk().map_or(0, |ms| i64::from_be_bytes(*ms)),
        })
    }
}
