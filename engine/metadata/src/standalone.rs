//! The metadata that a standalone broker stores as records in its catalog: ACLs, SCRAM users and
//! dynamic broker configuration. Topics and groups have their own sections there.

use crate::alterations::{RESOURCE_BROKER, RESOURCE_CLIENT_METRICS};
use crate::effective_config::SettingValues;
use crate::security::SecurityMetadata;
use crate::shared_map::SharedMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::metadata_records::{ConfigRecord, MetadataRecord};

/// The decoded form of those records.
#[derive(Clone, Debug, Default)]
pub struct StoredRecords {
    /// The ACLs and SCRAM users.
    pub security: Arc<SecurityMetadata>,
    /// The dynamic configuration by broker id. The empty id is the default of all brokers.
    pub on_brokers: BTreeMap<String, SettingValues>,
    /// The client metrics subscriptions, by name.
    pub subscriptions: SharedMap<String, SettingValues>,
}

impl StoredRecords {
    /// Decodes the records of a catalog.
    ///
    /// # Errors
    /// A record is malformed or unknown.
    pub fn decode(records: &[Vec<u8>]) -> Result<Self, String> {
        let mut stored = Self::default();
        for record in records {
            stored.apply(&MetadataRecord::decode(record).map_err(|error| error.to_string())?)?;
        }
        Ok(stored)
    }

    /// Applies one record.
    ///
    /// # Errors
    /// The record has an unknown kind of ACL or SCRAM mechanism.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), String> {
        let MetadataRecord::ConfigRecord(record) = record else {
            return Arc::make_mut(&mut self.security).apply(record);
        };
        if record.resource_type == RESOURCE_CLIENT_METRICS {
            let name = &record.resource_name;
            let mut settings = self.subscriptions.get(name).cloned().unwrap_or_default();
            apply_config(&mut settings, record);
            match settings.is_empty() {
                true => _ = self.subscriptions.remove(name),
                false => self.subscriptions.insert(name.clone(), settings),
            }
            return Ok(());
        }
        apply_config(self.on_brokers.entry(record.resource_name.clone()).or_default(), record);
        Ok(())
    }

    /// Encodes the records for a catalog.
    #[must_use]
    pub fn encode(&self) -> Vec<Vec<u8>> {
        self.encoded().collect()
    }

    /// As `encode`, one record at a time.
    pub fn encoded(&self) -> impl Iterator<Item = Vec<u8>> {
        let configs =
            self.on_brokers.iter().flat_map(|(id, set)| config_records(RESOURCE_BROKER, id, set));
        let subscriptions = self
            .subscriptions
            .iter()
            .flat_map(|(name, set)| config_records(RESOURCE_CLIENT_METRICS, name, set));
        self.security.records().chain(configs).chain(subscriptions).map(|record| record.encode())
    }
}

/// Sets or removes one value.
pub fn apply_config(settings: &mut SettingValues, record: &ConfigRecord) {
    match &record.value {
        Some(value) => settings.insert(record.name.clone(), value.clone()),
        None => settings.remove(&record.name),
    };
}

/// The records that give a resource these settings.
pub fn config_records(
    resource_type: i8,
    name: &str,
    settings: &SettingValues,
) -> impl Iterator<Item = MetadataRecord> {
    settings.iter().map(move |(setting, value)| {
        MetadataRecord::ConfigRecord(ConfigRecord {
            resource_type,
            resource_name: name.to_owned(),
            name: setting.clone(),
            value: Some(value.clone()),
        })
    })
}
