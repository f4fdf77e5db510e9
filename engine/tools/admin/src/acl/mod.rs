//! The `weir acl` command, which lists, creates and removes ACLs.

pub(crate) mod access;
mod create;
mod names;
mod remove;
mod selection;

use self::create::Rule;
use self::remove::Removal;
pub(crate) use self::selection::Resources;
use self::selection::Selection;
use crate::view::{Format, View};
use auth::acl::{ANY_NUMBER, Filter};
use clap::Subcommand;
use client::Cluster;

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
    /// Remove the ACLs that match a principal or resource, and every other given filter
    Remove(Removal),
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::List { principal, on } => {
            list(cluster, principal, on).await.map(|view| view.show(format))
        }
        Verb::Allow(rule) => create::run(cluster, &rule, true).await,
        Verb::Deny(rule) => create::run(cluster, &rule, false).await,
        Verb::Remove(removal) => remove::run(cluster, &removal, format).await,
    }
}

/// A literal name also lists the wildcard and prefixed ACLs that apply to it.
pub(crate) async fn list(
    cluster: &mut Cluster,
    principal: Option<String>,
    on: Resources,
) -> Result<View, String> {
    let selection = Selection { principal, on, ..Default::default() };
    let filters = Vec::from_iter(selection.filters().into_iter().map(selection::applicable));
    if let [filter] = &filters[..] {
        return Ok(names::view(&selection::describe(cluster, filter).await?));
    }
    // DescribeAcls takes one filter, so one request reads the ACLs of all resources.
    let all = Filter { kind: ANY_NUMBER, pattern: ANY_NUMBER, name: None, ..filters[0].clone() };
    let known = access::indexed(&selection::describe(cluster, &all).await?);
    let found = filters.iter().flat_map(|filter| known.find(filter)).map(|(_, acl)| acl);
    Ok(names::view(&Vec::from_iter(found)))
}
