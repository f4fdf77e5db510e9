//! `weir acl remove`.

use super::access;
use super::names;
use super::selection::{self, Permission, Selection};
use crate::confirm::Confirmation;
use crate::failures::{format_error, join_failures, report};
use crate::node_access;
use crate::view::{Format, print_line, remark};
use auth::acl::{ANY_NUMBER, Acl, Filter, Kind, Operation};
use auth::acls::Acls;
use clap::Args;
use client::Cluster;
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::messages::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};

#[derive(Args, Clone, Debug)]
pub(crate) struct Removal {
    #[command(flatten)]
    selection: Selection,
    /// List the matching ACLs and the risks, and remove nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(
    cluster: &mut Cluster,
    removal: &Removal,
    format: Format,
) -> Result<(), String> {
    let selection = &removal.selection;
    if selection.principal.is_none() && selection.on.each().is_empty() {
        return Err("specify a principal or a resource: --principal, --topic, --group, \
             --transactional-id, --cluster"
            .to_owned());
    }
    let filters = selection.filters();
    let mut risks = Vec::new();
    let known = match selection::describe_all(cluster).await {
        Ok(known) => known,
        Err(why) if removal.dry_run || why.contains(&ErrorCode::SecurityDisabled.name()) => {
            return Err(why);
        }
        // A principal may be allowed to remove ACLs and denied to list them.
        Err(why) => {
            risks.push(format!("the removal may widen access, and cannot be checked: {why}"));
            Vec::new()
        }
    };
    let before = access::indexed(&known);
    let selected =
        BTreeSet::from_iter(filters.iter().flat_map(|one| before.find(one)).map(|(_, acl)| acl));
    let (matched, kept): (Vec<Acl>, Vec<Acl>) =
        known.into_iter().partition(|acl| selected.contains(acl));
    let after = access::indexed(&kept);
    risks.extend(risks_of(cluster, selection, &matched, (&before, &after)).await);
    let unmatched = filters.iter().filter(|one| before.find(one).is_empty());
    risks.extend(unmatched.filter_map(|filter| missed_target(filter, &after)));
    if removal.dry_run {
        names::view(&matched).show(format);
    }
    removal.confirmation.unless_dry_run(removal.dry_run).ask(&risks)?;
    if removal.dry_run {
        report(&format!("{} ACLs would be removed; nothing was changed", matched.len()));
        return Ok(());
    }
    let removed = delete(cluster, &filters).await?;
    for acl in removed.iter().filter(|acl| !selected.contains(acl)) {
        remark(&format!("the command removed {}", names::phrase(acl)));
    }
    let gone = access::indexed(&removed);
    for filter in filters.iter().filter(|one| gone.find(one).is_empty()) {
        remark(&format!("{}; see `weir acl list`", no_match(filter)));
    }
    print_line(&format!("{} ACLs removed", removed.len()));
    Ok(())
}

/// The ways in which the removal widens access or rejects the cluster's own nodes. It also names
/// each other DENY that goes without being asked for.
async fn risks_of(
    cluster: &mut Cluster,
    selection: &Selection,
    matched: &[Acl],
    (before, after): (&Acls, &Acls),
) -> Vec<String> {
    let mut risks = Vec::new();
    if matched.is_empty() {
        return risks;
    }
    let allows_if_no_acl = access::allows_if_no_acl(cluster).await;
    for acl in matched {
        match access::widening(acl, before, after, allows_if_no_acl) {
            Some(risk) => risks.push(risk),
            None if acl.allows || selection.permission == Some(Permission::Deny) => {}
            None => remark(&format!(
                "the filter also matches {}, which overrides no ALLOW",
                names::phrase(acl)
            )),
        }
    }
    if matched.iter().any(|acl| acl.kind == Kind::Cluster) {
        let allowing = matched.iter().filter(|acl| acl.allows);
        risks.extend(node_access::of_acls(cluster, (before, after), allowing).await);
    }
    risks
}

/// The risk of a filter without a match: access stays that the operator probably means to remove.
fn missed_target(filter: &Filter<'_>, kept: &Acls) -> Option<String> {
    if filter.principal.is_some_and(|principal| !principal.contains(':')) {
        return Some(format!("{}; write the principal as User:NAME", no_match(filter)));
    }
    let wider =
        Filter { operation: ANY_NUMBER, principal: None, ..selection::applicable(filter.clone()) };
    // An ACL of all users is not what the removal of one user's ACLs from all resources means.
    let is_of_principal = |acl: &Acl| {
        filter.principal.is_none_or(|one| {
            acl.principal == one || acl.principal == "User:*" && filter.name.is_some()
        })
    };
    let is_similar = |acl: &Acl| {
        is_of_principal(acl)
            && [ANY_NUMBER, acl.operation.number()].contains(&filter.operation)
                | (acl.operation == Operation::All)
    };
    let similar =
        names::phrase(&kept.find(&wider).into_iter().map(|(_, acl)| acl).find(is_similar)?);
    let none = no_match(filter);
    Some(format!("{none}; {similar} stays, because a filter matches only the same values"))
}

fn no_match(filter: &Filter<'_>) -> String {
    let named = filter.name.zip(Kind::of(filter.kind));
    let parts = [
        filter.principal.map(str::to_owned),
        named.map(|(name, kind)| format!("{} {name}", names::of_kind(kind))),
        Operation::of(filter.operation)
            .map(|one| format!("operation {}", names::of_operation(one))),
        filter.host.map(|host| format!("host {host}")),
        (filter.permission != ANY_NUMBER).then(|| "this permission".to_owned()),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    format!("no ACL matches the filter for {}", parts.join(", "))
}

async fn delete(cluster: &mut Cluster, filters: &[Filter<'_>]) -> Result<Vec<Acl>, String> {
    let filter = |filter: &Filter<'_>| DeleteAclsFilter {
        resource_type_filter: filter.kind,
        pattern_type_filter: filter.pattern,
        resource_name_filter: filter.name.map(str::to_owned),
        principal_filter: filter.principal.map(str::to_owned),
        host_filter: filter.host.map(str::to_owned),
        operation: filter.operation,
        permission_type: filter.permission,
    };
    let request = DeleteAclsRequest { filters: filters.iter().map(filter).collect() };
    let response: DeleteAclsResponse = cluster.request_controller(&request).await?;
    let of_filters = response.filter_results.iter().map(|one| (one.error_code, &one.error_message));
    let matches = || response.filter_results.iter().flat_map(|one| &one.matching_acls);
    let results = of_filters.chain(matches().map(|one| (one.error_code, &one.error_message)));
    let failed = results.filter(|(code, _)| *code != 0);
    join_failures(
        failed.map(|(code, message)| format_error("ACLs", code, message.as_deref())).collect(),
    )?;
    let acls = matches().map(|one| {
        let resource = (one.resource_type, one.pattern_type, &*one.resource_name);
        Acl::stored(resource, &one.principal, &one.host, one.operation, one.permission_type)
    });
    acls.collect()
}
