//! Makes a change of a standalone broker's catalog durable, and then gives every shard the new
//! metadata image.
//!
//! These functions run on shard 0, and the caller holds the lock that serializes changes of the
//! catalog.

use crate::metadata::{catalog_delta, catalog_records};
use crate::shard::shard::Shard;
use config::logging::error;
use metadata::changes::Refusal;
use metadata::image::MetadataImage;
use model::ErrorCode;
use runtime::{Slice, clock};
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use storage::directory::catalog::Catalog;
use storage::directory::topic_changes::{NotChanged, TopicChange};
use wire::metadata_records::MetadataRecord;

/// Clients retry many times a second, so a storage failure is logged only once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Applies an arbitrary `change` to the catalog's topics, and rebuilds the whole metadata image.
/// Its cost grows with the number of topics.
pub(super) async fn rewrite(
    shard: &Rc<Shard>,
    change: impl FnOnce(&mut Catalog) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let (catalogue, image) = (shard.catalogue(), OnceCell::new());
    catalogue.controller.set(None);
    let stored = catalogue.decoded(&shard.image()).await;
    let on_shard = async |to, step, change: &Arc<TopicChange>| {
        let image = image.get_or_init(|| {
            let (set, node) = (&shard.node.config.set, shard.node.alone());
            let Catalog { topics, groups, .. } = &change.catalog;
            MetadataImage::new(topics, groups, &stored, set, node, &shard.image())
        });
        catalog_delta::on_shard(shard, (to, step), &change.partitions, image).await
    };
    match catalogue.store.change(change, shard.log_dirs(), shard.mailbox.shards(), on_shard).await {
        Ok(Ok(())) => Ok(()),
        Err(NotChanged::Refused(refusal)) => Err(refusal),
        Ok(Err(error)) | Err(NotChanged::Disk(error)) => Err(storage_error(shard, &error)),
    }
}

/// Applies the controller's metadata records to the catalog and to all shards, without work for
/// anything that they do not change.
pub(super) async fn apply(shard: &Rc<Shard>, records: &[MetadataRecord]) -> Result<(), Refusal> {
    let invalid = |why| (ErrorCode::UnknownServerError, why);
    let (catalogue, before, mut slice) = (shard.catalogue(), shard.image(), Slice::begin());
    let edits = catalog_records::edits(&before, records)
        .ok_or_else(|| invalid("the catalog lacks a changed topic".to_owned()))?;
    let (mut stored, mut encoded) = (catalogue.decoded(&before).await, Vec::new());
    for record in records.iter().filter(|record| catalog_records::is_stored_as_record(record)) {
        stored.apply(record).map_err(invalid)?;
        encoded.push(record.encode());
        slice.yield_if_over().await;
    }
    let own = (shard.node.alone(), &shard.node.config.set);
    let image = before.edited(edits, &stored, own, &mut async || slice.yield_if_over().await).await;
    let (mut change, partitions) = catalog_delta::between(shard, &before, &image).await;
    change.records = encoded;
    let applied = catalog_delta::apply(shard, (change, partitions), &image).await;
    if applied.is_ok() {
        catalogue.records.replace(Some(stored));
    }
    applied.flatten().map_err(|error| storage_error(shard, &error))
}

fn storage_error(shard: &Shard, error: &StorageError) -> Refusal {
    let (catalogue, now) = (shard.catalogue(), clock::now());
    if now >= catalogue.quiet_until.get() {
        catalogue.quiet_until.set(now + LOG_INTERVAL);
        error!("The broker could not store a metadata change. error={:?}", error.to_string());
    }
    (ErrorCode::KafkaStorageError, error.to_string())
}
