//! The flags that select ACLs, and the request that finds them.

use super::names;
use crate::failures::format_error;
use auth::acl::{
    ALLOW, ANY_NUMBER, Acl, CLUSTER, DENY, Filter, Kind, LITERAL, MATCH, Operation, PREFIXED,
};
use clap::{Args, ValueEnum};
use client::Cluster;
use wire::messages::{DescribeAclsRequest, DescribeAclsResponse};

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
    /// Treat the resource names as prefixes (pattern type PREFIXED); without a name, select only
    /// prefixed ACLs
    #[arg(long)]
    prefix: bool,
}

impl Resources {
    /// Returns the resource type, pattern type and name of each selected resource.
    pub(super) fn each(&self) -> Vec<(i8, i8, &str)> {
        let pattern = if self.prefix { PREFIXED } else { LITERAL };
        let named = [
            (Kind::Topic, &self.topic),
            (Kind::Group, &self.group),
            (Kind::TransactionalId, &self.transactional_id),
        ];
        let named = named.into_iter().flat_map(|(kind, names)| {
            names.iter().map(move |name| (kind.number(), pattern, name.as_str()))
        });
        named.chain(self.cluster.then(|| (Kind::Cluster.number(), LITERAL, CLUSTER))).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Permission {
    Allow,
    Deny,
}

/// The ACLs that match all given flags.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Selection {
    /// Match only the ACLs of this principal
    #[arg(long, value_name = "User:NAME")]
    pub(super) principal: Option<String>,
    #[command(flatten)]
    pub(super) on: Resources,
    /// Match only the ACLs of these operations; all matches the ACLs of the operation all
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', value_parser = names::operation)]
    pub(super) operation: Vec<Operation>,
    /// Match only ALLOW ACLs, or only DENY ACLs
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) permission: Option<Permission>,
    /// Match only the ACLs with exactly this host
    #[arg(long)]
    pub(super) host: Option<String>,
}

impl Selection {
    /// A filter for each combination of a resource and an operation.
    pub(super) fn filters(&self) -> Vec<Filter<'_>> {
        let named = self.on.each().into_iter().map(|(kind, of, name)| (kind, of, Some(name)));
        let mut resources = Vec::from_iter(named);
        if resources.is_empty() {
            resources.push((ANY_NUMBER, if self.on.prefix { PREFIXED } else { ANY_NUMBER }, None));
        }
        let mut operations = Vec::from_iter(self.operation.iter().map(|one| one.number()));
        if operations.is_empty() {
            operations.push(ANY_NUMBER);
        }
        let permission = match self.permission {
            None => ANY_NUMBER,
            Some(Permission::Allow) => ALLOW,
            Some(Permission::Deny) => DENY,
        };
        let (principal, host) = (self.principal.as_deref(), self.host.as_deref());
        let of_resource = |(kind, pattern, name)| {
            operations.iter().map(move |&operation| Filter {
                kind,
                pattern,
                name,
                principal,
                host,
                operation,
                permission,
            })
        };
        resources.into_iter().flat_map(of_resource).collect()
    }
}

/// Widens a literal name to the wildcard and prefixed ACLs that apply to it.
pub(super) fn applicable(filter: Filter<'_>) -> Filter<'_> {
    Filter { pattern: if filter.pattern == LITERAL { MATCH } else { filter.pattern }, ..filter }
}

pub(super) async fn describe_all(cluster: &mut Cluster) -> Result<Vec<Acl>, String> {
    describe(cluster, &Selection::default().filters()[0]).await
}

pub(super) async fn describe(
    cluster: &mut Cluster,
    filter: &Filter<'_>,
) -> Result<Vec<Acl>, String> {
    let request = DescribeAclsRequest {
        resource_type_filter: filter.kind,
        pattern_type_filter: filter.pattern,
        resource_name_filter: filter.name.map(str::to_owned),
        principal_filter: filter.principal.map(str::to_owned),
        host_filter: filter.host.map(str::to_owned),
        operation: filter.operation,
        permission_type: filter.permission,
    };
    let response: DescribeAclsResponse = cluster.request(&request).await?;
    if response.error_code != 0 {
        return Err(format_error("ACLs", response.error_code, response.error_message.as_deref()));
    }
    let mut found = Vec::new();
    for of in &response.resources {
        let resource = (of.resource_type, of.pattern_type, &*of.resource_name);
        for one in &of.acls {
            let acl = Acl::stored(
                resource,
                &one.principal,
                &one.host,
                one.operation,
                one.permission_type,
            );
            found.push(acl.map_err(|why| format!("the cluster has an unsupported ACL: {why}"))?);
        }
    }
    Ok(found)
}
