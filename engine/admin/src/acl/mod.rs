//! The `weir acl` command, which lists, creates and removes ACLs.

use super::failures::{format_error, join_failures};
use super::view::{Format, View, print_line, warn};
use auth::acl::{Acl, CLUSTER, Kind, Operation};
use clap::{Args, Subcommand};
use client::Cluster;
use serde_json::json;
use wire::messages::{
    AclCreation, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilter, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse,
};

const ANY: i8 = 1;
/// The pattern type filter that matches every ACL that applies to a resource name: literal,
/// wildcard and prefixed.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

const OPERATIONS: [(&str, Operation); 14] = [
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

fn operation(text: &str) -> Result<Operation, String> {
    let found = OPERATIONS.iter().find(|(name, _)| *name == text.to_ascii_lowercase());
    let names = || OPERATIONS.map(|(name, _)| name).join(", ");
    found.map(|(_, operation)| *operation).ok_or_else(|| format!("expected one of {}", names()))
}

fn name_of(number: i8) -> String {
    let found = OPERATIONS.iter().find(|(_, operation)| operation.number() == number);
    found.map_or_else(|| number.to_string(), |(name, _)| (*name).to_owned())
}

/// The resources that ACLs apply to.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Resources {
    /// Topic name, or * for all topics
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Group id, or * for all groups
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Transactional id, or * for all transactional ids
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// Select the cluster resource
    #[arg(long)]
    cluster: bool,
    /// Treat the resource names as prefixes (pattern type PREFIXED)
    #[arg(long)]
    prefix: bool,
}

impl Resources {
    /// Returns the resource type, pattern type and name of each selected resource.
    fn each(&self) -> Vec<(i8, i8, String)> {
        let pattern = if self.prefix { PREFIXED } else { LITERAL };
        let named = [
            (Kind::Topic, &self.topic),
            (Kind::Group, &self.group),
            (Kind::TransactionalId, &self.transactional_id),
        ];
        let named = named.into_iter().flat_map(|(kind, names)| {
            names.iter().map(move |name| (kind.number(), pattern, name.clone()))
        });
        let cluster = self.cluster.then(|| (Kind::Cluster.number(), LITERAL, CLUSTER.to_owned()));
        named.chain(cluster).collect()
    }
}

/// The ACLs of one principal for each combination of an operation and a resource.
#[derive(Args, Clone, Debug)]
pub(crate) struct Rule {
    /// Principal as User:NAME, or User:* for all users
    #[arg(value_name = "User:NAME")]
    principal: String,
    /// Operations, such as read, write, describe or all
    #[arg(required = true, value_name = "OPERATION", value_parser = operation)]
    operations: Vec<Operation>,
    #[command(flatten)]
    on: Resources,
    /// Client IP address or CIDR range that the ACL applies to
    #[arg(long, default_value = "*")]
    host: String,
}

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// List ACLs, optionally filtered by principal or resource
    List {
        /// Match only the ACLs of this principal
        #[arg(long, value_name = "User:NAME")]
        principal: Option<String>,
        #[command(flatten)]
        on: Resources,
    },
    /// Add ALLOW ACLs; read and write imply describe
    Allow(Rule),
    /// Add DENY ACLs, which override ALLOW ACLs
    Deny(Rule),
    /// Remove the ACLs that match a principal or resource
    Remove {
        /// Match only the ACLs of this principal
        #[arg(long, value_name = "User:NAME")]
        principal: Option<String>,
        #[command(flatten)]
        on: Resources,
    },
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::List { principal, on } => {
            list(cluster, principal, &on).await.map(|view| view.show(format))
        }
        Verb::Allow(rule) => create(cluster, &rule, ALLOW).await,
        Verb::Deny(rule) => create(cluster, &rule, DENY).await,
        Verb::Remove { principal, on } => remove(cluster, principal, &on).await,
    }
}

/// Builds a filter for each selected resource, or one match-all filter if none is selected. With
/// `match_applicable`, a literal name also matches the wildcard and prefixed ACLs that apply to it.
fn resource_filters(on: &Resources, match_applicable: bool) -> Vec<(i8, i8, Option<String>)> {
    let named = on.each();
    if named.is_empty() {
        return vec![(ANY, ANY, None)];
    }
    let pattern = |pattern| if match_applicable && pattern == LITERAL { MATCH } else { pattern };
    named.into_iter().map(|(kind, of, name)| (kind, pattern(of), Some(name))).collect()
}

pub(crate) async fn list(
    cluster: &mut Cluster,
    principal: Option<String>,
    on: &Resources,
) -> Result<View, String> {
    let columns = ["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "HOST", "OPERATION", "PERMISSION"];
    let mut view = View::new(&columns);
    for (resource_type_filter, pattern_type_filter, resource_name_filter) in
        resource_filters(on, true)
    {
        let request = DescribeAclsRequest {
            resource_type_filter,
            pattern_type_filter,
            resource_name_filter,
            principal_filter: principal.clone(),
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let response: DescribeAclsResponse = cluster.request(&request).await?;
        if response.error_code != 0 {
            return Err(format_error(
                "ACLs",
                response.error_code,
                response.error_message.as_deref(),
            ));
        }
        for resource in response.resources {
            let kind = match Kind::of(resource.resource_type) {
                Some(Kind::Topic) => "topic",
                Some(Kind::Group) => "group",
                Some(Kind::Cluster) => "cluster",
                Some(Kind::TransactionalId) => "transactional-id",
                _ => "other",
            };
            let pattern = if resource.pattern_type == PREFIXED { "prefix" } else { "name" };
            for acl in resource.acls {
                let permission = if acl.permission_type == ALLOW { "allow" } else { "deny" };
                view.row(vec![
                    json!(kind),
                    json!(resource.resource_name),
                    json!(pattern),
                    json!(acl.principal),
                    json!(acl.host),
                    json!(name_of(acl.operation)),
                    json!(permission),
                ]);
            }
        }
    }
    Ok(view)
}

async fn create(cluster: &mut Cluster, rule: &Rule, permission_type: i8) -> Result<(), String> {
    let on = rule.on.each();
    if on.is_empty() {
        return Err(
            "specify a resource: --topic, --group, --transactional-id or --cluster".to_owned()
        );
    }
    // Kafka would store such an ACL and never apply it, which is unsafe only if it denies.
    match auth::acl::check_can_match(&rule.principal, &rule.host) {
        Err(why) if permission_type == ALLOW => warn(&format!("the ACL allows nothing: {why}")),
        other => other?,
    }
    let mut creations = Vec::new();
    for (resource_type, resource_pattern_type, resource_name) in on {
        creations.extend(rule.operations.iter().map(|operation| AclCreation {
            resource_type,
            resource_pattern_type,
            resource_name: resource_name.clone(),
            principal: rule.principal.clone(),
            host: rule.host.clone(),
            operation: operation.number(),
            permission_type,
        }));
    }
    for one in &creations {
        // The broker would create the others.
        let resource = (one.resource_type, one.resource_pattern_type, &*one.resource_name);
        Acl::stored(resource, &one.principal, &one.host, one.operation, permission_type)?;
    }
    let count = creations.len();
    let request = CreateAclsRequest { creations };
    let response: CreateAclsResponse = cluster.request_controller(&request).await?;
    let failed = response.results.iter().filter(|result| result.error_code != 0);
    let failed = failed
        .map(|one| format_error(&rule.principal, one.error_code, one.error_message.as_deref()))
        .collect();
    join_failures(failed)?;
    print_line(&format!("{}: {count} ACLs created", rule.principal));
    Ok(())
}

async fn remove(
    cluster: &mut Cluster,
    principal: Option<String>,
    on: &Resources,
) -> Result<(), String> {
    if principal.is_none() && on.each().is_empty() {
        return Err("specify a principal or a resource: --principal, --topic, --group, \
             --transactional-id, --cluster"
            .to_owned());
    }
    let filter =
        |(resource_type_filter, pattern_type_filter, resource_name_filter)| DeleteAclsFilter {
            resource_type_filter,
            pattern_type_filter,
            resource_name_filter,
            principal_filter: principal.clone(),
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
    let request = DeleteAclsRequest {
        filters: resource_filters(on, false).into_iter().map(filter).collect(),
    };
    let response: DeleteAclsResponse = cluster.request_controller(&request).await?;
    let of_filters = response.filter_results.iter().map(|one| (one.error_code, &one.error_message));
    let matches = response.filter_results.iter().flat_map(|one| &one.matching_acls);
    let results = of_filters.chain(matches.map(|one| (one.error_code, &one.error_message)));
    let failed = results.filter(|(code, _)| *code != 0);
    join_failures(
        failed.map(|(code, message)| format_error("ACLs", code, message.as_deref())).collect(),
    )?;
    let count: usize = response.filter_results.iter().map(|one| one.matching_acls.len()).sum();
    print_line(&format!("{count} ACLs removed"));
    Ok(())
}
