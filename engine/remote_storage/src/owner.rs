//! The object that says which cluster may write to a directory of the bucket.

use crate::encoding::{Decoder, Encoder};

const MAGIC: &[u8; 8] = b"WEIROWNR";

/// The content of an `owner` object.
///
/// A restore writes the same content twice: into the directory of `home`, where it fences the earlier
/// cluster, and into the directory of the new `cluster_id`, where that cluster finds its home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The id of the cluster that created the directory with the data.
    pub home: String,
    /// The id of the cluster that may write there.
    pub cluster_id: String,
    /// The number of restores.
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
