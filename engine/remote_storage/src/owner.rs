//! The objects that say which cluster may write to a directory of the bucket.

use crate::encoding::{Decoder, Encoder};
use model::TopicId;

const MAGIC: &[u8; 8] = b"WEIROWNR";
const IDENTITY_MAGIC: &[u8; 8] = b"WEIRIDNT";

/// The content of an `owner` object, which says which cluster may write to a directory of the
/// bucket.
///
/// A restore writes the same content twice: into the directory of `home`, where it fences the
/// earlier cluster, and into the directory of the new `cluster_id`, where the new cluster learns
/// which directory has its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The id of the cluster that created the directory with the data.
    pub home: String,
    /// The id of the cluster that may write to the directory with the data.
    pub cluster_id: String,
    /// The number of times that a cluster has been restored from the directory with the data.
    pub generation: u32,
}

impl Owner {
    /// The bytes of the object.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::new(MAGIC);
        out.bytes(self.home.as_bytes()).bytes(self.cluster_id.as_bytes()).u32(self.generation);
        out.finish()
    }

    /// Returns `None` for a corrupt object.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Decoder::new(MAGIC, bytes)?;
        let mut text = || String::from_utf8(from.bytes()?.to_vec()).ok();
        let (home, cluster_id) = (text()?, text()?);
        let generation = from.u32()?;
        from.finish(Self { home, cluster_id, generation })
    }
}

/// The content of an `identity` object: a random id for a cluster's directory in the bucket. The
/// cluster also records the id locally, so it detects that it is configured with another bucket
/// location. A second cluster with the same cluster id detects that the directory is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// A random id, which a restore keeps.
    pub id: TopicId,
    /// When it was created, in milliseconds since the Unix epoch.
    pub created_ms: i64,
}

impl Identity {
    /// A new random id.
    #[must_use]
    pub fn random_id() -> TopicId {
        let half = || u128::from(runtime::random::seed());
        TopicId::from_random((half() << 64 | half()).to_be_bytes())
    }

    /// The bytes of the object.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::new(IDENTITY_MAGIC);
        out.bytes(&self.id.0).i64(self.created_ms);
        out.finish()
    }

    /// Returns `None` for a corrupt object.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Decoder::new(IDENTITY_MAGIC, bytes)?;
        let (id, created_ms) = (TopicId(from.bytes()?.try_into().ok()?), from.i64()?);
        from.finish(Self { id, created_ms })
    }
}
