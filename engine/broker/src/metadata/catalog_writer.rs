//! Makes a change of a standalone broker's catalog durable, and then gives every shard the new image.
//!
//! These functions run on shard 0, and the caller holds the catalog's turn.

use crate::shard::shard::Shard;
use config::logging::error;
use metadata::changes::Refusal;
use metadata::image::MetadataImage;
use model::{ErrorCode, Topic, TopicPartition};
use runtime::{Slice, clock};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use storage::directory::catalog::Catalog;
use storage::directory::topic_changes::{NotChanged, TopicChange};

/// Clients retry many times a second, so a storage failure is logged only once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Applies any change. Its cost grows with the number of topics.
pub(super) async fn rewrite(
    shard: &Rc<Shard>,
    change: impl FnOnce(&mut Catalog) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let (catalogue, image) = (shard.catalogue(), OnceCell::new());
    catalogue.controller.set(None);
    catalogue.previous_image.set(None);
    let on_shard = async |to, step, change: &Arc<TopicChange>| {
        let image = Arc::clone(image.get_or_init(|| {
            let (set, node) = (&shard.node.config.set, shard.node.alone());
            let Catalog { topics, groups, secured, .. } = &change.catalog;
            MetadataImage::new(
                topics,
                groups,
                &catalogue.decoded(secured),
                set,
                node,
                &shard.image(),
            )
        }));
        let change = Arc::clone(change);
        shard
            .call(to, move |shard| async move {
                shard.change_topics(step, &change.new, image, false).await
            })
            .await
    };
    match catalogue.store.change(change, shard.homes(), shard.mailbox.shards(), on_shard).await {
        Ok(Ok(())) => Ok(()),
        Err(NotChanged::Refused(refusal)) => Err(refusal),
        Ok(Err(error)) | Err(NotChanged::Disk(error)) => Err(storage_error(shard, &error)),
    }
}

/// Adds topics, without work for each existing topic.
pub(super) async fn append(shard: &Rc<Shard>, topics: &[Topic]) -> Result<(), Refusal> {
    let (catalogue, current) = (shard.catalogue(), shard.image());
    let (mut added, mut slice) = (Vec::new(), Slice::begin());
    for topic in topics {
        added.push(current.new_topic(topic, shard.node.alone()));
        slice.rest().await;
    }
    let previous = catalogue.previous_image.take();
    let (mut image, missing) = previous.unwrap_or_else(|| (Arc::clone(&current), Vec::new()));
    for topic in missing.into_iter().chain(added.clone()) {
        // This copies the image only if a request still holds it.
        Arc::make_mut(&mut image).insert(topic);
    }
    let new: Arc<BTreeSet<TopicPartition>> = Arc::new(topics.iter().flat_map(Topic::ids).collect());
    let on_shard = async |to, step| {
        let (image, new) = (Arc::clone(&image), Arc::clone(&new));
        shard
            .call(
                to,
                move |shard| async move { shard.change_topics(step, &new, image, true).await },
            )
            .await
    };
    let result =
        catalogue.store.append(topics, shard.homes(), shard.mailbox.shards(), on_shard).await;
    result.flatten().map_err(|error| storage_error(shard, &error))?;
    catalogue.previous_image.set(Some((current, added)));
    Ok(())
}

fn storage_error(shard: &Shard, error: &StorageError) -> Refusal {
    let (catalogue, now) = (shard.catalogue(), clock::now());
    if now >= catalogue.quiet_until.get() {
        catalogue.quiet_until.set(now + LOG_INTERVAL);
        error!("The broker could not store a metadata change. error={:?}", error.to_string());
    }
    (ErrorCode::KafkaStorageError, error.to_string())
}
