//! `weir quota`.
//!
//! In: an entity and its quotas. Out: a table or JSON. Never: a request with an invalid quota.

mod entity;
mod kind;
mod requests;

pub(crate) use requests::{DescribeError, Quota, describe};

use self::entity::{Entity, EntityFlags};
use self::kind::{Kind, json_value, with_unit};
use super::confirm::Confirmation;
use super::flags::DryRun;
use super::nearest_name::nearest;
use super::view::{Format, View, print_json, print_line, remark};
use clap::Subcommand;
use client::Cluster;
use serde_json::{Value, json};
use std::net::IpAddr;

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// List the quotas of all entities, or of those that include the given parts
    #[command(visible_alias = "describe")]
    List {
        #[command(flatten)]
        entity: EntityFlags,
    },
    /// Show which quotas apply to a client, and the entity that each comes from
    Effective {
        /// User name, without the prefix User:; a client without authentication is ANONYMOUS
        #[arg(long, value_name = "NAME", value_parser = entity::name)]
        #[arg(requires = "client_id", required_unless_present = "ip")]
        user: Option<String>,
        /// Client id
        #[arg(long, value_name = "ID", value_parser = entity::name, requires = "user")]
        client_id: Option<String>,
        /// IP address of the client
        #[arg(long, value_name = "ADDRESS")]
        ip: Option<IpAddr>,
    },
    /// Set the given quotas of an entity, for each broker; its other quotas keep their values
    #[command(visible_alias = "alter")]
    Set {
        #[command(flatten)]
        entity: EntityFlags,
        /// producer_byte_rate and consumer_byte_rate (bytes per second, such as 10MiB),
        /// request_percentage (100 is one thread), controller_mutation_rate (partitions per
        /// second), or for an IP address connection_creation_rate (connections per second)
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = kind::assignment)]
        quotas: Vec<(Kind, f64)>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete quotas of an entity, so that the next matching entity applies
    Delete {
        #[command(flatten)]
        entity: EntityFlags,
        /// Quotas to delete, such as producer_byte_rate (default: all of the entity)
        #[arg(value_name = "KEY", value_parser = Kind::parse)]
        keys: Vec<Kind>,
        /// Succeed if a quota is not set
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

impl Verb {
    /// Checks the usage that involves several arguments. It runs before the first connection.
    pub(super) fn check(&self) -> Result<(), String> {
        match self {
            Self::List { .. } | Self::Effective { .. } => Ok(()),
            Self::Delete { entity, keys, .. } => check_keys(&entity.entity(), keys),
            Self::Set { entity, quotas, .. } => {
                let entity = entity.entity();
                // Only `set` checks this, so that a host name from another tool can be deleted.
                if let Some(ip) = entity.ip_name().filter(|ip| ip.parse::<IpAddr>().is_err()) {
                    return Err(format!("--ip {ip}: expected one IP address, such as 192.0.2.7"));
                }
                check_keys(&entity, &quotas.iter().map(|(kind, _)| *kind).collect::<Vec<_>>())
            }
        }
    }
}

fn check_keys(entity: &Entity, keys: &[Kind]) -> Result<(), String> {
    if entity.is_empty() {
        return Err("select an entity with --user, --default-user, --client-id, \
                    --default-client-id, --ip or --default-ip"
            .to_owned());
    }
    for (at, kind) in keys.iter().enumerate() {
        let problem = match (kind.is_for_ip(), entity.is_ip()) {
            (true, false) => "applies only to IP addresses; use --ip or --default-ip",
            (false, true) => "applies only to users and client ids; use --user or --client-id",
            _ if keys[..at].contains(kind) => "is given twice",
            _ => continue,
        };
        return Err(format!("{} {problem}", kind.name()));
    }
    Ok(())
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::List { entity } => {
            let (filter, mut quotas) = (entity.entity(), describe(cluster).await?);
            quotas.retain(|quota| quota.entity.contains(&filter));
            list(&quotas, format);
        }
        Verb::Effective { user, client_id, ip } => {
            let ip = ip.map(|ip| ip.to_string());
            let client = Entity::named(user.as_deref(), client_id.as_deref(), None);
            let clients = [client, Entity::named(None, None, ip.as_deref())];
            principal_prefix(&clients[0]).iter().for_each(|fact| remark(fact));
            effective(&describe(cluster).await?, &clients, format);
        }
        Verb::Set { entity, quotas, dry_run: DryRun { dry_run }, confirmation } => {
            let mut entity = entity.entity();
            let risks = [principal_prefix(&entity), wildcard(&entity)].into_iter().flatten();
            confirmation.unless_dry_run(dry_run).ask(&Vec::from_iter(risks))?;
            if entity.ip_name().is_some() {
                // Another spelling of the address would create a second entity.
                let mut stored = describe(cluster).await?.into_iter().map(|quota| quota.entity);
                entity = stored.find(|stored| stored.is_same(&entity)).unwrap_or(entity);
            }
            let changes: Vec<_> =
                quotas.iter().map(|(kind, to)| (kind.name(), Some(*to))).collect();
            requests::alter(cluster, &entity, &changes, dry_run).await?;
            for (kind, value) in quotas {
                print_line(&format!("{entity}: {}={value}{}", kind.name(), note(dry_run)));
            }
        }
        Verb::Delete { entity, keys, if_exists, dry_run } => {
            delete(cluster, &entity.entity(), &keys, if_exists, dry_run.dry_run).await?;
        }
    }
    Ok(())
}

fn note(dry_run: bool) -> &'static str {
    if dry_run { " (dry run)" } else { "" }
}

/// ACLs name a principal as `User:alice`, but a quota with that name never matches alice.
fn principal_prefix(entity: &Entity) -> Option<String> {
    let name = entity.user_name()?.strip_prefix("User:")?;
    Some(format!("quotas name users without the prefix User:; did you mean --user {name}?"))
}

/// The distinguished name of a wildcard certificate contains a * of its own.
fn wildcard(entity: &Entity) -> Option<String> {
    let names = entity.names();
    (names.contains('*') && !names.contains("=*.")).then(|| {
        "* is not a wildcard in a quota; use --default-user or --default-client-id".to_owned()
    })
}

/// The entity with quotas that a misspelled one without any may stand for.
fn similar_entity(entity: &Entity, quotas: &[Quota]) -> Option<String> {
    if quotas.iter().any(|quota| quota.entity.is_same(entity)) {
        return None;
    }
    // Only the names are compared, because the labels of the parts make all entities look alike.
    let typed = entity.names().replace("User:", "");
    let names: Vec<String> = quotas.iter().map(|quota| quota.entity.names()).collect();
    let found =
        nearest(&typed, names.iter().map(String::as_str)).filter(|name| !name.is_empty())?;
    let matching = quotas.iter().filter(|quota| quota.entity.names() == found);
    matching.map(|quota| quota.entity.to_string()).min_by_key(String::len)
}

async fn delete(
    cluster: &mut Cluster,
    entity: &Entity,
    keys: &[Kind],
    if_exists: bool,
    dry_run: bool,
) -> Result<(), String> {
    let is_named = |key: &str| keys.is_empty() || keys.iter().any(|kind| kind.name() == key);
    let mut found = describe(cluster).await?;
    let suggestion = similar_entity(entity, &found).map(|name| format!("did you mean {name}?"));
    found.retain(|quota| quota.entity.is_same(entity) && is_named(&quota.key));
    let mut missing: Vec<&str> = keys.iter().map(|kind| kind.name()).collect();
    missing.retain(|key| !found.iter().any(|quota| quota.key == *key));
    if found.is_empty() || !missing.is_empty() {
        let what = if missing.is_empty() { "quota".to_owned() } else { missing.join(" or ") };
        if !if_exists {
            let remedy = suggestion.as_deref().unwrap_or("see `weir quota list`");
            return Err(format!("{entity}: no {what} is set; {remedy}"));
        }
        suggestion.iter().for_each(|text| remark(&format!("{entity} has no quotas; {text}")));
        print_line(&format!("{entity}: no {what} is set"));
    }
    for quotas in found.chunk_by(|a, b| a.entity == b.entity) {
        let changes: Vec<_> = quotas.iter().map(|quota| (quota.key.as_str(), None)).collect();
        requests::alter(cluster, &quotas[0].entity, &changes, dry_run).await?;
        for Quota { entity, key, .. } in quotas {
            print_line(&format!("{entity}: {key} deleted{}", note(dry_run)));
        }
    }
    Ok(())
}

/// The JSON of a quota, which the console shares.
pub(crate) fn json_of(quota: &Quota) -> Value {
    let mut object = quota.entity.json();
    object["quota"] = json!(quota.key);
    object["value"] = json_value(quota.value);
    object
}

fn list(quotas: &[Quota], format: Format) {
    if format == Format::Json {
        return print_json(&quotas.iter().map(json_of).collect());
    }
    let mut view = View::new(&["ENTITY", "QUOTA", "VALUE", "PER-BROKER"]);
    for Quota { entity, key, value } in quotas {
        let limit = with_unit(key, *value);
        view.row(vec![json!(entity.to_string()), json!(key), json_value(*value), json!(limit)]);
    }
    view.show(format);
}

/// Each kind of quota is resolved separately: the first of the sorted `quotas` that applies wins.
fn effective(quotas: &[Quota], clients: &[Entity], format: Format) {
    let mut view = View::new(&["QUOTA", "PER-BROKER", "FROM", "SHARED-BY", "OVERRIDES"]);
    let mut objects = Vec::new();
    for kind in Kind::ALL {
        let is_subject = |one: &&Entity| !one.is_empty() && one.is_ip() == kind.is_for_ip();
        let Some(client) = clients.iter().find(is_subject) else { continue };
        let mut candidates =
            quotas.iter().filter(|one| one.key == kind.name() && one.entity.applies_to(client));
        let winner = candidates.next();
        let overridden: Vec<&Entity> = candidates.map(|quota| &quota.entity).collect();
        let shared_by = winner.map(|quota| quota.entity.shared_by());
        objects.push(json!({
            "quota": kind.name(),
            "value": winner.map(|quota| json_value(quota.value)),
            "from": winner.map(|quota| quota.entity.json()),
            "shared_by": shared_by,
            "overrides": overridden.iter().map(|entity| entity.json()).collect::<Value>(),
        }));
        let limit = winner.and_then(|quota| with_unit(&quota.key, quota.value));
        let overridden: Vec<String> = overridden.iter().map(ToString::to_string).collect();
        view.row(vec![
            json!(kind.name()),
            json!(limit.as_deref().unwrap_or("unlimited")),
            json!(winner.map(|quota| quota.entity.to_string())),
            json!(shared_by),
            json!((!overridden.is_empty()).then(|| overridden.join("; "))),
        ]);
    }
    match format {
        Format::Json => print_json(&Value::Array(objects)),
        Format::Table => view.show(format),
    }
}
