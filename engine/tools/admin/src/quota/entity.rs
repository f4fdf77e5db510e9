//! The entities that have quotas: how flags select one, and which of them apply to a client.

use clap::Args;
use serde_json::{Value, json};
use std::fmt;
use std::net::IpAddr;
use wire::messages::QuotaEntity;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// One part of an entity. The order is that of precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Named(String),
    Default,
    #[default]
    Absent,
}

impl Part {
    fn of(name: Option<&str>, is_default: bool) -> Self {
        match name {
            Some(name) => Self::Named(name.to_owned()),
            None if is_default => Self::Default,
            None => Self::Absent,
        }
    }

    fn name(&self) -> Option<&str> {
        if let Self::Named(name) = self { Some(name) } else { None }
    }

    /// Compares IP addresses by value, because brokers store them as they were spelled.
    fn is_same_ip(&self, other: &Self) -> bool {
        let address = |part: &Self| Some(part.name()?.parse::<IpAddr>().ok()?.to_canonical());
        self == other || address(self).is_some_and(|one| Some(one) == address(other))
    }
}

/// A user, a client id, both, or an IP address. Entities sort in Kafka's order of precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entity {
    user: Part,
    client_id: Part,
    ip: Part,
}

/// The flags that select an entity.
#[derive(Args, Clone, Debug)]
pub(crate) struct EntityFlags {
    /// User name, without the prefix User:
    #[arg(long, value_name = "NAME", value_parser = name)]
    user: Option<String>,
    /// The default for users; each user gets a separate allowance
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Client id; may be combined with --user or --default-user
    #[arg(long, value_name = "ID", value_parser = name)]
    client_id: Option<String>,
    /// The default for client ids; each client id gets a separate allowance
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// IP address of clients
    #[arg(long, value_name = "ADDRESS", value_parser = name, conflicts_with_all = CLIENT_FLAGS)]
    ip: Option<String>,
    /// The default for IP addresses; each address gets a separate allowance
    #[arg(long, conflicts_with = "ip", conflicts_with_all = CLIENT_FLAGS)]
    default_ip: bool,
}

const CLIENT_FLAGS: [&str; 4] = ["user", "default_user", "client_id", "default_client_id"];

pub(super) fn name(text: &str) -> Result<String, String> {
    match text.len() {
        0 => Err("the name must not be empty".to_owned()),
        1..=32_767 => Ok(text.to_owned()),
        _ => Err("the name must have at most 32767 bytes".to_owned()),
    }
}

impl EntityFlags {
    pub(super) fn entity(&self) -> Entity {
        Entity {
            user: Part::of(self.user.as_deref(), self.default_user),
            client_id: Part::of(self.client_id.as_deref(), self.default_client_id),
            ip: Part::of(self.ip.as_deref(), self.default_ip),
        }
    }
}

impl Entity {
    /// A client with these names.
    pub(super) fn named(user: Option<&str>, client_id: Option<&str>, ip: Option<&str>) -> Self {
        let [user, client_id, ip] = [user, client_id, ip].map(|name| Part::of(name, false));
        Self { user, client_id, ip }
    }

    /// Fails on an entity type of a newer broker.
    pub(super) fn from_wire(parts: &[QuotaEntity]) -> Result<Self, String> {
        let mut entity = Self::default();
        for QuotaEntity { entity_type, entity_name } in parts {
            *match entity_type.as_str() {
                USER => &mut entity.user,
                CLIENT_ID => &mut entity.client_id,
                IP => &mut entity.ip,
                other => return Err(format!("the broker has an unknown entity type {other}")),
            } = Part::of(entity_name.as_deref(), true);
        }
        Ok(entity)
    }

    pub(super) fn to_wire(&self) -> Vec<QuotaEntity> {
        let part = |(entity_type, part): (&str, &Part)| QuotaEntity {
            entity_type: entity_type.to_owned(),
            entity_name: part.name().map(str::to_owned),
        };
        self.parts().map(part).collect()
    }

    fn parts(&self) -> impl Iterator<Item = (&'static str, &Part)> {
        let all = [(USER, &self.user), (CLIENT_ID, &self.client_id), (IP, &self.ip)];
        all.into_iter().filter(|(_, part)| **part != Part::Absent)
    }

    /// The names of the parts that have one, as one text.
    pub(super) fn names(&self) -> String {
        self.parts().filter_map(|(_, part)| part.name()).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts().next().is_none()
    }

    pub(super) fn is_ip(&self) -> bool {
        self.ip != Part::Absent
    }

    pub(super) fn user_name(&self) -> Option<&str> {
        self.user.name()
    }

    pub(super) fn ip_name(&self) -> Option<&str> {
        self.ip.name()
    }

    /// Whether the entity has every part of `filter`.
    pub(super) fn contains(&self, filter: &Self) -> bool {
        (filter.user == Part::Absent || self.user == filter.user)
            && (filter.client_id == Part::Absent || self.client_id == filter.client_id)
            && (filter.ip == Part::Absent || self.ip.is_same_ip(&filter.ip))
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.contains(other) && other.contains(self)
    }

    /// Whether the entity's quotas are candidates for a client with these names.
    pub(super) fn applies_to(&self, client: &Self) -> bool {
        self.is_ip() == client.is_ip()
            && (self.user.name().is_none() || self.user == client.user)
            && (self.client_id.name().is_none() || self.client_id == client.client_id)
            && (self.ip.name().is_none() || self.ip.is_same_ip(&client.ip))
    }

    /// The connections that share one allowance of this entity's quota on a broker.
    pub(super) fn shared_by(&self) -> &'static str {
        match (&self.user, &self.client_id) {
            (Part::Absent, Part::Absent) => "this address",
            (Part::Absent, _) => "this client id, of all users",
            (_, Part::Absent) => "all client ids of this user",
            _ => "this user with this client id",
        }
    }

    /// A name is null if its part is absent or the default.
    pub(super) fn json(&self) -> Value {
        json!({
            "entity": self.to_string(),
            "user": self.user.name(),
            "default_user": self.user == Part::Default,
            "client_id": self.client_id.name(),
            "default_client_id": self.client_id == Part::Default,
            "ip": self.ip.name(),
            "default_ip": self.ip == Part::Default,
        })
    }
}

/// Unusual names are quoted, so that no name can pass for a default or for two parts.
impl fmt::Display for Entity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |one: char| one.is_alphanumeric() || "-_.:@/".contains(one);
        let part = |(entity_type, part): (&str, &Part)| match part.name() {
            None => format!("{entity_type}=<default>"),
            Some(name) if name.chars().all(is_plain) => format!("{entity_type}={name}"),
            Some(name) => format!("{entity_type}={name:?}"),
        };
        formatter.write_str(&self.parts().map(part).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_pass_for_a_default_or_for_two_parts() {
        let user = |name| Entity::named(Some(name), None, None).to_string();
        assert_eq!(user("<default>"), r#"user="<default>""#);
        assert_eq!(user("a,client-id=b"), r#"user="a,client-id=b""#);
        assert_eq!(user("a\n\""), r#"user="a\n\"""#);
    }

    #[test]
    fn ip_addresses_match_in_any_spelling() {
        let ip = |name| Entity::named(None, None, Some(name));
        assert!(ip("::1").is_same(&ip("0:0:0:0:0:0:0:1")));
        assert!(ip("10.0.0.1").applies_to(&ip("::ffff:10.0.0.1")));
        assert!(!ip("one.example").is_same(&ip("two.example")));
    }
}
