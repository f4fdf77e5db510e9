//! Dynamic configuration changes for topics, groups and brokers.

use crate::controller::{Controller, IN_SYNC_MIN};
use crate::topics::repeated;
use metadata::alterations::{
    self, RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC, check_changes,
    check_whole,
};
use metadata::broker_settings::{PER_IP, PER_IP_OVERRIDES, is_per_broker};
use metadata::changes::{Refusal, change_settings};
use metadata::effective_config::{EffectiveConfig, SettingValues};
use metadata::{group_settings, remote_storage_settings, topic_settings};
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::messages::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use wire::metadata_records::{ConfigRecord, MetadataRecord};

/// The type and name of a configuration resource in a request.
type Named<'n> = (i8, &'n String);

impl Controller {
    /// Handles AlterConfigs, which replaces all dynamic settings of each resource.
    pub async fn alter_configs(
        &mut self,
        request: &AlterConfigsRequest,
        yield_now: &mut impl AsyncFnMut(),
    ) -> AlterConfigsResponse {
        let named: Vec<Named<'_>> =
            request.resources.iter().map(|one| (one.resource_type, &one.resource_name)).collect();
        let responses = self.change_each(&named, request.validate_only, yield_now, |me, place| {
            let one = &request.resources[place];
            check_whole(&one.configs)?;
            me.change_one(named[place], request.validate_only, |set, _| {
                alterations::replace(one.resource_type, set, &one.configs)
            })
        });
        AlterConfigsResponse { responses: responses.await, ..Default::default() }
    }

    /// Handles IncrementalAlterConfigs, which changes individual settings of each resource.
    pub async fn incremental_alter_configs(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
        yield_now: &mut impl AsyncFnMut(),
    ) -> IncrementalAlterConfigsResponse {
        let named: Vec<Named<'_>> =
            request.resources.iter().map(|one| (one.resource_type, &one.resource_name)).collect();
        let responses = self.change_each(&named, request.validate_only, yield_now, |me, place| {
            let one = &request.resources[place];
            check_changes(one.resource_type, &one.configs)?;
            me.change_one(named[place], request.validate_only, |set, on_broker| {
                one.configs.iter().try_for_each(|change| {
                    alterations::apply(one.resource_type, change, set, on_broker)
                })
            })
        });
        IncrementalAlterConfigsResponse { responses: responses.await, ..Default::default() }
    }

    async fn change_each(
        &mut self,
        named: &[Named<'_>],
        validate_only: bool,
        yield_now: &mut impl AsyncFnMut(),
        change: impl Fn(&mut Self, usize) -> Result<(), Refusal>,
    ) -> Vec<AlterConfigsResourceResponse> {
        let twice = repeated(named.iter(), yield_now).await;
        let (mut responses, mut handled) = (Vec::new(), BTreeSet::new());
        for (place, one) in named.iter().enumerate() {
            yield_now().await;
            if !handled.insert(one) {
                continue;
            }
            let changed = match twice.contains(one) {
                true => {
                    let why = "the request names this resource twice".to_owned();
                    Err((ErrorCode::InvalidRequest, why))
                }
                // As in Kafka, an unknown resource type is reported before any invalid setting.
                false
                    if !matches!(
                        one.0,
                        RESOURCE_TOPIC | RESOURCE_GROUP | RESOURCE_BROKER | RESOURCE_CLIENT_METRICS
                    ) =>
                {
                    self.check_exists(*one)
                }
                false => change(self, place),
            };
            if changed.is_ok()
                && !validate_only
                && matches!(one.0, RESOURCE_TOPIC | RESOURCE_BROKER)
                && !self.is_standalone
            {
                let topic = (one.0 == RESOURCE_TOPIC).then_some(one.1.as_str());
                self.on_in_sync_min_changed(topic);
            }
            let (error_code, error_message) = match changed {
                Ok(()) => (0, None),
                Err((error, why)) => (error.code(), Some(why)),
            };
            responses.push(AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: one.0,
                resource_name: one.1.clone(),
            });
        }
        responses
    }

    /// Checks that the resource exists and can be configured.
    fn check_exists(&self, (resource_type, name): Named<'_>) -> Result<(), Refusal> {
        match resource_type {
            RESOURCE_TOPIC if self.state.names.contains_key(name) => Ok(()),
            RESOURCE_TOPIC => Err(alterations::no_topic(name)),
            RESOURCE_GROUP if name.is_empty() => {
                Err((ErrorCode::InvalidRequest, "the group id is empty".to_owned()))
            }
            RESOURCE_CLIENT_METRICS if name.is_empty() => {
                Err((ErrorCode::InvalidRequest, "the subscription's name is empty".to_owned()))
            }
            RESOURCE_GROUP | RESOURCE_CLIENT_METRICS => Ok(()),
            RESOURCE_BROKER if name.is_empty() => Ok(()),
            RESOURCE_BROKER => match self.state.brokers.keys().any(|id| id.to_string() == *name) {
                true => Ok(()),
                false => Err((ErrorCode::InvalidRequest, format!("broker {name} does not exist"))),
            },
            _ => {
                let why =
                    "only topic, group, broker and client metrics configurations can be altered";
                Err((ErrorCode::InvalidRequest, why.to_owned()))
            }
        }
    }

    /// Bounds the catalog of a standalone broker, because a group need not exist to have settings.
    fn check_count(&self, resource_type: i8, resources: &str) -> Result<(), Refusal> {
        const COUNT_MAX: usize = 10_000;
        let settings = &self.state.settings;
        let range = (resource_type, String::new())..(resource_type + 1, String::new());
        if self.is_standalone
            && settings.len() >= COUNT_MAX
            && settings.range(range).count() >= COUNT_MAX
        {
            let why = format!("at most {COUNT_MAX} {resources} can have their own configuration");
            return Err((ErrorCode::PolicyViolation, why));
        }
        Ok(())
    }

    /// Rejects a change that puts a broker's settings out of bounds or makes them contradictory.
    fn check_broker(
        &self,
        name: &str,
        before: &SettingValues,
        after: &SettingValues,
    ) -> Result<(), Refusal> {
        for (key, value) in after.iter().filter(|(key, value)| before.get(*key) != Some(value)) {
            alterations::check_broker_value(key, value)?;
            if name.is_empty() && is_per_broker(key) {
                let why = format!("{key} cannot be set cluster-wide; set it for one broker");
                return Err((ErrorCode::InvalidConfig, why));
            }
        }
        let [before, after] = [before, after].map(|set| self.on_broker_with(name, set));
        let on_topic = &SettingValues::new();
        let lags = |on_broker| EffectiveConfig { on_topic, on_broker }.check_together();
        // An existing contradiction must not block unrelated changes, such as throttles.
        if let (Ok(()), Err(why)) = (lags(&before), lags(&after)) {
            return Err((ErrorCode::InvalidConfig, why));
        }
        if let [Ok(()), Err(why)] = [&before, &after].map(remote_storage_settings::check_defaults) {
            return Err((ErrorCode::InvalidConfig, why));
        }
        if rejects_every_client(&after) && !rejects_every_client(&before) {
            let why = format!(
                "{PER_IP}=0 rejects every client; list the allowed addresses in {PER_IP_OVERRIDES}"
            );
            return Err((ErrorCode::InvalidConfig, why));
        }
        Ok(())
    }

    fn change_one(
        &mut self,
        named: Named<'_>,
        validate_only: bool,
        change: impl FnOnce(&mut SettingValues, &SettingValues) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let (resource_type, name) = named;
        if let Err(refusal) = self.check_exists(named) {
            if self.is_standalone && resource_type == RESOURCE_BROKER {
                // Tools clear the throttles of each broker id that weir.shards.as.brokers
                // advertises.
                let mut set = SettingValues::new();
                change(&mut set, &self.on_brokers())?;
                return if set.is_empty() { Ok(()) } else { Err(refusal) };
            }
            if refusal.0 == ErrorCode::UnknownTopicOrPartition {
                // As in Kafka, an invalid setting is reported before an unknown topic.
                change(&mut SettingValues::new(), &self.on_brokers())?;
            }
            return Err(refusal);
        }
        let before = self.state.set_on(resource_type, name);
        let (mut set, on_brokers) = (before.clone(), self.on_brokers());
        match resource_type {
            RESOURCE_TOPIC => {
                let is_internal = topic_settings::is_internal(name);
                change_settings(&mut set, &on_brokers, is_internal, |set| {
                    change(set, &on_brokers)
                })?;
                self.check_racks(&before, &set)?;
            }
            RESOURCE_GROUP => {
                change(&mut set, &on_brokers)?;
                let checked = group_settings::check_together(&set, &on_brokers);
                checked.map_err(|why| (ErrorCode::InvalidConfig, why))?;
                if before.is_empty() && !set.is_empty() {
                    self.check_count(RESOURCE_GROUP, "groups")?;
                }
            }
            RESOURCE_CLIENT_METRICS => {
                change(&mut set, &on_brokers)?;
                if before.is_empty() && !set.is_empty() {
                    self.check_count(RESOURCE_CLIENT_METRICS, "subscriptions")?;
                }
            }
            _ => {
                change(&mut set, &on_brokers)?;
                // A standalone broker has no eligible leader replicas, so it may unset the value.
                check_in_sync_min(name, if self.is_standalone { &set } else { &before }, &set)?;
                self.check_broker(name, &before, &set)?;
            }
        }
        if validate_only {
            return Ok(());
        }
        self.write(config_changes(named, &before, &set));
        Ok(())
    }
}

fn rejects_every_client(settings: &SettingValues) -> bool {
    settings.get(PER_IP).is_some_and(|limit| limit == "0")
        && settings.get(PER_IP_OVERRIDES).is_none_or(String::is_empty)
}

/// Keeps `min.insync.replicas` the same on all brokers, because the eligible leader replicas depend
/// on it (KIP-966).
fn check_in_sync_min(
    broker: &str,
    before: &SettingValues,
    after: &SettingValues,
) -> Result<(), Refusal> {
    let invalid = |why: &str| Err((ErrorCode::InvalidConfig, format!("{IN_SYNC_MIN} {why}")));
    match after.get(IN_SYNC_MIN) {
        Some(_) if !broker.is_empty() => {
            invalid("can be set per topic or cluster-wide, but not per broker")
        }
        None if broker.is_empty() && before.contains_key(IN_SYNC_MIN) => {
            invalid("can be changed cluster-wide, but not deleted")
        }
        _ => Ok(()),
    }
}

/// The records that change the settings of a resource from `before` to `set`.
fn config_changes(
    (resource_type, name): Named<'_>,
    before: &SettingValues,
    set: &SettingValues,
) -> Vec<MetadataRecord> {
    let gone = before.keys().filter(|key| !set.contains_key(*key));
    let gone = gone.map(|key| (key.clone(), None));
    let new = set.iter().filter(|(key, value)| before.get(*key) != Some(value));
    let new = new.map(|(key, value)| (key.clone(), Some(value.clone())));
    let record = |(key, value): (String, Option<String>)| {
        MetadataRecord::ConfigRecord(ConfigRecord {
            resource_type,
            resource_name: name.clone(),
            name: key,
            value,
        })
    };
    gone.chain(new).map(record).collect()
}
