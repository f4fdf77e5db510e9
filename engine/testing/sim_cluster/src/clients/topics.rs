//! A client that creates and deletes topics. It checks that a created topic keeps its records, and
//! that a deleted topic never returns.

use crate::clients::peer::{Peer, one_record};
use crate::clients::sharers;
use crate::shared::{Phase, Shared, TOPICS, is_transient_error};
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use wire::messages::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicState,
    DeleteTopicsRequest, DeleteTopicsResponse, MetadataRequest, MetadataRequestTopic,
    MetadataResponse,
};

/// The state of a topic, as far as the client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KnownState {
    /// The topic's creation was acknowledged. The number counts the records that were acknowledged
    /// in the topic since.
    Exists(u64),
    /// A create or delete request has no definite result.
    Unknown,
    Deleted,
}

/// Creates the topics that the other clients use.
pub(crate) async fn create_initial_topics(shared: Rc<Shared>) {
    let mut peer = Peer::new(&shared);
    for (topic, partitions) in TOPICS {
        while create(&mut peer, topic, partitions).await != Some(true) {
            shared.sleep_up_to(10).await;
        }
    }
    sharers::configure_group(&shared, &mut peer).await;
}

/// Creates a topic. Returns `Some(true)` if it exists now, or `None` if the outcome is unknown.
pub(crate) async fn create(peer: &mut Peer, topic: &str, partitions: i32) -> Option<bool> {
    let new = CreatableTopic {
        name: topic.to_owned(),
        num_partitions: Some(partitions),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![new], timeout_ms: 5000, validate_only: false };
    let response: CreateTopicsResponse = peer.request(&request, 7).await?;
    match ErrorCode::from_code(response.topics[0].error_code) {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => Some(true),
        error => {
            assert!(is_transient_error(error), "{error:?}");
            None
        }
    }
}

async fn exists(peer: &mut Peer, topic: &str) -> Option<bool> {
    let asked = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![asked]), ..Default::default() };
    let response: MetadataResponse = peer.request(&request, 9).await?;
    match ErrorCode::from_code(response.topics[0].error_code) {
        ErrorCode::None => Some(true),
        ErrorCode::UnknownTopicOrPartition => Some(false),
        error => panic!("{topic}: {error:?}"),
    }
}

/// Creates and deletes topics, and checks that created topics keep their records and deleted ones
/// never return.
pub(crate) async fn change(shared: Rc<Shared>, process: u64) {
    let mut peer = Peer::new(&shared);
    let mut topics: BTreeMap<String, KnownState> = BTreeMap::new();
    // The topics whose creation was acknowledged. An unacknowledged request may still be in flight.
    let mut created: BTreeSet<String> = BTreeSet::new();
    let mut next = 0;
    loop {
        let drains = shared.phase.get() == Phase::Reading;
        shared.set_activity(process, "changes topics");
        let known: Vec<String> = topics.keys().cloned().collect();
        let chosen = known.get(shared.below(known.len() as u64 + 1) as usize);
        match (shared.below(4), chosen) {
            (0, _) if shared.in_fault_phase() => {
                next += 1;
                let name = format!("topic-{process}-{next}");
                topics.insert(name.clone(), KnownState::Unknown);
                if create(&mut peer, &name, 1 + shared.below(3) as i32).await == Some(true) {
                    created.insert(name.clone());
                    topics.insert(name, KnownState::Exists(0));
                    shared.count(|outcome| outcome.topics_made += 1);
                }
            }
            (1, Some(name)) if shared.in_fault_phase() && topics[name] != KnownState::Deleted => {
                topics.insert(name.clone(), KnownState::Unknown);
                let was_there = delete(&mut peer, name).await;
                if was_there.is_some_and(|was_there| was_there || created.contains(name)) {
                    topics.insert(name.clone(), KnownState::Deleted);
                    shared.count(|outcome| outcome.topics_deleted += 1);
                }
            }
            (2, Some(name)) => {
                if let KnownState::Exists(records) = topics[name] {
                    send_one(&mut peer, &mut topics, name, records).await;
                }
            }
            (_, Some(name)) => check_topic(&mut peer, name, topics[name]).await,
            _ => {}
        }
        if drains {
            for (name, fate) in &topics {
                check_topic(&mut peer, name, *fate).await;
            }
            return;
        }
        shared.sleep_up_to(40).await;
    }
}

/// Deletes a topic. Returns whether it existed, or `None` if the outcome is unknown.
async fn delete(peer: &mut Peer, name: &str) -> Option<bool> {
    let state = DeleteTopicState { name: Some(name.to_owned()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: vec![state],
        topic_names: vec![name.to_owned()],
        timeout_ms: 5000,
    };
    let response: DeleteTopicsResponse = peer.request(&request, 6).await?;
    match ErrorCode::from_code(response.responses[0].error_code) {
        ErrorCode::None => Some(true),
        ErrorCode::UnknownTopicOrPartition => Some(false),
        error => {
            assert!(is_transient_error(error), "{error:?}");
            None
        }
    }
}

async fn send_one(
    peer: &mut Peer,
    topics: &mut BTreeMap<String, KnownState>,
    name: &str,
    records: u64,
) {
    let batch = one_record(records);
    if let Some((error, base)) = peer.produce(9, None, -1, (name, 0), &batch).await {
        if error != ErrorCode::None {
            assert!(is_transient_error(error), "{name}: {error:?}");
            return;
        }
        // Unacknowledged records may also be in the log.
        assert!(
            base >= records as i64,
            "{name}: {records} were there, and the next has offset {base}"
        );
        topics.insert(name.to_owned(), KnownState::Exists(records + 1));
    }
}

async fn check_topic(peer: &mut Peer, name: &str, fate: KnownState) {
    let Some(found) = exists(peer, name).await else { return };
    match fate {
        KnownState::Exists(records) => {
            assert!(found, "{name} was created, but does not exist");
            let Some(got) = peer.fetch(name, &[(0, 0)], false, 1 << 20).await else { return };
            if got[0].error == ErrorCode::None {
                let there = got[0].records.len() as u64;
                assert!(there >= records, "{name}: {there} of {records} records are there");
            }
        }
        KnownState::Deleted => assert!(!found, "{name} was deleted, but exists"),
        KnownState::Unknown => {}
    }
}
