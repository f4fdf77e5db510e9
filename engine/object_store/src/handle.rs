//! The operations on an object store that a thread can call.

use crate::backend::{Backend, Kind};
use crate::config::Location;
use crate::error::{ErrorKind, Failure, StoreError};
use crate::object::{Listed, Version, is_valid_key};
use crate::probe;
use crate::store::Store;
use runtime::buffer::SharedBytes;
use runtime::spare_chunks::SpareChunks;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

/// A part is one allocation, whose length must fit 31 bits.
const PART_BYTES_MAX: usize = 1 << 30;

/// One thread's connections to a store.
///
/// Keys are relative to the prefix of the store's URL. They consist of names from `[A-Za-z0-9._-]`
/// between single slashes, and no key may be the directory of another. A `prefix` argument always
/// names a directory, with or without its final slash; the empty prefix is the whole store.
///
/// The futures of the operations are boxed, so that a caller's future stays small.
pub struct Bucket {
    store: Arc<Store>,
    backend: Backend,
    anchor: OnceCell<String>,
}

impl Bucket {
    /// Prepares the calling thread's handle. Connections are opened when requests need them.
    #[must_use]
    pub fn new(store: Arc<Store>) -> Rc<Self> {
        let backend = Backend::new(&store, Arc::clone(&store.counters));
        Rc::new(Self { backend, store, anchor: OnceCell::new() })
    }

    /// Lets this number of reads run at once, each on its own connection, if that is more than the
    /// default. A directory has no connections.
    pub fn allow_reads(&self, count: usize) {
        if let Kind::S3(s3) = &self.backend.kind {
            s3.allow_reads(count);
        }
    }

    /// Like `allow_reads`, for uploads.
    pub fn allow_uploads(&self, count: usize) {
        if let Kind::S3(s3) = &self.backend.kind {
            s3.allow_uploads(count);
        }
    }

    /// Names an object without which the location is not the store, as after an unmount. While it
    /// is missing, `get` fails instead of returning `None`, and a directory is neither changed nor
    /// listed.
    pub fn set_anchor(&self, key: String) {
        if let Kind::Directory(directory) = &self.backend.kind {
            directory.set_anchor(&key);
        }
        self.anchor.get_or_init(|| key);
    }

    async fn check_anchor(&self) -> Result<(), StoreError> {
        let Some(key) = self.anchor.get() else { return Ok(()) };
        match Box::pin(self.backend.get_parts(key, 0, 1, &[1], None)).await {
            Err(failure) if failure.kind == ErrorKind::NotFound || failure.is_location_missing => {
                Err(StoreError::without_anchor(key))
            }
            read => read.map(drop).map_err(|failure| failure.during("read", key)),
        }
    }

    /// Only a directory can turn into another one and back, and there the check costs no request.
    async fn check_mounted(&self) -> Result<(), StoreError> {
        match self.store.config.0 {
            Location::Directory(_) => self.check_anchor().await,
            Location::S3(_) => Ok(()),
        }
    }

    /// Runs an operation between two checks of the mount. After an unmount during the operation, its
    /// result describes the empty mount point: a listing is incomplete, and a conflict is false.
    async fn while_mounted<T>(&self, operation: impl Future<Output = T>) -> Result<T, StoreError> {
        self.check_mounted().await?;
        let output = operation.await;
        self.check_mounted().await.map(|()| output)
    }

    /// Reads a whole object of at most 256 MiB. Returns `None` if only the object is missing.
    ///
    /// # Errors
    /// The store is unavailable or denies the request, or the bucket does not exist.
    pub async fn get(&self, key: &str) -> Result<Option<(Vec<u8>, Version)>, StoreError> {
        check_key("read", key)?;
        match Box::pin(self.backend.get(key)).await {
            Ok(object) => Ok(Some(object)),
            Err(failure) if failure.kind == ErrorKind::NotFound => {
                self.check_anchor().await.map(|()| None)
            }
            Err(failure) => self.check_mounted().await.and(Err(failure.during("read", key))),
        }
    }

    /// Reads consecutive parts from position `from` with one request. Each part has its own
    /// allocation and exactly the requested length.
    ///
    /// # Errors
    /// `NotFound` if the object is missing, and `Unavailable` if it ends before the last part does.
    pub async fn get_parts(
        &self,
        key: &str,
        from: u64,
        lengths: &[usize],
    ) -> Result<Vec<SharedBytes>, StoreError> {
        self.parts(key, from, lengths, None).await
    }

    /// Like `get_parts`, but may reuse the store's buffers. A part's buffer may then be larger than
    /// its length, and a cache must count the size that `SpareChunks::held_for` returns.
    ///
    /// # Errors
    /// As `get_parts`.
    pub async fn get_parts_reusing(
        &self,
        key: &str,
        from: u64,
        lengths: &[usize],
    ) -> Result<Vec<SharedBytes>, StoreError> {
        self.parts(key, from, lengths, Some(&self.store.buffers)).await
    }

    async fn parts(
        &self,
        key: &str,
        from: u64,
        lengths: &[usize],
        buffers: Option<&SpareChunks>,
    ) -> Result<Vec<SharedBytes>, StoreError> {
        check_key("read", key)?;
        let add = |end: u64, length: &usize| {
            end.checked_add(*length as u64).filter(|_| *length <= PART_BYTES_MAX)
        };
        let parts = match lengths.iter().try_fold(from, add) {
            None => {
                Err(Failure::lasting(ErrorKind::Unavailable, "the requested range is too large"))
            }
            Some(end) if end == from => Ok(vec![SharedBytes::copy_of(&[]); lengths.len()]),
            Some(end) => Box::pin(self.backend.get_parts(key, from, end, lengths, buffers)).await,
        };
        if parts.is_err() {
            self.check_mounted().await?;
        }
        parts.map_err(|failure| failure.during("read", key))
    }

    /// Creates or replaces an object with one request, which has a checksum and may be retried.
    ///
    /// # Errors
    /// After an error the object may or may not exist, and it may still appear later.
    pub async fn put(&self, key: &str, body: &[SharedBytes]) -> Result<(), StoreError> {
        check_key("upload", key)?;
        let uploaded = self.while_mounted(Box::pin(self.backend.put(key, body))).await?;
        uploaded.map_err(|failure| failure.during("upload", key))
    }

    /// Replaces an object if it has the `expected` version, or with `None` creates it if it is
    /// missing. The request is never retried.
    ///
    /// # Errors
    /// After any error, including `Conflict`, the outcome is unknown: the write may still land.
    pub async fn swap(
        &self,
        key: &str,
        body: &[u8],
        expected: Option<&Version>,
    ) -> Result<Version, StoreError> {
        check_key("write", key)?;
        let swapped = self.while_mounted(Box::pin(self.backend.swap(key, body, expected))).await?;
        swapped.map_err(|failure| failure.during("write", key))
    }

    /// Like `swap`, but repeats the request while the store responds with a passing error. It suits
    /// a caller that has no retries of its own.
    ///
    /// # Errors
    /// As `swap`.
    pub async fn swap_patiently(
        &self,
        key: &str,
        body: &[u8],
        expected: Option<&Version>,
    ) -> Result<Version, StoreError> {
        check_key("write", key)?;
        let swap = probe::swap_patiently(&self.backend, key, body, expected);
        self.while_mounted(Box::pin(swap)).await?.map_err(|failure| failure.during("write", key))
    }

    /// Lists all objects below a directory, at any depth, sorted by key.
    ///
    /// # Errors
    /// The listing is not known to be complete.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Listed>, StoreError> {
        let directory = directory_of("list", prefix)?;
        let listed = self.while_mounted(Box::pin(self.backend.list(&directory))).await?;
        let mut objects = listed.map_err(|failure| failure.during("list", prefix))?;
        objects.sort_by(|left, right| left.key.cmp(&right.key));
        objects.dedup_by(|left, right| left.key == right.key);
        Ok(objects)
    }

    /// Lists the names of the directories directly below a directory, sorted and without slashes.
    ///
    /// # Errors
    /// The listing is not known to be complete.
    pub async fn list_directories(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let directory = directory_of("list", prefix)?;
        let listed =
            self.while_mounted(Box::pin(self.backend.list_directories(&directory))).await?;
        let mut names = listed.map_err(|failure| failure.during("list", prefix))?;
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Deletes any number of objects. A missing object counts as deleted.
    ///
    /// # Errors
    /// At least one of the objects may remain.
    pub async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        keys.iter().try_for_each(|key| check_key("delete", key))?;
        let Some(first) = keys.first() else { return Ok(()) };
        let deleted = self.while_mounted(Box::pin(self.backend.delete(keys))).await?;
        deleted.map_err(|failure| match keys.len() {
            1 => failure.during("delete", first),
            count => failure.during(&format!("delete {count} objects starting with"), first),
        })
    }

    /// Checks with temporary objects below `prefix` that conditional writes are atomic, and selects
    /// the checksum of later uploads. For a `file://` URL it first creates the directory.
    ///
    /// # Errors
    /// `Unsupported` if the store has provably no atomic conditional writes. Any other kind means
    /// that the check is undecided.
    pub async fn probe(&self, prefix: &str) -> Result<(), StoreError> {
        const VERB: &str = "verify conditional writes below";
        let directory = directory_of(VERB, prefix)?;
        // The probe provokes errors, which must not reach the metrics.
        let backend = Backend::new(&self.store, Arc::default());
        Box::pin(probe::run(&backend, &directory))
            .await
            .map_err(|failure| failure.during(VERB, prefix))
    }
}

fn check_key(verb: &str, key: &str) -> Result<(), StoreError> {
    if is_valid_key(key) {
        return Ok(());
    }
    let reason = "a key may have only letters, digits, '.', '_' and '-' between single slashes";
    Err(Failure::lasting(ErrorKind::Denied, reason).during(verb, key))
}

fn directory_of(verb: &str, prefix: &str) -> Result<String, StoreError> {
    if prefix.is_empty() {
        return Ok(String::new());
    }
    let key = prefix.strip_suffix('/').unwrap_or(prefix);
    check_key(verb, key).map(|()| format!("{key}/"))
}
