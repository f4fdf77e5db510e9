//! Creating, growing and deleting topics: carried out on shard 0, durable before any shard sees it.

use crate::cluster::forward;
use crate::partitions::hosted_partition::ONLY_COPIES;
use crate::shard::catalogue::Catalogue;
use crate::shard::shard::Shard;
use metadata::changes::{self, Created, NewTopic, Refusal};
use metadata::effective_config::SettingValues;
use metadata::image::MetadataImage;
use metadata::security::SecurityMetadata;
use model::{ErrorCode, Topic, TopicId, TopicName};
use runtime::{clock, random};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use storage::directory::catalog::Catalog;
use storage::directory::topic_changes::{NotChanged, TopicChange};
use wire::metadata_records::MetadataRecord;

const QUIET: Duration = Duration::from_secs(10);

/// Creates topics; one result each.
pub(crate) async fn create(shard: &Rc<Shard>, new: Vec<NewTopic>) -> Vec<Result<Created, Refusal>> {
    if let Err(refusal) = check_writable(shard) {
        return new.iter().map(|_| Err(refusal.clone())).collect();
    }
    if shard.node.is_member() {
        let made = Box::pin(forward::create_topics(shard, &new)).await;
        let image = shard.image();
        let created = |new: &NewTopic| {
            let topic = image.topic(&new.name);
            let (id, partitions) =
                topic.map_or((TopicId::ZERO, 0), |topic| (topic.id, topic.count()));
            Created { id, partitions }
        };
        return new.iter().zip(made).map(|(new, made)| made.map(|()| created(new))).collect();
    }
    let body = |shard: Rc<Shard>| async move {
        let mut results = Vec::new();
        let change = |catalog: &mut Catalog| {
            results = changes::create(&mut catalog.topics, new, fresh_id);
            Ok(())
        };
        let changed = shard.catalogue().change(&shard, change).await;
        changed.map_or_else(|refusal| vec![Err(refusal)], |()| results)
    };
    shard.call(0, body).await
}

fn fresh_id() -> TopicId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    TopicId::from_random(bytes)
}

/// Gives a topic more partitions.
pub(crate) async fn grow(shard: &Rc<Shard>, id: TopicId, count: i32) -> Result<(), Refusal> {
    change(shard, move |catalog| changes::grow(&mut catalog.topics, id, count)).await
}

/// Changes a topic's settings; what `change` refuses is not changed at all.
pub(crate) async fn alter(
    shard: &Rc<Shard>,
    id: TopicId,
    to: impl FnOnce(&mut SettingValues) -> Result<(), Refusal> + Send + 'static,
) -> Result<(), Refusal> {
    change(shard, move |catalog| changes::alter(&mut catalog.topics, id, to)).await
}

/// Changes what is set on a group; what `change` refuses is not changed at all.
pub(crate) async fn alter_group(
    shard: &Rc<Shard>,
    id: String,
    to: impl FnOnce(&mut SettingValues) -> Result<(), Refusal> + Send + 'static,
) -> Result<(), Refusal> {
    change(shard, move |catalog| changes::alter_group(&mut catalog.groups, &id, to)).await
}

/// Changes who may log in, and who may do what: `decide` says by which records, and what to answer.
pub(crate) async fn secure<T: Send + 'static>(
    shard: &Rc<Shard>,
    decide: impl Fn(&SecurityMetadata) -> (Vec<MetadataRecord>, T) + Send + 'static,
) -> Result<T, Refusal> {
    let (records, answer) = decide(&shard.image().secured);
    if records.is_empty() {
        return Ok(answer);
    }
    let body = |shard: Rc<Shard>| async move {
        let mut answer = None;
        let change = |catalog: &mut Catalog| {
            let invalid = |why| (ErrorCode::UnknownServerError, why);
            let mut secured = SecurityMetadata::read(&catalog.secured).map_err(invalid)?;
            let (records, decided) = decide(&secured);
            records.iter().try_for_each(|record| secured.apply(record)).map_err(invalid)?;
            let records = secured.records().map(|record| record.encode()).collect();
            (catalog.secured, answer) = (Arc::new(records), Some(decided));
            Ok(())
        };
        shard.catalogue().change(&shard, change).await?;
        Ok(answer.expect("set with the change"))
    };
    shard.call(0, body).await
}

/// An id for a rule.
pub(crate) fn fresh_id_of_rule() -> TopicId {
    fresh_id()
}

/// Takes over topics of another cluster. Returns those that cannot be.
pub(crate) async fn follow(
    shard: &Rc<Shard>,
    there: Vec<Topic>,
) -> Result<Vec<(TopicName, Refusal)>, Refusal> {
    let body = |shard: Rc<Shard>| async move {
        let mut refused = Vec::new();
        let change = |catalog: &mut Catalog| {
            if let Some(topic) = there.iter().find(|topic| catalog.deleted.contains(&topic.id)) {
                // A start would remove what is copied for it.
                let why =
                    format!("{} was deleted here, and a directory may still hold it", topic.name);
                return Err((ErrorCode::PolicyViolation, why));
            }
            refused = changes::follow(&mut catalog.topics, &there);
            Ok(())
        };
        shard.catalogue().change(&shard, change).await.map(|()| refused)
    };
    shard.call(0, body).await
}

/// Deletes a topic and its data.
pub(crate) async fn delete(shard: &Rc<Shard>, id: TopicId) -> Result<(), Refusal> {
    change(shard, move |catalog| changes::delete(&mut catalog.topics, id)).await
}

/// Whether topics and settings may be changed by clients.
fn check_writable(shard: &Shard) -> Result<(), Refusal> {
    match shard.node.is_shadow() {
        true => Err((ErrorCode::PolicyViolation, ONLY_COPIES.to_owned())),
        false => Ok(()),
    }
}

async fn change(
    shard: &Rc<Shard>,
    change: impl FnOnce(&mut Catalog) -> Result<(), Refusal> + Send + 'static,
) -> Result<(), Refusal> {
    check_writable(shard)?;
    shard.call(0, move |shard| async move { shard.catalogue().change(&shard, change).await }).await
}

impl Catalogue {
    /// Applies a change: durable in the catalogue first, then on every shard.
    async fn change(
        &self,
        shard: &Rc<Shard>,
        change: impl FnOnce(&mut Catalog) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let turn = self.turns.take(());
        turn.come().await;
        self.change_alone(shard, change).await
    }

    async fn change_alone(
        &self,
        shard: &Rc<Shard>,
        change: impl FnOnce(&mut Catalog) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let image = RefCell::new(None);
        let on_shard = async |to, step, change: &Arc<TopicChange>| {
            let new_image = || {
                let (set, node) = (&shard.node.config.set, shard.node.alone());
                let Catalog { topics, groups, secured, .. } = &change.catalog;
                let secured = self.secured(secured);
                MetadataImage::new(topics, groups, secured, set, node, &shard.image())
            };
            let image = Arc::clone(image.borrow_mut().get_or_insert_with(new_image));
            let change = Arc::clone(change);
            let body = move |shard: Rc<Shard>| async move {
                shard.change_topics(step, &change, image).await
            };
            shard.call(to, body).await
        };
        let shards = shard.mailbox.shards();
        match self.store.change(change, shard.homes(), shards, on_shard).await {
            Ok(done) => done.map_err(|error| self.storage_refusal(&error)),
            Err(NotChanged::Refused(refusal)) => Err(refusal),
            Err(NotChanged::Disk(error)) => Err(self.storage_refusal(&error)),
        }
    }

    /// Clients try again many times a second: one line in ten seconds says it.
    fn storage_refusal(&self, error: &StorageError) -> Refusal {
        let now = clock::now();
        if now >= self.quiet_until.get() {
            self.quiet_until.set(now + QUIET);
            crate::observe::logging::error!("changing the topics failed: {error}");
        }
        (ErrorCode::KafkaStorageError, error.to_string())
    }
}
