//! The metadata changes that the broker starts itself: automatic topics, initial users, and the
//! topics and ACLs that a shadow copies.

use crate::cluster::forward;
use crate::metadata::{catalog_writer, standalone_controller};
use crate::shard::shard::Shard;
use controller::Requester;
use metadata::changes::{self, NewTopic, Refusal};
use metadata::security::SecurityMetadata;
use model::{ErrorCode, Topic, TopicId, TopicName};
use runtime::random;
use std::rc::Rc;
use storage::directory::catalog::Catalog;
use wire::messages::{CreatableTopic, CreateTopicsRequest};
use wire::metadata_records::MetadataRecord;

/// Creates topics that the broker needs itself. Returns one result for each.
pub(crate) async fn create(shard: &Rc<Shard>, new: Vec<NewTopic>) -> Vec<Result<(), Refusal>> {
    create_for(shard, new, None).await
}

/// Like `create`, and charges the partitions to the quota of the client that caused the topics.
pub(crate) async fn create_for(
    shard: &Rc<Shard>,
    new: Vec<NewTopic>,
    client: Option<Requester>,
) -> Vec<Result<(), Refusal>> {
    match shard.node.is_in_cluster() {
        true => Box::pin(forward::create_topics(shard, &new, client.as_ref())).await,
        false => Box::pin(standalone_controller::create_own_topics(shard, new, client)).await,
    }
}

/// Creates the missing ones of a client's topics. Returns those that could not be created.
pub(crate) async fn create_for_client(
    shard: &Rc<Shard>,
    topics: Vec<CreatableTopic>,
    client: Requester,
) -> Vec<(String, Refusal)> {
    if shard.node.is_in_cluster() {
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let results =
            names.into_iter().zip(forward::send_create_topics(shard, topics, Some(&client)).await);
        return results.filter_map(|(name, result)| Some((name, result.err()?))).collect();
    }
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let results = standalone_controller::decide(shard, request, client).await.topics.into_iter();
    let failures = results.filter_map(|result| match ErrorCode::from_code(result.error_code) {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => None,
        error => Some((result.name, (error, result.error_message.unwrap_or_default()))),
    });
    failures.collect()
}

/// A random id for an ACL.
pub(crate) fn fresh_id() -> TopicId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    TopicId::from_random(bytes)
}

/// Stores the records of ACLs and users that `changes` derives from the current ones. Runs on shard
/// 0.
pub(crate) async fn secure(
    shard: &Rc<Shard>,
    changes: impl FnOnce(&SecurityMetadata) -> Vec<MetadataRecord>,
) -> Result<(), Refusal> {
    let turn = shard.catalogue().turns.take(());
    turn.wait().await;
    let records = changes(&shard.image().secured);
    if records.is_empty() {
        return Ok(());
    }
    shard.catalogue().controller.set(None);
    catalog_writer::apply(shard, &records).await
}

/// Adopts the topics of a shadow's source, and returns those that do not fit. Runs on shard 0.
pub(crate) async fn follow(
    shard: &Rc<Shard>,
    there: Vec<Topic>,
) -> Result<Vec<(TopicName, Refusal)>, Refusal> {
    let turn = shard.catalogue().turns.take(());
    turn.wait().await;
    let mut rejected = Vec::new();
    let change = |catalog: &mut Catalog| {
        if let Some(topic) = there.iter().find(|topic| catalog.deleted.contains(&topic.id)) {
            // The next start would remove the copied records.
            let why = format!("{} was deleted here, and a directory may still hold it", topic.name);
            return Err((ErrorCode::PolicyViolation, why));
        }
        rejected = changes::follow(&mut catalog.topics, &there);
        Ok(())
    };
    catalog_writer::rewrite(shard, change).await.map(|()| rejected)
}
