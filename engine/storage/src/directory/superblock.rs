//! The superblock: the identity of a log directory, and the versions of the formats in it.

use crate::journal::known::{KnownJournal, KnownJournals};
use model::{BrokerId, TopicId, crc32c};

const MAGIC: &[u8; 8] = b"WEIRSUPR";
/// The current on-disk format. It states that groups and transactional ids are in the partitions that Kafka assigns.
pub const FORMAT_VERSION: u32 = 6;
/// The same files without that statement. An older directory has this format until the broker has migrated it.
pub const FORMAT_BEFORE_PLACEMENT: u32 = 5;
/// The oldest that it reads: version 3 added compacted segments, `producers` and `cleaned`; version 4 a superblock
/// that is written in place and knows the journals, `start` and deleted topics in the catalog; version 5 cuts of logs in
/// the journal.
const FORMAT_VERSION_MIN: u32 = 2;
/// Of versions 2 and 3, without the checksum.
const FIXED_BYTES: usize = 61;
const BLOCK_BYTES: usize = model::limits::DISK_BLOCK_BYTES;
const KNOWN_JOURNAL_BYTES: usize = 20;

/// What a directory knows of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// The on-disk format of the program that wrote it.
    pub format_version: u32,
    /// Counts writes of it.
    pub generation: u64,
    /// The cluster it belongs to.
    pub cluster_id: TopicId,
    /// The node it belongs to.
    pub node_id: BrokerId,
    /// This directory.
    pub directory_id: TopicId,
    /// Counts starts: the leader epoch of everything appended since the last one.
    pub incarnation: u32,
    /// Whether the last stop was clean.
    pub clean: bool,
    /// Journals that must be there.
    pub journals: KnownJournals,
}

impl Superblock {
    /// The format with which this superblock is written back.
    pub(super) fn format_to_write(&self) -> u32 {
        self.format_version.max(FORMAT_BEFORE_PLACEMENT)
    }

    /// Whole blocks, the checksum at their end.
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
        out.resize((out.len() + 4).next_multiple_of(BLOCK_BYTES) - 4, 0);
        let crc = crc32c::checksum(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        assert!(out.len().is_multiple_of(BLOCK_BYTES), "whole blocks");
        assert!(Self::is_whole(&out), "as it is read");
        out
    }

    /// Whether these bytes are as some program wrote them.
    pub(super) fn is_whole(bytes: &[u8]) -> bool {
        bytes.starts_with(MAGIC)
            && bytes
                .split_last_chunk::<4>()
                .is_some_and(|(body, crc)| u32::from_be_bytes(*crc) == crc32c::checksum(body))
    }

    /// Whether a newer program wrote these bytes: no damage, whatever the other copy says.
    pub(super) fn is_newer(bytes: &[u8]) -> bool {
        let Some((body, crc)) = bytes.split_last_chunk::<4>() else { return false };
        let version = body.strip_prefix(MAGIC).and_then(|rest| rest.first_chunk::<4>());
        version.is_some_and(|version| u32::from_be_bytes(*version) > FORMAT_VERSION)
            && u32::from_be_bytes(*crc) == crc32c::checksum(body)
    }

    /// Reads a copy's bytes; any bytes are allowed.
    ///
    /// # Errors
    /// What is wrong with them, and what to do.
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
        Ok(Self {
            format_version: version,
            generation: u64::from_be_bytes(bytes[12..20].try_into().expect("8 bytes")),
            cluster_id: TopicId(bytes[20..36].try_into().expect("16 bytes")),
            node_id: BrokerId(u32_at(36).expect("length checked") as i32),
            directory_id: TopicId(bytes[40..56].try_into().expect("16 bytes")),
            incarnation: u32_at(56).expect("length checked"),
            clean: bytes[60] == 1,
            journals: KnownJournals { start, journals },
        })
    }
}
