//! The rules for changing topics that the controller and the broker share.

use crate::effective_config::{EffectiveConfig, SettingValues};
use crate::remote_storage_settings;
use model::limits::PARTITIONS_MAX;
use model::{ErrorCode, Topic, TopicId, TopicName};
use std::collections::BTreeMap;
use wire::messages::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};

/// A topic to create, with validated settings.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// The topic name.
    pub name: TopicName,
    /// The number of partitions.
    pub partitions: i32,
    /// The topic's configuration overrides.
    pub settings: SettingValues,
}

/// The error code and the message of a rejected request.
pub type Refusal = (ErrorCode, String);

/// Merges the topics of a shadow's source cluster into `topics`, keeping their ids. A topic that
/// was deleted at the source stays, and is renamed if a new topic has taken its name. Returns the
/// topics that exceed the partition limit.
pub fn follow(topics: &mut Vec<Topic>, source: &[Topic]) -> Vec<(TopicName, Refusal)> {
    let mut refused = Vec::new();
    let taken: BTreeMap<&TopicName, TopicId> = source.iter().map(|t| (&t.name, t.id)).collect();
    for topic in topics.iter_mut() {
        if taken.get(&topic.name).is_some_and(|id| *id != topic.id) {
            topic.name = topic.name_aside();
        }
    }
    let mut at: BTreeMap<TopicId, usize> =
        topics.iter().enumerate().map(|(at, topic)| (topic.id, at)).collect();
    let mut partitions = partitions_of(topics);
    for topic in source {
        let before = at.get(&topic.id).map_or(0, |at| topics[*at].partitions);
        let added = (topic.partitions.max(before) - before) as usize;
        match add_partitions(partitions, added) {
            Ok(sum) => partitions = sum,
            Err(refusal) => {
                refused.push((topic.name.clone(), refusal));
                continue;
            }
        }
        let followed = Topic { partitions: topic.partitions.max(before), ..topic.clone() };
        match at.get(&topic.id) {
            Some(at) => topics[*at] = followed,
            None => {
                at.insert(topic.id, topics.len());
                topics.push(followed);
            }
        }
    }
    refused
}

/// Applies a change to a topic's settings, and validates the result as a whole.
///
/// # Errors
/// `change` fails, the settings conflict, or the `cleanup.policy` of an internal topic would
/// change.
pub fn change_settings(
    set: &mut SettingValues,
    on_broker: &SettingValues,
    is_internal: bool,
    change: impl FnOnce(&mut SettingValues) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let before = set.clone();
    change(set)?;
    let in_force = EffectiveConfig { on_topic: set, on_broker };
    in_force.check_together().map_err(|why| (ErrorCode::InvalidConfig, why))?;
    remote_storage_settings::check_change(&before, set, on_broker, is_internal)
        .map_err(|why| (ErrorCode::InvalidConfig, why))?;
    if is_internal && set.get("cleanup.policy") != before.get("cleanup.policy") {
        let why = "the cleanup.policy of an internal topic cannot be changed";
        return Err((ErrorCode::InvalidConfig, why.to_owned()));
    }
    Ok(())
}

fn partitions_of(topics: &[Topic]) -> usize {
    topics.iter().map(|topic| topic.partitions as usize).sum()
}

/// The number of partitions of a standalone broker after adding some.
///
/// # Errors
/// The sum exceeds the limit.
pub fn add_partitions(there: usize, added: usize) -> Result<usize, Refusal> {
    let sum = there + added;
    if sum <= PARTITIONS_MAX {
        return Ok(sum);
    }
    let why = format!(
        "the broker has {there} partitions, and {added} more would exceed {PARTITIONS_MAX}"
    );
    Err((ErrorCode::PolicyViolation, why))
}

/// The response that rejects every topic of a DeleteTopics request with this error.
#[must_use]
pub fn reject_deletions(
    request: &DeleteTopicsRequest,
    error_code: i16,
    message: Option<&str>,
) -> DeleteTopicsResponse {
    let named = request.topic_names.iter().map(|name| (Some(name.clone()), TopicId::ZERO));
    let states = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
    let rejected = |(name, topic_id)| DeletableTopicResult {
        name,
        topic_id,
        error_code,
        error_message: message.map(str::to_owned),
    };
    let responses = named.chain(states).map(rejected).collect();
    DeleteTopicsResponse { responses, ..Default::default() }
}

/// The response under `delete.topic.enable=false`. Versions before 3 do not know its error code.
#[must_use]
pub fn deletion_disabled(request: &DeleteTopicsRequest, version: i16) -> DeleteTopicsResponse {
    let error =
        if version < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
    reject_deletions(request, error.code(), None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn following_a_source_cluster_adds_its_topics_and_drops_none() {
        let topic = |id: u8, name: &str, partitions| Topic {
            id: TopicId([id; 16]),
            name: TopicName::new(name).expect("a valid name"),
            partitions,
            settings: SettingValues::new(),
        };
        let mut topics = vec![topic(1, "same", 3), topic(2, "made_anew", 1), topic(3, "gone", 1)];
        let most = PARTITIONS_MAX as i32;
        let there = [topic(1, "same", 5), topic(4, "made_anew", 2), topic(5, "huge", most)];
        let refused = follow(&mut topics, &there);
        assert_eq!((refused.len(), refused[0].1.0), (1, ErrorCode::PolicyViolation));
        let seen: Vec<_> = topics.iter().map(|t| (t.id.0[0], &*t.name, t.partitions)).collect();
        let aside = topic(2, "made_anew", 1).name_aside();
        assert_eq!(seen, [(1, "same", 5), (2, &*aside, 1), (3, "gone", 1), (4, "made_anew", 2)]);
        let before = topics.clone();
        follow(&mut topics, &there[..2]);
        assert_eq!(topics, before);
    }

    #[test]
    fn the_cleanup_policy_of_an_internal_topic_is_fixed() {
        let result =
            change_settings(&mut SettingValues::new(), &SettingValues::new(), true, |set| {
                set.insert("cleanup.policy".to_owned(), "delete".to_owned());
                Ok(())
            });
        assert_eq!(result.unwrap_err().0, ErrorCode::InvalidConfig);
    }
}
