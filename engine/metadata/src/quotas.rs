//! The quotas of a cluster (KIP-546). Apache Kafka's controllers set them, and its brokers enforce them; here they are kept
//! and told.

use std::collections::BTreeMap;
use wire::messages::{QuotaEntity, QuotaEntry, QuotaValue};
use wire::metadata_records::{ClientQuotaRecord, MetadataRecord};

/// Who has a quota: names by their type. No name: the default.
type Entity = BTreeMap<String, Option<String>>;

/// The bits of each value, by entity and key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(BTreeMap<Entity, BTreeMap<String, i64>>);

impl Quotas {
    pub(crate) fn apply(&mut self, record: &ClientQuotaRecord) {
        let parts = record.entity.iter().cloned();
        let entity: Entity = parts.map(|part| (part.entity_type, part.entity_name)).collect();
        let mut values = self.0.remove(&entity).unwrap_or_default();
        match record.remove {
            true => values.remove(&record.key),
            false => values.insert(record.key.clone(), record.value_bits),
        };
        if !values.is_empty() {
            self.0.insert(entity, values);
        }
    }

    /// All of them.
    pub fn entries(&self) -> impl Iterator<Item = QuotaEntry> {
        let part = |(entity_type, entity_name)| QuotaEntity { entity_type, entity_name };
        let value = |(key, value_bits)| QuotaValue { key, value_bits };
        self.0.iter().map(move |(entity, values)| QuotaEntry {
            entity: entity.clone().into_iter().map(part).collect(),
            values: values.clone().into_iter().map(value).collect(),
        })
    }

    /// Records that say all of this.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.entries().flat_map(|QuotaEntry { entity, values }| {
            values.into_iter().map(move |QuotaValue { key, value_bits }| {
                let entity = entity.clone();
                MetadataRecord::ClientQuotaRecord(ClientQuotaRecord {
                    entity,
                    key,
                    value_bits,
                    remove: false,
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_counts_in_whatever_order_an_entity_is_named() {
        let record = |types: [&str; 2], value_bits, remove| {
            let part = |of: &str| QuotaEntity { entity_type: of.to_owned(), entity_name: None };
            ClientQuotaRecord {
                entity: types.map(part).into(),
                key: "k".into(),
                value_bits,
                remove,
            }
        };
        let mut quotas = Quotas::default();
        quotas.apply(&record(["user", "client-id"], 1, false));
        let last = record(["client-id", "user"], 2, false);
        quotas.apply(&last);
        assert_eq!(quotas.records().collect::<Vec<_>>(), [MetadataRecord::ClientQuotaRecord(last)]);
        quotas.apply(&record(["user", "client-id"], 0, true));
        assert_eq!(quotas, Quotas::default());
    }
}
