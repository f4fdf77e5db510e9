//! `weir acl allow` and `weir acl deny`.

use super::access;
use super::names;
use super::selection::{self, Resources};
use crate::confirm::Confirmation;
use crate::failures::{format_error, join_failures, unchanged_if_any};
use crate::node_access;
use crate::view::print_line;
use auth::acl::{ALLOW, ANY, Acl, DENY, Kind, Operation};
use clap::Args;
use client::Cluster;
use model::TopicName;
use std::collections::BTreeSet;
use std::net::IpAddr;
use wire::messages::{AclCreation, CreateAclsRequest, CreateAclsResponse};

/// The ACLs of one principal for each combination of an operation and a resource.
#[derive(Args, Clone, Debug)]
pub(crate) struct Rule {
    /// Principal as User:NAME, or User:* for all users
    #[arg(value_name = "User:NAME")]
    principal: String,
    /// Operations, such as read, write, describe or all
    #[arg(required = true, value_name = "OPERATION", value_parser = names::operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    on: Resources,
    /// Client IP address or CIDR range that the ACL applies to
    #[arg(long, default_value = "*")]
    host: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

const WILDCARDS: &str = "only a name that is exactly * is a wildcard, and a prefix needs --prefix \
    and no *";

/// The reasons why some of the ACLs can never match a request.
fn impossible(rule: &Rule, acls: &[Acl]) -> BTreeSet<String> {
    let mut reasons =
        BTreeSet::from_iter(auth::acl::check_can_match(&rule.principal, &rule.host).err());
    let kinds = BTreeSet::from_iter(acls.iter().map(|acl| acl.kind));
    for acl in acls {
        // The prefix "." is not a name itself.
        let is_prefix = acl.is_prefix && TopicName::new(&format!("{}x", acl.name)).is_some();
        let is_wildcard = !acl.is_prefix && acl.name == ANY;
        if acl.kind == Kind::Topic
            && !is_wildcard
            && !is_prefix
            && TopicName::new(&acl.name).is_none()
        {
            let remedy = match acl.name.contains('*') {
                true => WILDCARDS,
                false => {
                    "a name has at most 249 letters, digits, '.', '_' and '-', so repeat --topic for each topic"
                }
            };
            reasons.insert(format!("no topic can match {:?}; {remedy}", acl.name));
        }
        if !kinds.iter().any(|kind| access::applies(acl.operation, *kind)) {
            let operation = names::of_operation(acl.operation);
            reasons.insert(format!(
                "no request needs the operation {operation} on the given resources; name the \
                 resources that it acts on, such as --topic '*' for all topics"
            ));
        }
    }
    reasons
}

/// The reasons why some of the ACLs probably do not match what the operator means.
fn doubtful(rule: &Rule, acls: &[Acl]) -> BTreeSet<String> {
    let mut reasons = BTreeSet::new();
    let user = rule.principal.strip_prefix("User:").unwrap_or(&rule.principal);
    if user != ANY && (user.ends_with('*') && !user.contains('=') || user.trim() != user) {
        reasons.insert(format!(
            "the ACL matches only a user whose name is exactly {user:?}; only User:* is a wildcard"
        ));
    }
    if user.contains("User:") {
        reasons.insert(format!(
            "the ACL matches only a user whose name is exactly {user:?}; an ACL has one principal"
        ));
    }
    let has_space = |(before, after): (&str, &str)| {
        !before.ends_with('\\') && after.starts_with(char::is_whitespace) && after.contains('=')
    };
    if user.split(',').zip(user.split(',').skip(1)).any(has_space) {
        reasons.insert("the principal of a certificate has no space after a comma".to_owned());
    }
    if rule.host.parse().is_ok_and(|host: IpAddr| host.is_unspecified()) {
        reasons
            .insert(format!("no client connects from {}; for all hosts, omit --host", rule.host));
    }
    let applies = |kind| rule.operations.iter().any(|one| access::applies(*one, kind));
    let has_effect = acls.iter().any(|acl| applies(acl.kind));
    for acl in acls {
        let resources = names::resources(acl);
        if acl.kind != Kind::Topic && acl.name.contains('*') && (acl.is_prefix || acl.name != ANY) {
            reasons.insert(format!("{resources} matches only ids that contain the *; {WILDCARDS}"));
        }
        if !applies(acl.kind) && has_effect {
            reasons.insert(format!("none of the operations applies to {resources}"));
        }
    }
    reasons
}

pub(super) async fn run(cluster: &mut Cluster, rule: &Rule, allows: bool) -> Result<(), String> {
    let (permission_type, mut acls) = (if allows { ALLOW } else { DENY }, Vec::new());
    for resource in rule.on.each() {
        for operation in rule.operations.iter().map(|one| one.number()) {
            acls.push(Acl::stored(
                resource,
                &rule.principal,
                &rule.host,
                operation,
                permission_type,
            )?);
        }
    }
    if acls.is_empty() {
        return Err(
            "specify a resource: --topic, --group, --transactional-id or --cluster".to_owned()
        );
    }
    // Kafka would store such an ACL and never apply it, which is unsafe only if it denies.
    let impossible = impossible(rule, &acls).into_iter();
    let mut risks = Vec::new();
    match allows {
        true => risks.extend(impossible.map(|why| format!("the ACL allows nothing: {why}"))),
        false => unchanged_if_any(impossible.collect())?,
    }
    risks.extend(doubtful(rule, &acls));
    if !allows && access::is_super_user(cluster, &rule.principal).await {
        risks.push(format!("the ACL denies nothing while {} is in super.users", rule.principal));
    }
    if acls.iter().any(|acl| acl.kind == Kind::Cluster)
        && let Ok(known) = selection::describe_all(cluster).await
    {
        let (before, after) = (access::indexed(&known), access::indexed(known.iter().chain(&acls)));
        let denying = acls.iter().filter(|acl| !acl.allows);
        risks.extend(node_access::of_acls(cluster, (&before, &after), denying).await);
    }
    rule.confirmation.ask(&risks)?;
    let creation = |acl: &Acl| AclCreation {
        resource_type: acl.kind.number(),
        resource_pattern_type: acl.pattern(),
        resource_name: acl.name.clone(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.number(),
        permission_type,
    };
    let request = CreateAclsRequest { creations: acls.iter().map(creation).collect() };
    let response: CreateAclsResponse = cluster.request_controller(&request).await?;
    let failed = response.results.iter().filter(|result| result.error_code != 0);
    let failed = failed
        .map(|one| format_error(&rule.principal, one.error_code, one.error_message.as_deref()))
        .collect();
    join_failures(failed)?;
    print_line(&format!("{}: {} ACLs created", rule.principal, acls.len()));
    Ok(())
}
