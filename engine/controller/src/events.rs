//! Describes the controller's decisions for the operator's log.
//!
//! An event is derived from a record and the state before it, at the moment of the decision.
//! Replaying the metadata log therefore produces none. The caller writes an event once its record
//! is durable.

use crate::state::{NO_BROKER, RECOVERING, State, change_partition};
use auth::acl::Acl;
use auth::scram::Hash;
use metadata::alterations::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC, setting_of};
use model::log_event;
use model::log_event::{list, put_field};
use model::text::{REDACTED, is_secret_name};
use wire::metadata_records::{
    BrokerRegistrationChangeRecord, ClientQuotaRecord, ConfigRecord, MetadataRecord,
    PartitionChangeRecord, PartitionRecord,
};

/// One line for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of change, as far as metrics and log levels distinguish it.
    pub kind: EventKind,
    /// A sentence and its fields.
    pub text: String,
    /// Whether a client's request caused the change. The text then names that client.
    pub is_requested: bool,
}

/// The kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A routine change.
    Change,
    /// A broker failed, or a partition went offline.
    Failure,
    /// A replica with all committed records became the leader.
    CleanElection,
    /// A replica that may lack committed records became the leader.
    UncleanElection,
}

impl Event {
    /// Whether the operator may need to act.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        matches!(self.kind, EventKind::Failure | EventKind::UncleanElection)
    }
}

/// The events that the caller has not taken yet.
#[derive(Default)]
pub(crate) struct Events {
    pub(crate) pending: Vec<Event>,
    /// The fields that name the client of the request in progress, or nothing.
    pub(crate) requester: String,
}

impl Events {
    pub(crate) fn push(&mut self, kind: EventKind, text: String) {
        self.pending.push(Event {
            kind,
            text: text + &self.requester,
            is_requested: !self.requester.is_empty(),
        });
    }

    /// Describes a record that is about to be applied to `state`. New topics, new partitions and
    /// fencing are described where they are decided, because one record does not say enough.
    pub(crate) fn describe(&mut self, state: &State, record: &MetadataRecord) {
        use MetadataRecord as R;
        let text = match record {
            R::PartitionChangeRecord(change) => return self.describe_partition(state, change),
            R::BrokerRegistrationChangeRecord(change) => broker_change(change),
            R::RegisterBrokerRecord(broker) => Some(log_event!(
                "Registered a broker.",
                broker = broker.broker_id,
                epoch = broker.broker_epoch
            )),
            R::UnregisterBrokerRecord(broker) => {
                Some(log_event!("Unregistered a broker.", broker = broker.broker_id))
            }
            R::RemoveTopicRecord(removed) => {
                let (id, topic) = (removed.topic_id, state.topics.get(&removed.topic_id));
                topic.map(|topic| log_event!("Deleted a topic.", topic = topic.name, id = id))
            }
            R::ConfigRecord(config) => config_change(state, config),
            R::ClientQuotaRecord(quota) => Some(quota_change(state, quota)),
            R::FeatureLevelRecord(feature) => Some(log_event!(
                "Changed a feature level.",
                feature = feature.name,
                feature_level = feature.feature_level
            )),
            _ => security_change(state, record),
        };
        if let Some(text) = text {
            self.push(EventKind::Change, text);
        }
    }

    fn describe_partition(&mut self, state: &State, change: &PartitionChangeRecord) {
        let Some(topic) = state.topics.get(&change.topic_id) else { return };
        let Some(before) = topic.partitions.get(&change.partition_id) else { return };
        let mut after = before.clone();
        change_partition(&mut after, change.clone());
        let name = format!("{}-{}", topic.name, change.partition_id);
        if let Some(sentence) = replica_change(before, &after) {
            let (replicas, previous) = (list(&after.replicas), list(&before.replicas));
            let mut text =
                log_event!(sentence, partition = name, replicas = replicas, previous = previous);
            if is_reassigning(&after) {
                put_field(&mut text, "adding", &list(&after.adding_replicas));
                put_field(&mut text, "removing", &list(&after.removing_replicas));
            }
            self.push(EventKind::Change, text);
        }
        if let Some(sentence) = isr_change(&before.isr, &after.isr) {
            let (isr, previous) = (list(&after.isr), list(&before.isr));
            let text = log_event!(sentence, partition = name, isr = isr, previous = previous);
            self.push(EventKind::Change, text);
        }
        if let Some((kind, sentence)) = leader_change(before, &after) {
            let text = log_event!(
                sentence,
                partition = name,
                leader = after.leader,
                previous = before.leader,
                epoch = after.leader_epoch
            );
            self.push(kind, text);
        }
    }
}

fn is_reassigning(partition: &PartitionRecord) -> bool {
    !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty()
}

fn replica_change(before: &PartitionRecord, after: &PartitionRecord) -> Option<&'static str> {
    if before.replicas == after.replicas
        && before.adding_replicas == after.adding_replicas
        && before.removing_replicas == after.removing_replicas
    {
        return None;
    }
    let without = |ids: &[i32]| {
        before.replicas.iter().filter(|id| !ids.contains(id)).eq(after.replicas.iter())
    };
    Some(match is_reassigning(before) {
        _ if is_reassigning(after) => "Started a reassignment.",
        true if without(&before.removing_replicas) => "Completed a reassignment.",
        true if without(&before.adding_replicas) => "Cancelled a reassignment.",
        _ => "Completed a reassignment.",
    })
}

fn isr_change(before: &[i32], after: &[i32]) -> Option<&'static str> {
    let has_more = |one: &[i32], other: &[i32]| one.iter().any(|id| !other.contains(id));
    match (has_more(before, after), has_more(after, before)) {
        (false, false) => None,
        (true, false) => Some("Shrank the ISR."),
        (false, true) => Some("Expanded the ISR."),
        (true, true) => Some("Changed the ISR."),
    }
}

fn leader_change(
    before: &PartitionRecord,
    after: &PartitionRecord,
) -> Option<(EventKind, &'static str)> {
    let mut complete = before.isr.iter().chain(before.eligible_leader_replicas.iter().flatten());
    // The state stays RECOVERING if an unclean leader fails before it has recovered.
    let is_unclean = after.leader_recovery_state == RECOVERING
        && (before.leader_recovery_state != RECOVERING || !complete.any(|id| *id == after.leader));
    let is_changed = after.leader != before.leader;
    if after.leader == NO_BROKER {
        is_changed.then_some((EventKind::Failure, "A partition has no leader and is offline."))
    } else if is_unclean {
        let sentence = "Elected a leader uncleanly; committed records may be lost.";
        Some((EventKind::UncleanElection, sentence))
    } else {
        is_changed.then_some((EventKind::CleanElection, "Elected a leader."))
    }
}

fn broker_change(change: &BrokerRegistrationChangeRecord) -> Option<String> {
    let sentence = match change {
        _ if change.fenced < 0 => "Unfenced a broker.",
        _ if change.in_controlled_shutdown > 0 => "A broker started a controlled shutdown.",
        _ => return None,
    };
    Some(log_event!(sentence, broker = change.broker_id))
}

fn config_change(state: &State, config: &ConfigRecord) -> Option<String> {
    let ConfigRecord { resource_type, resource_name, name, value } = config;
    let set = state.settings.get(&(*resource_type, resource_name.clone()));
    let previous = set.and_then(|set| set.get(name));
    if previous == value.as_ref() {
        return None;
    }
    let mut text =
        String::from(if value.is_some() { "Changed a setting." } else { "Deleted a setting." });
    let (key, resource) = match *resource_type {
        RESOURCE_TOPIC => ("topic", resource_name.as_str()),
        RESOURCE_GROUP => ("group", resource_name.as_str()),
        RESOURCE_BROKER if resource_name.is_empty() => ("broker", "default"),
        RESOURCE_BROKER => ("broker", resource_name.as_str()),
        _ => ("resource", resource_name.as_str()),
    };
    put_field(&mut text, key, &resource);
    put_field(&mut text, "setting", name);
    // Kafka's controllers may have stored settings that Weir does not know, including passwords.
    let is_secret = is_secret_name(name) || setting_of(*resource_type, name).is_err();
    for (key, value) in [("value", value.as_ref()), ("previous", previous)] {
        if let Some(value) = value {
            put_field(&mut text, key, &if is_secret { REDACTED } else { value.as_str() });
        }
    }
    Some(text)
}

fn quota_change(state: &State, quota: &ClientQuotaRecord) -> String {
    let mut text = String::from(if quota.remove { "Deleted a quota." } else { "Changed a quota." });
    for (entity_type, field) in [("user", "user"), ("client-id", "client_id"), ("ip", "ip")] {
        if let Some(part) = quota.entity.iter().find(|part| part.entity_type == entity_type) {
            put_field(&mut text, field, &part.entity_name.as_deref().unwrap_or("<default>"));
        }
    }
    put_field(&mut text, "quota", &quota.key);
    if !quota.remove {
        put_field(&mut text, "value", &f64::from_bits(quota.value_bits as u64));
    }
    if let Some(previous) = state.secured.quotas.value(&quota.entity, &quota.key) {
        put_field(&mut text, "previous", &previous);
    }
    text
}

fn security_change(state: &State, record: &MetadataRecord) -> Option<String> {
    use MetadataRecord as R;
    let credential = |sentence: &str, user: &str, mechanism| {
        let mechanism = Hash::of(mechanism).map_or("unknown", Hash::mechanism);
        log_event!(sentence, user = user, mechanism = mechanism)
    };
    Some(match record {
        R::AccessControlEntryRecord(new) => {
            let resource = (new.resource_type, new.pattern_type, new.resource_name.as_str());
            let acl = Acl::stored(
                resource,
                &new.principal,
                &new.host,
                new.operation,
                new.permission_type,
            );
            acl_change("Created an ACL.", &acl.ok()?)
        }
        R::RemoveAccessControlEntryRecord(removed) => {
            acl_change("Deleted an ACL.", state.secured.acls.get(&removed.id.0)?)
        }
        R::UserScramCredentialRecord(user) => {
            credential("Set a SCRAM credential.", &user.name, user.mechanism)
        }
        R::RemoveUserScramCredentialRecord(user) => {
            credential("Deleted a SCRAM credential.", &user.name, user.mechanism)
        }
        _ => return None,
    })
}

fn acl_change(sentence: &str, acl: &Acl) -> String {
    log_event!(
        sentence,
        permission = if acl.allows { "Allow" } else { "Deny" },
        acl_principal = acl.principal,
        acl_host = acl.host,
        operation = format!("{:?}", acl.operation),
        resource_type = format!("{:?}", acl.kind),
        resource = acl.name,
        pattern = if acl.is_prefix { "Prefixed" } else { "Literal" }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TopicId;
    use wire::metadata_records::TopicRecord;

    /// The events of `changes` to the partition t-0, which broker 1 leads with the ISR 1,2.
    fn events(changes: Vec<PartitionChangeRecord>) -> Vec<(EventKind, String)> {
        let (topic_id, mut state, mut events) = (TopicId([7; 16]), State::default(), Vec::new());
        let topic = TopicRecord { name: "t".to_owned(), topic_id };
        let (replicas, isr) = (vec![1, 2, 3], vec![1, 2]);
        let partition = PartitionRecord { topic_id, replicas, isr, ..Default::default() };
        let partition = PartitionRecord { partition_id: 0, leader: 1, ..partition };
        state.apply(MetadataRecord::TopicRecord(topic)).unwrap();
        state.apply(MetadataRecord::PartitionRecord(partition)).unwrap();
        for change in changes {
            let change = PartitionChangeRecord { topic_id, partition_id: 0, ..change };
            let (record, mut described) =
                (MetadataRecord::PartitionChangeRecord(change), Events::default());
            described.describe(&state, &record);
            state.apply(record).unwrap();
            events.extend(described.pending.into_iter().map(|event| (event.kind, event.text)));
            let is_offline = state.topics[&topic_id].partitions[&0].leader == NO_BROKER;
            assert_eq!(state.offline_partition_count(), usize::from(is_offline));
        }
        events
    }

    fn elect(leader: i32, isr: &[i32], leader_recovery_state: i8) -> PartitionChangeRecord {
        let isr = Some(isr.to_vec());
        PartitionChangeRecord { leader, isr, leader_recovery_state, ..Default::default() }
    }

    #[test]
    fn each_unclean_election_is_recognized() {
        use EventKind::{CleanElection, Failure, UncleanElection};
        // The second unclean election finds the partition still recovering from the first.
        let changes =
            [elect(2, &[2], -1), elect(NO_BROKER, &[], -1), elect(3, &[3], 1), elect(1, &[1], -1)];
        let events = events(changes.into());
        assert_eq!(events[0].1, "Shrank the ISR. partition=t-0 isr=2 previous=1,2");
        assert_eq!(events[1].1, "Elected a leader. partition=t-0 leader=2 previous=1 epoch=0");
        let kinds = events.iter().map(|(kind, _)| *kind).filter(|kind| *kind != EventKind::Change);
        assert!(kinds.eq([CleanElection, Failure, UncleanElection, UncleanElection]), "{events:?}");
    }

    #[test]
    fn a_reassignment_starts_and_then_completes_or_is_cancelled() {
        let assign = |replicas: &[i32], adding: &[i32], removing: &[i32]| PartitionChangeRecord {
            replicas: Some(replicas.to_vec()),
            adding_replicas: Some(adding.to_vec()),
            removing_replicas: Some(removing.to_vec()),
            ..Default::default()
        };
        for (replicas, expected) in [([1, 2, 4], "Completed"), ([1, 2, 3], "Cancelled")] {
            let events =
                events(vec![assign(&[1, 2, 4, 3], &[4], &[3]), assign(&replicas, &[], &[])]);
            assert!(
                events[0].1.starts_with("Started") && events[0].1.ends_with("adding=4 removing=3")
            );
            assert!(events[1].1.starts_with(expected), "{events:?}");
        }
    }

    #[test]
    fn the_value_of_an_unknown_setting_is_redacted() {
        let config = ConfigRecord {
            resource_type: RESOURCE_BROKER,
            resource_name: String::new(),
            name: "vendor.license".to_owned(),
            value: Some("hunter2".to_owned()),
        };
        let text = config_change(&State::default(), &config).unwrap();
        assert_eq!(text, "Changed a setting. broker=default setting=vendor.license value=***");
    }
}
