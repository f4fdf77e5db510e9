//! Decides CreateTopics, DeleteTopics and CreatePartitions.

use crate::controller::Controller;
use crate::events::EventKind;
use crate::partition_change::Change;
use crate::state::{NO_BROKER, Topic};
use metadata::alterations::RESOURCE_TOPIC;
use metadata::changes::{Refusal, add_partitions};
use metadata::effective_config::SettingValues;
use metadata::new_topics;
use metadata::topic_settings::is_internal;
use model::limits::{PARTITIONS_PER_REQUEST_MAX, PARTITIONS_PER_TOPIC_MAX};
use model::{ErrorCode, TopicId, TopicName};
use std::collections::BTreeSet;
use std::ops::Bound;
use wire::messages::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicResult, CreatePartitionsRequest,
    CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
    CreateTopicsRequest, CreateTopicsResponse, DeletableTopicResult, DeleteTopicState,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use wire::metadata_records::{
    ConfigRecord, MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};

const TWICE: &str = "the request names this topic twice";

fn invalid<T>(why: &str) -> Result<T, Refusal> {
    Err((ErrorCode::InvalidRequest, why.to_owned()))
}

/// The keys that occur more than once.
pub(crate) async fn repeated<K: Ord>(
    keys: impl Iterator<Item = K>,
    yield_now: &mut impl AsyncFnMut(),
) -> BTreeSet<K> {
    let (mut seen, mut repeated) = (BTreeSet::new(), BTreeSet::new());
    for key in keys {
        repeated.extend(seen.replace(key));
        yield_now().await;
    }
    repeated
}

/// A topic that has passed validation.
struct ValidatedTopic {
    /// The replicas of each partition.
    replicas: Vec<Vec<i32>>,
    settings: SettingValues,
}

impl Controller {
    /// Creates a topic that a standalone broker needs itself, which may be an internal topic.
    ///
    /// # Errors
    /// The topic is invalid or exists, or the client that caused it has exceeded its quota.
    pub fn create_own_topic(&mut self, topic: &CreatableTopic) -> Result<(), Refusal> {
        // The limit per request does not apply, because num.partitions may exceed it.
        let mut partitions = -i64::from(PARTITIONS_PER_TOPIC_MAX);
        // Contradictory broker defaults must not prevent the internal topics.
        let new = self.check_new(topic, &SettingValues::new(), &mut partitions)?;
        self.charge_new(&topic.name, &new)?;
        self.write_topic(&topic.name, new);
        Ok(())
    }

    /// Internal topics are free, because every client of the cluster depends on them.
    fn charge_new(&mut self, name: &str, new: &ValidatedTopic) -> Result<(), Refusal> {
        if is_internal(name) { Ok(()) } else { self.mutations.charge(new.replicas.len()) }
    }

    /// Handles CreateTopics.
    pub async fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        yield_now: &mut impl AsyncFnMut(),
    ) -> CreateTopicsResponse {
        let twice = repeated(request.topics.iter().map(|topic| &topic.name), yield_now).await;
        let (mut handled, mut partitions, mut topics) = (BTreeSet::new(), 0, Vec::new());
        for topic in request.topics.iter().filter(|topic| handled.insert(&topic.name)) {
            yield_now().await;
            let checked = match twice.contains(&topic.name) {
                true => invalid(TWICE),
                // In a cluster, brokers create the internal topics with this same request.
                false
                    if self.is_standalone
                        && is_internal(&topic.name)
                        && !self.state.names.contains_key(&topic.name) =>
                {
                    let why = "the broker creates an internal topic when it is first used";
                    Err((ErrorCode::InvalidTopicException, why.to_owned()))
                }
                false => self.check_new(topic, &self.on_brokers(), &mut partitions),
            };
            let checked = checked.and_then(|new| match request.validate_only {
                true => Ok(new),
                false => self.charge_new(&topic.name, &new).map(|()| new),
            });
            let mut result =
                CreatableTopicResult { name: topic.name.clone(), ..Default::default() };
            match checked {
                Ok(new) => {
                    result.num_partitions = new.replicas.len() as i32;
                    result.replication_factor = new.replicas[0].len() as i16;
                    result.configs =
                        Some(new_topics::response_configs(&new.settings, &self.on_brokers()));
                    if !request.validate_only {
                        result.topic_id = self.write_topic(&topic.name, new);
                    }
                }
                Err((error, why)) => {
                    (result.error_code, result.error_message) = (error.code(), Some(why));
                    result.configs = Some(Vec::new());
                }
            }
            topics.push(result);
        }
        CreateTopicsResponse { topics, throttle_time_ms: self.mutations.throttle_time_ms() }
    }

    fn check_new(
        &mut self,
        topic: &CreatableTopic,
        on_brokers: &SettingValues,
        partitions: &mut i64,
    ) -> Result<ValidatedTopic, Refusal> {
        if TopicName::new(&topic.name).is_none() {
            let why = "a topic name has 1 to 249 of the characters a-z, A-Z, 0-9, '.', '_' and '-'";
            return Err((ErrorCode::InvalidTopicException, why.to_owned()));
        }
        if self.state.names.contains_key(&topic.name) {
            return Err((
                ErrorCode::TopicAlreadyExists,
                format!("topic {} exists already", topic.name),
            ));
        }
        if let Some(Topic { name, .. }) = self.state.colliding_topic(&topic.name) {
            let why = format!(
                "the name collides with topic {name}, because metrics treat '.' and '_' alike"
            );
            return Err((ErrorCode::InvalidTopicException, why));
        }
        let settings = new_topics::settings_of(&topic.name, &topic.configs, on_brokers)?;
        self.check_racks(&Default::default(), &settings)?;
        let replicas = match &topic.assignments[..] {
            [] => {
                let factor = topic.replication_factor.unwrap_or(self.defaults.replication_factor);
                let Some(replica_count) = usize::try_from(factor).ok().filter(|copies| *copies > 0)
                else {
                    let why = format!("replication factor {factor} is invalid; the minimum is 1");
                    return Err((ErrorCode::InvalidReplicationFactor, why));
                };
                let count = topic.num_partitions.unwrap_or(self.defaults.partitions);
                if !(1..=PARTITIONS_PER_TOPIC_MAX).contains(&count) {
                    let why = format!(
                        "a topic has 1 to {PARTITIONS_PER_TOPIC_MAX} partitions, and one request can \
                         create at most {PARTITIONS_PER_REQUEST_MAX}"
                    );
                    return Err((ErrorCode::InvalidPartitions, why));
                }
                // Check the limits before doing the work of placement.
                self.check_partition_limits(*partitions, count as usize)?;
                self.place(count, self.clamped(replica_count))?
            }
            assigned => {
                let replicas = self.assigned(topic, assigned)?;
                self.check_partition_limits(*partitions, replicas.len())?;
                replicas
            }
        };
        *partitions += replicas.len() as i64;
        Ok(ValidatedTopic { replicas, settings })
    }

    fn assigned(
        &self,
        topic: &CreatableTopic,
        assigned: &[CreatableReplicaAssignment],
    ) -> Result<Vec<Vec<i32>>, Refusal> {
        if topic.num_partitions.is_some() || topic.replication_factor.is_some() {
            return invalid(
                "with a replica assignment, the partition count and the replication factor must be -1",
            );
        }
        let mut assigned: Vec<&CreatableReplicaAssignment> = assigned.iter().collect();
        assigned.sort_by_key(|one| one.partition_index);
        let mut in_order = assigned.iter().enumerate();
        if !in_order.all(|(at, one)| usize::try_from(one.partition_index) == Ok(at)) {
            let why = "the assignment must name each partition once, starting at 0".to_owned();
            return Err((ErrorCode::InvalidReplicaAssignment, why));
        }
        let replicas: Vec<Vec<i32>> = assigned.iter().map(|one| one.broker_ids.clone()).collect();
        self.check_assignments(&replicas, replicas[0].len())?;
        Ok(replicas)
    }

    /// Checks that every partition has a valid assignment of the given size, with at least one
    /// active broker.
    fn check_assignments(
        &self,
        replicas: &[Vec<i32>],
        replication_factor: usize,
    ) -> Result<(), Refusal> {
        for replicas in replicas {
            self.check_assignment(replicas, &[])?;
            let invalid = |why: &str| Err((ErrorCode::InvalidReplicaAssignment, why.to_owned()));
            if replicas.len() != replication_factor {
                return invalid("all partitions of a topic must have the same number of replicas");
            }
            if !replicas.iter().any(|id| self.is_active(*id)) {
                return invalid("every replica of a partition is on a fenced broker");
            }
        }
        Ok(())
    }

    /// Builds the record of a new partition. Its ISR is the active replicas, and the first of them
    /// leads.
    fn new_partition(
        &self,
        topic_id: TopicId,
        partition_id: i32,
        replicas: Vec<i32>,
    ) -> MetadataRecord {
        let in_sync: Vec<i32> = replicas.iter().copied().filter(|id| self.is_active(*id)).collect();
        let none = PartitionRecord::default();
        MetadataRecord::PartitionRecord(PartitionRecord {
            partition_id,
            topic_id,
            leader: in_sync.first().copied().unwrap_or(NO_BROKER),
            isr: in_sync,
            directories: self.directories_of(&none, &replicas),
            replicas,
            leader_epoch: 0,
            partition_epoch: 0,
            ..Default::default()
        })
    }

    fn write_topic(&mut self, name: &str, new: ValidatedTopic) -> TopicId {
        let topic_id = self.fresh_id();
        let created = model::log_event!(
            "Created a topic.",
            topic = name,
            id = topic_id,
            partitions = new.replicas.len(),
            replication_factor = new.replicas.first().map_or(0, Vec::len)
        );
        self.events.push(EventKind::Change, created);
        let topic = TopicRecord { name: name.to_owned(), topic_id };
        let set = |(setting, value): (String, String)| {
            MetadataRecord::ConfigRecord(ConfigRecord {
                resource_type: RESOURCE_TOPIC,
                resource_name: name.to_owned(),
                name: setting,
                value: Some(value),
            })
        };
        let mut records = vec![MetadataRecord::TopicRecord(topic)];
        records.extend(new.settings.into_iter().map(set));
        let replicas = new.replicas.into_iter().enumerate();
        records.extend(replicas.map(|(at, one)| self.new_partition(topic_id, at as i32, one)));
        self.write(records);
        topic_id
    }

    fn find(&self, requested: &DeleteTopicState) -> Result<(TopicId, &Topic), Refusal> {
        let unknown = |error: ErrorCode| (error, error.meaning().to_owned());
        let (error, id) = match (&requested.name, requested.topic_id) {
            (Some(_), id) if id != TopicId::ZERO => {
                return invalid("specify a topic by its name or its id, not both");
            }
            (None, TopicId::ZERO) => return invalid("a topic has neither a name nor an id"),
            (Some(name), _) => {
                (ErrorCode::UnknownTopicOrPartition, self.state.names.get(name).copied())
            }
            (None, id) => (ErrorCode::UnknownTopicId, Some(id)),
        };
        let id = id.ok_or_else(|| unknown(error))?;
        Ok((id, self.state.topics.get(&id).ok_or_else(|| unknown(error))?))
    }

    /// Handles DeleteTopics.
    pub async fn delete_topics(
        &mut self,
        request: &DeleteTopicsRequest,
        yield_now: &mut impl AsyncFnMut(),
    ) -> DeleteTopicsResponse {
        let named =
            |name: &String| DeleteTopicState { name: Some(name.clone()), topic_id: TopicId::ZERO };
        let all: Vec<DeleteTopicState> =
            request.topic_names.iter().map(named).chain(request.topics.iter().cloned()).collect();
        // A topic that appears twice, by name or by id, is not deleted and gets a single result.
        let key = |one: &DeleteTopicState| match self.find(one) {
            Ok((id, _)) => (None, id),
            Err(_) => (one.name.clone(), one.topic_id),
        };
        let mut keys = Vec::new();
        for one in &all {
            keys.push(key(one));
            yield_now().await;
        }
        let twice = repeated(keys.iter(), yield_now).await;
        let (mut responses, mut handled) = (Vec::new(), BTreeSet::new());
        for (one, key) in all.iter().zip(&keys).filter(|(_, key)| handled.insert(*key)) {
            yield_now().await;
            let found = self.find(one).map(|(id, topic)| (id, topic.name.clone()));
            let mut result = DeletableTopicResult {
                name: one.name.clone(),
                topic_id: one.topic_id,
                ..Default::default()
            };
            let deleted = match found {
                Ok(_) if twice.contains(key) => invalid(TWICE),
                Err(_) if twice.contains(key) && one.name.is_some() => invalid(TWICE),
                Ok((_, name)) if is_internal(&name) => {
                    let why = "an internal topic cannot be deleted".to_owned();
                    Err((ErrorCode::InvalidTopicException, why))
                }
                Ok((topic_id, name)) => {
                    (result.name, result.topic_id) = (Some(name), topic_id);
                    let record = MetadataRecord::RemoveTopicRecord(RemoveTopicRecord { topic_id });
                    let partitions = self.state.topics[&topic_id].partitions.len();
                    self.mutations.charge(partitions).map(|()| self.write([record]))
                }
                Err(refusal) => Err(refusal),
            };
            if let Err((error, why)) = deleted {
                (result.error_code, result.error_message) = (error.code(), Some(why));
            }
            responses.push(result);
        }
        DeleteTopicsResponse { responses, throttle_time_ms: self.mutations.throttle_time_ms() }
    }

    /// Handles CreatePartitions.
    pub async fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        yield_now: &mut impl AsyncFnMut(),
    ) -> CreatePartitionsResponse {
        let twice = repeated(request.topics.iter().map(|topic| &topic.name), yield_now).await;
        let (mut handled, mut added, mut results) = (BTreeSet::new(), 0, Vec::new());
        for topic in request.topics.iter().filter(|topic| handled.insert(&topic.name)) {
            yield_now().await;
            let grown = match twice.contains(&topic.name) {
                true => invalid(TWICE),
                false => self.grow(topic, &mut added, request.validate_only),
            };
            let mut result =
                CreatePartitionsTopicResult { name: topic.name.clone(), ..Default::default() };
            if let Err((error, why)) = grown {
                (result.error_code, result.error_message) = (error.code(), Some(why));
            }
            results.push(result);
        }
        CreatePartitionsResponse { results, throttle_time_ms: self.mutations.throttle_time_ms() }
    }

    fn grow(
        &mut self,
        request: &CreatePartitionsTopic,
        added: &mut i64,
        validate_only: bool,
    ) -> Result<(), Refusal> {
        let named = DeleteTopicState { name: Some(request.name.clone()), topic_id: TopicId::ZERO };
        let (id, topic) = self.find(&named)?;
        let count = topic.partitions.len() as i32;
        if request.count <= count || request.count > PARTITIONS_PER_TOPIC_MAX {
            let why = format!(
                "the topic has {count} partitions; the new count must be between {} and {PARTITIONS_PER_TOPIC_MAX}",
                count + 1
            );
            return Err((ErrorCode::InvalidPartitions, why));
        }
        if is_internal(&request.name) {
            let why = "the partition count of an internal topic is fixed, because it determines the coordinators";
            return Err((ErrorCode::InvalidTopicException, why.to_owned()));
        }
        let (more, replication_factor) =
            (request.count - count, topic.partitions[&0].replicas.len());
        self.check_partition_limits(*added, more as usize)?;
        let replicas = match &request.assignments {
            None => self.place(more, replication_factor)?,
            Some(assigned) if assigned.len() == more as usize => {
                let replicas: Vec<_> = assigned.iter().map(|one| one.broker_ids.clone()).collect();
                self.check_assignments(&replicas, replication_factor)?;
                replicas
            }
            Some(_) => {
                let why = format!("the assignment must list the replicas of {more} new partitions");
                return Err((ErrorCode::InvalidReplicaAssignment, why));
            }
        };
        *added += i64::from(more);
        if !validate_only {
            self.mutations.charge(more as usize)?;
            let (topic, partitions) = (&self.state.topics[&id].name, count + more);
            let text = model::log_event!(
                "Added partitions.",
                topic = topic,
                partitions = partitions,
                previous = count
            );
            self.events.push(EventKind::Change, text);
            let new = replicas.into_iter().zip(count..);
            let records: Vec<_> =
                new.map(|(replicas, index)| self.new_partition(id, index, replicas)).collect();
            self.write(records);
        }
        Ok(())
    }

    /// Re-evaluates the ELR and the leader of offline partitions after a setting that affects
    /// elections has changed, for one topic or for all.
    pub(crate) fn on_in_sync_min_changed(&mut self, topic: Option<&str>) {
        let has_eligible = |one: &PartitionRecord| one.eligible_leader_replicas.is_some();
        // Scan only this topic's partitions, because one request may name thousands of topics.
        let id = topic.map(|name| self.state.names[name]);
        let ids = id.map_or((Bound::Unbounded, Bound::Unbounded), |id| {
            (Bound::Included(id), Bound::Included(id))
        });
        self.change_partitions_of(ids, |_, one| {
            (has_eligible(one) || one.leader < 0).then(Change::default)
        });
    }

    /// Applies `weir.clamp.replication.factor`.
    fn clamped(&self, factor: usize) -> usize {
        match self.defaults.on_broker.get("weir.clamp.replication.factor") {
            Some(clamps) if clamps == "true" => factor.min(self.state.brokers.len().max(1)),
            _ => factor,
        }
    }

    /// Checks new partitions against the limits of one request and of a standalone broker.
    fn check_partition_limits(&self, accepted: i64, more: usize) -> Result<(), Refusal> {
        if accepted + more as i64 > PARTITIONS_PER_REQUEST_MAX {
            let why =
                format!("one request can create at most {PARTITIONS_PER_REQUEST_MAX} partitions");
            return Err((ErrorCode::PolicyViolation, why));
        }
        if self.is_standalone {
            add_partitions(self.state.partition_count, more)?;
        }
        Ok(())
    }
}
