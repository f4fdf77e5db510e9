//! Runs the `controller` crate for a standalone broker, on shard 0, one request at a time.
//!
//! The catalog takes the place of the metadata log. The controller's state is a cache of it: any
//! failure discards the state, and the next request rebuilds it from the catalog.

use crate::metadata::{catalog_records, catalog_writer};
use crate::observe::audit;
use crate::partitions::hosted_partition::SHADOW_IS_READ_ONLY;
use crate::remote_storage::topic_deletion;
use crate::shard::shard::Shard;
use controller::requests::{ControllerRequest, QuorumView};
use controller::state::State;
use controller::{Controller, Defaults, Requester};
use metadata::changes::{NewTopic, Refusal};
use model::ErrorCode;
use runtime::{Slice, clock, random};
use std::rc::Rc;
use wire::messages::{CreatableTopic, CreatableTopicConfig};
use wire::metadata_records::MetadataRecord;

/// Executes an admin request in the standalone broker's built-in controller. When this returns, the
/// request's changes are durable and visible on every shard.
pub(crate) async fn decide<R: ControllerRequest>(
    shard: &Rc<Shard>,
    request: R,
    client: Requester,
) -> R::Response {
    let on_first_shard = |shard: Rc<Shard>| async move {
        let (mut slice, mut response) = (Slice::begin(), None);
        let decision = async |controller: &mut Controller| {
            let mut rest = async || slice.yield_if_over().await;
            controller.set_requester(Some(&client.identity));
            response = Some(request.decide(controller, &QuorumView::default(), &mut rest).await);
            controller.set_requester(None);
        };
        if let Err((error, why)) = transact(&shard, Some(&client), decision).await {
            let Some(response) = &mut response else { return request.rejected(error, Some(&why)) };
            request.not_stored(response, error, &why);
        }
        response.expect("the controller has decided")
    };
    shard.call(0, on_first_shard).await
}

/// Creates internal or automatically created topics. Returns one result for each.
pub(super) async fn create_own_topics(
    shard: &Rc<Shard>,
    topics: Vec<NewTopic>,
    client: Option<Requester>,
) -> Vec<Result<(), Refusal>> {
    let on_first_shard = |shard: Rc<Shard>| async move {
        let (count, mut results, mut slice) = (topics.len(), Vec::new(), Slice::begin());
        let decision = async |controller: &mut Controller| {
            for NewTopic { name, partitions, settings } in topics {
                let config = |(name, value)| CreatableTopicConfig { name, value: Some(value) };
                results.push(controller.create_own_topic(&CreatableTopic {
                    name: name.to_string(),
                    num_partitions: Some(partitions),
                    configs: settings.into_iter().map(config).collect(),
                    ..Default::default()
                }));
                slice.yield_if_over().await;
            }
        };
        let stored = transact(&shard, client.as_ref(), decision).await;
        stored.map_or_else(|error| vec![Err(error); count], |()| results)
    };
    shard.call(0, on_first_shard).await
}

async fn transact(
    shard: &Rc<Shard>,
    client: Option<&Requester>,
    decision: impl AsyncFnOnce(&mut Controller),
) -> Result<(), Refusal> {
    let catalogue = shard.catalogue();
    let turn = catalogue.turns.take(());
    turn.wait().await;
    let mut controller = match catalogue.controller.take() {
        Some(controller) => controller,
        None => load(shard).await?,
    };
    controller.set_cordoned(
        shard.node.id().0,
        shard.node.dirs.iter().all(|dir| dir.health.is_cordoned()),
    );
    controller.replace_mutation_buckets(catalogue.mutation_buckets.take());
    controller.charge_mutations_to(client, clock::now().0 / 1_000_000);
    decision(&mut controller).await;
    catalogue.mutation_buckets.set(controller.replace_mutation_buckets(Default::default()));
    store(shard, &controller.take_written()).await?;
    audit::decisions(&controller.take_events());
    catalogue.controller.set(Some(controller));
    Ok(())
}

async fn load(shard: &Shard) -> Result<Controller, Refusal> {
    let (config, id, catalog) =
        (&shard.node.config, shard.node.id().0, shard.catalogue().store.snapshot());
    let (mut state, mut slice) = (State::default(), Slice::begin());
    for record in catalog_records::of(&catalog, id, id, |_| 0) {
        state.apply(record).map_err(|why| (ErrorCode::UnknownServerError, why))?;
        slice.yield_if_over().await;
    }
    let defaults = Defaults {
        partitions: config.num_partitions,
        replication_factor: 1,
        on_broker: config.set.clone(),
        session_ms: 0,
        balance_every_ms: None,
        mutation_burst_s: config.mutation_burst_s,
    };
    Ok(Controller::standalone(state, id, defaults, random::seed()))
}

async fn store(shard: &Rc<Shard>, records: &[MetadataRecord]) -> Result<(), Refusal> {
    if records.is_empty() {
        return Ok(());
    }
    if shard.node.is_shadow() && records.iter().any(catalog_records::is_of_topic_or_group) {
        return Err((ErrorCode::PolicyViolation, SHADOW_IS_READ_ONLY.to_owned()));
    }
    let deleted = records.iter().filter_map(|record| match record {
        MetadataRecord::RemoveTopicRecord(removed) => Some(removed.topic_id),
        _ => None,
    });
    topic_deletion::note(shard, deleted.collect()).await;
    catalog_writer::apply(shard, records).await
}
