//! An object store client for S3 and for directories.
//!
//! In: keys, bytes and the `weir.remote.storage.*` settings. Out: objects, versions and errors
//! without secrets. Never: the meaning of an object.
//!
//! All I/O goes through `runtime`, so the client runs unchanged in the simulator. Every future may
//! be dropped at any await; the outcome of a dropped write is unknown.
#![forbid(unsafe_code)]

mod backend;
mod checksum;
mod config;
mod counters;
mod credential_source;
mod credentials;
mod directory;
mod error;
mod handle;
mod object;
mod patience;
mod probe;
mod rejection;
mod s3;
mod s3_documents;
mod store;
#[cfg(test)]
mod tests;

pub use checksum::crc32c_of_pieces;
pub use config::StoreConfig;
pub use counters::OperationCounts;
pub use error::{ErrorKind, StoreError};
pub use handle::Bucket;
pub use object::{Listed, Version};
pub use store::Store;

/// The parts of the S3 protocol that a server needs too.
pub mod protocol {
    pub use crate::checksum::{CRC32C_HEADER, MD5_HEADER, crc32c_of, md5_of};
    pub use aws::xml::Document;
}
