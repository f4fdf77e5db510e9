//! Sends each operation to S3 or to a directory, and counts it. The keys are already validated.

use crate::config::Location;
use crate::counters::{Counters, Operation};
use crate::directory::{Condition, Directory, version_of};
use crate::error::Failure;
use crate::object::{Listed, Version};
use crate::s3::S3;
use crate::store::Store;
use runtime::buffer::SharedBytes;
use runtime::spare_chunks::SpareChunks;
use std::sync::Arc;

pub(crate) enum Kind {
    S3(Box<S3>),
    Directory(Directory),
}

/// `S3` counts its own requests, because one operation may need several.
pub(crate) struct Backend {
    pub(crate) kind: Kind,
    counters: Arc<Counters>,
}

impl Backend {
    pub(crate) fn new(store: &Arc<Store>, counters: Arc<Counters>) -> Self {
        let kind = match store.config.0.clone() {
            Location::S3(config) => {
                Kind::S3(Box::new(S3::new(Arc::clone(store), config, Arc::clone(&counters))))
            }
            Location::Directory(root) => Kind::Directory(Directory::new(Arc::clone(store), root)),
        };
        Self { kind, counters }
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(Vec<u8>, Version), Failure> {
        let (bytes, version) = match &self.kind {
            Kind::S3(s3) => s3.get(key).await,
            Kind::Directory(directory) => {
                self.counters.on_request(Operation::Get, directory.get(key).await)
            }
        }?;
        self.counters.on_bytes(Operation::Get, bytes.len());
        Ok((bytes, version))
    }

    pub(crate) async fn get_parts(
        &self,
        key: &str,
        from: u64,
        end: u64,
        lengths: &[usize],
        buffers: Option<&SpareChunks>,
    ) -> Result<Vec<SharedBytes>, Failure> {
        let parts = match &self.kind {
            Kind::S3(s3) => s3.get_parts(key, from, end, lengths, buffers).await,
            Kind::Directory(directory) => self
                .counters
                .on_request(Operation::Get, directory.get_parts(key, from, end, lengths).await),
        }?;
        self.counters.on_bytes(Operation::Get, lengths.iter().sum());
        Ok(parts)
    }

    pub(crate) async fn put(&self, key: &str, body: &[SharedBytes]) -> Result<(), Failure> {
        match &self.kind {
            Kind::S3(s3) => s3.put(key, body).await,
            Kind::Directory(directory) => self
                .counters
                .on_request(Operation::Put, directory.write(key, body, Condition::None).await),
        }?;
        self.counters.on_bytes(Operation::Put, body.iter().map(|piece| piece.len()).sum());
        Ok(())
    }

    pub(crate) async fn swap(
        &self,
        key: &str,
        bytes: &[u8],
        expected: Option<&Version>,
    ) -> Result<Version, Failure> {
        let body = [SharedBytes::copy_of(bytes)];
        let version = match &self.kind {
            Kind::S3(s3) => s3.swap(key, &body, expected).await?,
            Kind::Directory(directory) => {
                let condition = expected.map_or(Condition::Absent, Condition::Is);
                self.counters
                    .on_request(Operation::Swap, directory.write(key, &body, condition).await)?;
                version_of(&body).await
            }
        };
        self.counters.on_bytes(Operation::Swap, bytes.len());
        Ok(version)
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Listed>, Failure> {
        match &self.kind {
            Kind::S3(s3) => s3.list(prefix).await,
            Kind::Directory(directory) => {
                self.counters.on_request(Operation::List, directory.list(prefix, usize::MAX).await)
            }
        }
    }

    pub(crate) async fn list_directories(&self, prefix: &str) -> Result<Vec<String>, Failure> {
        match &self.kind {
            Kind::S3(s3) => s3.list_directories(prefix).await,
            Kind::Directory(directory) => {
                self.counters.on_request(Operation::List, directory.list_directories(prefix).await)
            }
        }
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        match &self.kind {
            Kind::S3(s3) => s3.delete(keys).await,
            Kind::Directory(directory) => {
                self.counters.on_request(Operation::Delete, directory.delete(keys).await)
            }
        }
    }
}
