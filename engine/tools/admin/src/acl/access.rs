//! Evaluates what a change of ACLs does to access, with the rules that the brokers enforce.

use super::names::{self, OPERATIONS};
use crate::config;
use auth::Identity;
use auth::acl::{ALLOW, ANY, ANY_NUMBER, Acl, Filter, Kind, MATCH, Operation};
use auth::acls::Acls;
use client::Cluster;
use wire::messages::{DescribeClusterRequest, DescribeClusterResponse};

/// Completes a prefix, or stands for a wildcard, as a name that no other ACL has.
const OTHER: &str = "\u{1}";

const OPEN: &str = "allow.everyone.if.no.acl.found";

/// The value of `OPEN` on a broker, or `None` if the broker does not reveal it. Apache Kafka lists
/// the setting only if it is set, and then without its value.
pub(super) async fn allows_if_no_acl(cluster: &mut Cluster) -> Option<bool> {
    let id = cluster.nodes().first()?.id.to_string();
    let entries = config::entries(cluster, config::Kind::Broker, &id, false).await.ok()?;
    let Some(entry) = entries.into_iter().find(|one| one.name == OPEN) else { return Some(false) };
    Some(entry.value?.eq_ignore_ascii_case("true"))
}

/// Whether a broker says that the principal bypasses the ACLs, which only Weir does.
pub(super) async fn is_super_user(cluster: &mut Cluster, principal: &str) -> bool {
    let request = DescribeClusterRequest { principal: principal.to_owned(), ..Default::default() };
    let response: Result<DescribeClusterResponse, _> = cluster.request(&request).await;
    response.is_ok_and(|response| response.is_super_user)
}

/// Whether the authorizer may let a principal act as a node. It is true if that is unknown.
pub(crate) async fn may_act_as_node(cluster: &mut Cluster, principal: &str) -> bool {
    let Ok(known) = super::selection::describe_all(cluster).await else { return true };
    is_super_user(cluster, principal).await
        || may_have_cluster_action(&indexed(&known), principal)
            && (known.iter().any(|acl| acl.kind == Kind::Cluster)
                || allows_if_no_acl(cluster).await != Some(false))
}

/// Whether these ACLs allow a principal ClusterAction from some host, or say nothing on the cluster.
/// `User:*` stands for any principal.
pub(crate) fn may_have_cluster_action(acls: &Acls, principal: &str) -> bool {
    let of_cluster = || acls.iter().map(|(_, acl)| acl).filter(|acl| acl.kind == Kind::Cluster);
    let grants = |acl: &Acl| {
        acl.allows
            && matches!(acl.operation, Operation::All | Operation::ClusterAction)
            && (acl.principal == principal || [principal, &acl.principal].contains(&"User:*"))
    };
    of_cluster().next().is_none() || of_cluster().any(grants)
}

pub(super) fn indexed<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Acls {
    let mut indexed = Acls::default();
    (0u128..).zip(acls).for_each(|(id, acl)| indexed.insert(id.to_be_bytes(), acl.clone()));
    indexed
}

/// Whether a broker ever checks the operation on this type of resource.
pub(super) fn applies(operation: Operation, kind: Kind) -> bool {
    use Operation as O;
    match operation {
        O::All | O::Describe => true,
        O::Read => matches!(kind, Kind::Topic | Kind::Group),
        O::Write => matches!(kind, Kind::Topic | Kind::TransactionalId),
        O::Create | O::Alter => matches!(kind, Kind::Topic | Kind::Cluster),
        O::Delete | O::DescribeConfigs | O::AlterConfigs => {
            matches!(kind, Kind::Topic | Kind::Group | Kind::Cluster)
        }
        O::ClusterAction | O::IdempotentWrite => kind == Kind::Cluster,
        O::TwoPhaseCommit => kind == Kind::TransactionalId,
        O::CreateTokens | O::DescribeTokens => kind == Kind::User,
    }
}

/// A client and a resource name to which the ACL applies, and as few other ACLs as possible.
fn example(acl: &Acl) -> (&str, &str, String) {
    let is_open = acl.is_prefix || acl.name == ANY;
    let name = if acl.is_prefix || acl.name != ANY { &acl.name } else { "" };
    let address = acl.host.split('/').next().unwrap_or(ANY);
    (&acl.principal, address, name.to_owned() + if is_open { OTHER } else { "" })
}

/// The ALLOW ACLs that can apply to the same resource as a DENY, in the order of the index.
fn overlapping(deny: &Acl, acls: &Acls) -> Vec<Acl> {
    if !deny.is_prefix && deny.name != ANY {
        let filter = Filter {
            kind: deny.kind.number(),
            pattern: MATCH,
            name: Some(&deny.name),
            operation: ANY_NUMBER,
            permission: ALLOW,
            ..Filter::default()
        };
        return acls.find(&filter).into_iter().map(|(_, acl)| acl).collect();
    }
    let covers = |wide: &Acl, other: &Acl| match wide.is_prefix {
        true => other.name.starts_with(&wide.name),
        false => wide.name == ANY,
    };
    let allows = acls.iter().map(|(_, acl)| acl).filter(|acl| acl.allows && acl.kind == deny.kind);
    allows.filter(|allow| covers(deny, allow) || covers(allow, deny)).cloned().collect()
}

/// Returns an ALLOW that the removed DENY has overridden for some client, resource and operation.
fn uncovered(deny: &Acl, before: &Acls, after: &Acls) -> Option<Acl> {
    let shares_clients = |allow: &Acl| {
        allow.principal == deny.principal
            || [&*allow.principal, &deny.principal].contains(&"User:*")
    };
    overlapping(deny, after).into_iter().find(|allow| {
        if !shares_clients(allow) {
            return false;
        }
        // The intersection of the two ACLs has, in each field, the narrower of their values.
        let pair = [example(deny), example(allow)];
        let (alone, together) = (indexed([allow]), indexed([deny, allow]));
        (0..8).any(|choice: usize| {
            let (principal, host) = (pair[choice & 1].0, pair[choice >> 1 & 1].1);
            let who = Identity { principal: principal.to_owned(), host: host.to_owned() };
            let operations = OPERATIONS.iter().map(|(_, operation)| *operation);
            operations.filter(|one| *one != Operation::All && applies(*one, deny.kind)).any(|one| {
                let decide = |acls: &Acls| acls.decide(&who, one, deny.kind, &pair[choice >> 2].2);
                decide(&alone) == Some(true)
                    && decide(&together) == Some(false)
                    && (decide(before), decide(after)) == (Some(false), Some(true))
            })
        })
    })
}

/// Whether the removed ACL's resource keeps no ACL, and some request for it was denied before.
fn opens(removed: &Acl, before: &Acls, after: &Acls) -> bool {
    let (principal, host, name) = example(removed);
    [(OTHER, OTHER), (principal, host)].into_iter().any(|(principal, host)| {
        let who = Identity { principal: principal.to_owned(), host: host.to_owned() };
        OPERATIONS.iter().filter(|(_, one)| applies(*one, removed.kind)).any(|(_, one)| {
            let decide = |acls: &Acls| acls.decide(&who, *one, removed.kind, &name);
            (decide(before), decide(after)) == (Some(false), None)
        })
    })
}

/// Says how the removal of an ACL widens access, if it does.
pub(super) fn widening(
    removed: &Acl,
    before: &Acls,
    after: &Acls,
    allows_if_no_acl: Option<bool>,
) -> Option<String> {
    let (resources, is_last) = (names::resources(removed), opens(removed, before, after));
    let allow = if removed.allows { None } else { uncovered(removed, before, after) };
    let effect = match (allows_if_no_acl, allow) {
        (Some(true), _) if is_last => {
            format!("{resources} keeps no ACL, so {OPEN} admits every client")
        }
        (_, Some(allow)) => format!(
            "{} then takes effect; --permission allow selects no DENY",
            names::phrase(&allow)
        ),
        (None, _) if is_last => {
            format!("{resources} keeps no ACL, which admits every client if the brokers set {OPEN}")
        }
        _ => return None,
    };
    Some(format!("removing {} widens access: {effect}", names::phrase(removed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares `widening` with the decisions for every client, topic and operation of a small world.
    #[test]
    fn removal_is_reported_as_widening_exactly_if_some_client_gains_access() {
        let mut state = 7u64;
        let mut pick = |count: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % count
        };
        let patterns = [(3, "*"), (3, "a"), (3, "ab"), (3, "b"), (4, "a"), (4, "ab")];
        let (users, hosts) = (["User:*", "User:x", "User:y"], ["*", "10.0.0.0/8", "10.0.0.1"]);
        let mut widened = 0;
        for _ in 0..1500 {
            let mut acl = |_| {
                let (pattern, name) = patterns[pick(6)];
                let (user, host) = (users[pick(3)], hosts[pick(3)]);
                Acl::stored(
                    (2, pattern, name),
                    user,
                    host,
                    [2, 3, 4, 8][pick(4)],
                    2 + pick(2) as i8,
                )
            };
            let acls: Vec<Acl> = (0..4).flat_map(&mut acl).collect();
            let (before, after, is_open) = (indexed(&acls), indexed(&acls[1..]), pick(2) == 0);
            let mut gains = false;
            for user in ["User:x", "User:y", "User:z"] {
                for host in ["10.0.0.1", "10.0.0.2", "192.0.2.1"] {
                    let who = Identity { principal: user.to_owned(), host: host.to_owned() };
                    for name in ["a", "ab", "abc", "ac", "b", "c"] {
                        for operation in (3..=8).filter_map(Operation::of) {
                            let may = |acls: &Acls| {
                                acls.decide(&who, operation, Kind::Topic, name).unwrap_or(is_open)
                            };
                            gains |= may(&after) && !may(&before);
                        }
                    }
                }
            }
            let said = widening(&acls[0], &before, &after, Some(is_open));
            assert_eq!(said.is_some(), gains, "{acls:#?} {is_open} {said:?}");
            widened += usize::from(gains);
        }
        assert!((100..1400).contains(&widened), "{widened}");
    }
}
