//! The client quotas of a cluster (KIP-546), and the precedence by which one applies to a client.

use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::net::IpAddr;
use wire::messages::{QuotaEntity, QuotaEntry, QuotaValue};
use wire::metadata_records::{ClientQuotaRecord, MetadataRecord};

/// The entity type of a user.
pub const USER: &str = "user";
/// The entity type of a client id.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of a client's address.
pub const IP: &str = "ip";

/// The names of an entity by their type. `None` is the default of that type.
type Entity = BTreeMap<String, Option<String>>;

/// The resource that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKind {
    /// Bytes of produce requests per second.
    Produce,
    /// Fetched bytes per second.
    Fetch,
    /// Request time, in percent of one thread.
    Request,
    /// Created or deleted partitions per second.
    ControllerMutation,
    /// New connections of an address per second.
    ConnectionRate,
}

impl QuotaKind {
    /// Every kind, in the order of its discriminant.
    pub const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation, Self::ConnectionRate];

    /// Kafka's key for this quota.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
            Self::ConnectionRate => "connection_creation_rate",
        }
    }

    /// The kind with this key.
    #[must_use]
    pub fn named(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == key)
    }
}

/// The quota that applies to a client. Clients share it if they agree in the parts that are
/// flagged.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClientQuota {
    /// The value, which is positive.
    pub limit: f64,
    /// Each user has its own allowance.
    pub per_user: bool,
    /// Each client id has its own allowance.
    pub per_client_id: bool,
}

/// The entities whose quotas can apply to a client, from the highest precedence to the lowest.
pub fn entities_of<'a>(
    user: &'a str,
    client_id: &'a str,
) -> impl Iterator<Item = Vec<QuotaEntity>> {
    let choices = |name| [Some(Some(name)), Some(None), None].into_iter();
    let pairs = choices(user).flat_map(move |user| choices(client_id).map(move |id| (user, id)));
    pairs.filter(|pair| *pair != (None, None)).map(|(user, client_id)| {
        let parts = [user.map(|name| part(USER, name)), client_id.map(|id| part(CLIENT_ID, id))];
        parts.into_iter().flatten().collect()
    })
}

fn part(entity_type: &str, name: Option<&str>) -> QuotaEntity {
    QuotaEntity { entity_type: entity_type.to_owned(), entity_name: name.map(str::to_owned) }
}

fn key_of(entity: &[QuotaEntity]) -> Entity {
    entity.iter().cloned().map(|part| (part.entity_type, part.entity_name)).collect()
}

/// The client quotas by entity and key. Each value is stored as the bits of an `f64`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(RedBlackTreeMapSync<Entity, BTreeMap<String, i64>>);

impl Quotas {
    pub(crate) fn apply(&mut self, record: &ClientQuotaRecord) {
        let entity = key_of(&record.entity);
        let mut values = self.0.get(&entity).cloned().unwrap_or_default();
        match record.remove {
            true => values.remove(&record.key),
            false => values.insert(record.key.clone(), record.value_bits),
        };
        match values.is_empty() {
            true => _ = self.0.remove_mut(&entity),
            false => self.0.insert_mut(entity, values),
        }
    }

    /// Whether no quota is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value that is set on exactly this entity.
    #[must_use]
    pub fn value(&self, entity: &[QuotaEntity], key: &str) -> Option<f64> {
        self.0.get(&key_of(entity))?.get(key).map(|bits| f64::from_bits(*bits as u64))
    }

    /// The quota of a client. `user` is the name of its principal, without `User:`.
    #[must_use]
    pub fn of_client(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<ClientQuota> {
        entities_of(user, client_id).find_map(|entity| {
            let limit = self.value(&entity, kind.name()).filter(|limit| *limit > 0.0)?;
            let has = |entity_type| entity.iter().any(|part| part.entity_type == entity_type);
            Some(ClientQuota { limit, per_user: has(USER), per_client_id: has(CLIENT_ID) })
        })
    }

    /// The limit on new connections per second from an address, in whichever notation it was set.
    #[must_use]
    pub fn of_address(&self, address: IpAddr) -> Option<f64> {
        let first = key_of(&[part(IP, None)]);
        let of_addresses = self.0.range(first..).map_while(|(entity, values)| {
            Some((entity.get(IP)?, values.get(QuotaKind::ConnectionRate.name())))
        });
        let is_address = |name: &String| {
            name.parse().is_ok_and(|ip: IpAddr| ip.to_canonical() == address.to_canonical())
        };
        // The default sorts first, so the last match is the most specific one.
        let matches = of_addresses.filter(|(name, _)| name.as_ref().is_none_or(is_address));
        let limit = matches.filter_map(|(_, bits)| bits).last()?;
        Some(f64::from_bits(*limit as u64)).filter(|limit| *limit > 0.0)
    }

    /// Every entity with its quotas.
    pub fn entries(&self) -> impl Iterator<Item = QuotaEntry> {
        let part = |(entity_type, entity_name)| QuotaEntity { entity_type, entity_name };
        let value = |(key, value_bits)| QuotaValue { key, value_bits };
        self.0.iter().map(move |(entity, values)| QuotaEntry {
            entity: entity.clone().into_iter().map(part).collect(),
            values: values.clone().into_iter().map(value).collect(),
        })
    }

    /// The records that reproduce these quotas.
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

    fn set(quotas: &mut Quotas, entity: &[QuotaEntity], kind: QuotaKind, value: Option<f64>) {
        quotas.apply(&ClientQuotaRecord {
            entity: entity.to_vec(),
            key: kind.name().to_owned(),
            value_bits: value.unwrap_or(0.0).to_bits() as i64,
            remove: value.is_none(),
        });
    }

    #[test]
    fn the_most_specific_entity_applies_for_each_key() {
        let (user, default_user) = (part(USER, Some("u")), part(USER, None));
        let (id, default_id) = (part(CLIENT_ID, Some("c")), part(CLIENT_ID, None));
        let in_order = [
            (vec![user.clone(), id.clone()], true, true),
            (vec![user.clone(), default_id.clone()], true, true),
            (vec![user], true, false),
            (vec![default_user.clone(), id.clone()], true, true),
            (vec![default_user.clone(), default_id.clone()], true, true),
            (vec![default_user], true, false),
            (vec![id], false, true),
            (vec![default_id.clone()], false, true),
        ];
        let mut quotas = Quotas::default();
        set(&mut quotas, &[default_id], QuotaKind::Fetch, Some(99.0));
        set(&mut quotas, &[part(USER, Some("other"))], QuotaKind::Produce, Some(98.0));
        for ((entity, ..), limit) in in_order.iter().zip(1..) {
            set(&mut quotas, entity, QuotaKind::Produce, Some(f64::from(limit)));
        }
        for ((entity, per_user, per_client_id), limit) in in_order.into_iter().zip(1..) {
            let expected = ClientQuota { limit: f64::from(limit), per_user, per_client_id };
            assert_eq!(quotas.of_client(QuotaKind::Produce, "u", "c"), Some(expected));
            assert_eq!(quotas.of_client(QuotaKind::Fetch, "u", "c").unwrap().limit, 99.0);
            set(&mut quotas, &entity, QuotaKind::Produce, None);
        }
        assert_eq!(quotas.of_client(QuotaKind::Produce, "u", "c"), None);
    }

    #[test]
    fn an_address_matches_in_any_notation_and_before_the_default() {
        let (mut quotas, kind) = (Quotas::default(), QuotaKind::ConnectionRate);
        let of = |quotas: &Quotas, address: &str| quotas.of_address(address.parse().unwrap());
        set(&mut quotas, &[part(USER, None)], QuotaKind::Produce, Some(1.0));
        set(&mut quotas, &[part(CLIENT_ID, None)], QuotaKind::Produce, Some(1.0));
        set(&mut quotas, &[part(IP, Some("0:0:0:0:0:0:0:1"))], kind, Some(2.0));
        set(&mut quotas, &[part(IP, Some("10.0.0.1"))], kind, Some(3.0));
        assert_eq!(of(&quotas, "10.0.0.2"), None);
        set(&mut quotas, &[part(IP, None)], kind, Some(4.0));
        let found = ["::1", "::ffff:10.0.0.1", "10.0.0.2"].map(|address| of(&quotas, address));
        assert_eq!(found, [Some(2.0), Some(3.0), Some(4.0)]);
    }

    #[test]
    fn latest_value_applies_regardless_of_entity_part_order() {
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
