//! The names of operations and resource types, and ACLs as text and as a table.

use crate::view::View;
use auth::acl::{Acl, Kind, Operation};
use serde_json::json;

pub(super) const OPERATIONS: [(&str, Operation); 14] = [
    ("all", Operation::All),
    ("read", Operation::Read),
    ("write", Operation::Write),
    ("create", Operation::Create),
    ("delete", Operation::Delete),
    ("alter", Operation::Alter),
    ("describe", Operation::Describe),
    ("cluster-action", Operation::ClusterAction),
    ("describe-configs", Operation::DescribeConfigs),
    ("alter-configs", Operation::AlterConfigs),
    ("idempotent-write", Operation::IdempotentWrite),
    ("create-tokens", Operation::CreateTokens),
    ("describe-tokens", Operation::DescribeTokens),
    ("two-phase-commit", Operation::TwoPhaseCommit),
];

/// Parses an operation. `describe-configs`, `DescribeConfigs` and `DESCRIBE_CONFIGS` are the same.
pub(super) fn operation(text: &str) -> Result<Operation, String> {
    let letters = |text: &str| text.to_ascii_lowercase().replace(['-', '_'], "");
    let found = OPERATIONS.iter().find(|(name, _)| letters(name) == letters(text));
    let names = || OPERATIONS.map(|(name, _)| name).join(", ");
    found.map(|(_, operation)| *operation).ok_or_else(|| format!("expected one of {}", names()))
}

pub(super) fn of_operation(operation: Operation) -> &'static str {
    OPERATIONS.iter().find(|(_, one)| *one == operation).map_or("other", |(name, _)| name)
}

pub(super) fn of_kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Topic => "topic",
        Kind::Group => "group",
        Kind::Cluster => "cluster",
        Kind::TransactionalId => "transactional-id",
        Kind::DelegationToken | Kind::User => "other",
    }
}

/// The resources of an ACL, such as `topic orders`.
pub(super) fn resources(acl: &Acl) -> String {
    match (acl.kind, acl.is_prefix) {
        (Kind::Cluster, _) => "the cluster".to_owned(),
        (kind, true) => format!("{} prefix {}", of_kind(kind), acl.name),
        (kind, false) => format!("{} {}", of_kind(kind), acl.name),
    }
}

/// An ACL within a sentence.
pub(super) fn phrase(acl: &Acl) -> String {
    let permission = if acl.allows { "ALLOW" } else { "DENY" };
    let host = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
    let (operation, principal) = (of_operation(acl.operation), &acl.principal);
    format!("the {permission} of {operation} on {} for {principal}{host}", resources(acl))
}

pub(super) fn view(acls: &[Acl]) -> View {
    let columns = ["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "HOST", "OPERATION", "PERMISSION"];
    let mut view = View::new(&columns);
    for acl in acls {
        view.row(vec![
            json!(of_kind(acl.kind)),
            json!(acl.name),
            json!(if acl.is_prefix { "prefix" } else { "name" }),
            json!(acl.principal),
            json!(acl.host),
            json!(of_operation(acl.operation)),
            json!(if acl.allows { "allow" } else { "deny" }),
        ]);
    }
    view
}
