//! Finds the changes of users and ACLs after which the nodes of a cluster would reject each other.
//! Only Weir's brokers report how they authenticate and are authorized.

use crate::acl::access::{may_act_as_node, may_have_cluster_action};
use crate::cluster::disk_checks::{Responses, describe_all};
use crate::cluster::known::registered;
use auth::Identity;
use auth::acl::{Acl, CLUSTER, Kind, Operation};
use auth::acls::Acls;
use auth::scram::Hash;
use client::{Cluster, Connection, Settings, within};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};

/// The time for trying a password, after which it counts as a new one.
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(3);

/// The risk that a fenced or unreachable broker depends on `what`.
async fn of_unchecked(cluster: &mut Cluster, responses: &Responses, what: &str) -> Option<String> {
    let known = registered(cluster).await.unwrap_or_default().1;
    let ids = known.iter().map(|broker| broker.broker_id).chain(responses.keys().copied());
    let ids = BTreeSet::from_iter(ids.filter(|id| !responses.get(id).is_some_and(Result::is_ok)));
    (!ids.is_empty()).then(|| {
        format!(
            "brokers {} did not respond, so it is unknown whether they need {what} to connect to \
             the other nodes; check their settings, or wait until they are back",
            Vec::from_iter(ids.iter().map(i32::to_string)).join(",")
        )
    })
}

/// The risk of giving these credentials of `user` a new password, or of deleting them.
pub(crate) async fn of_user(
    cluster: &mut Cluster,
    user: &str,
    hashes: &[Hash],
    password: Option<&str>,
) -> Option<String> {
    let responses = describe_all(cluster, false).await;
    let using = responses.iter().filter_map(|(id, response)| {
        let response = response.as_ref().ok().filter(|one| one.scram_user == user)?;
        Some((
            id.to_string(),
            Hash::of(response.scram_mechanism).filter(|one| hashes.contains(one))?,
        ))
    });
    let (brokers, used): (Vec<String>, Vec<Hash>) = using.unzip();
    let Some(&hash) = used.first() else {
        responses.values().flatten().find(|one| !one.scram_user.is_empty())?;
        let risk = of_unchecked(cluster, &responses, &format!("the user {user}")).await?;
        // No broker depends on a new user, or on one that the authorizer rejects as a node.
        let may_be_used =
            !is_new(cluster, user).await && may_act_as_node(cluster, &format!("User:{user}")).await;
        return may_be_used.then_some(risk);
    };
    let effect = match password {
        Some(password) if is_current(cluster, hash, user, password).await => return None,
        // The brokers cannot authenticate now, so a new password may be the remedy.
        Some(_) if is_new(cluster, user).await || are_all_rejected(cluster, user).await => {
            return None;
        }
        Some(_) => "unless this is the password in their sasl.jaas.config",
        None => "without this user",
    };
    Some(format!(
        "brokers {} authenticate to the other brokers as {user}; {effect}, their next \
         connections fail, and the next restart or leader election stops replication; rotate to a \
         second user instead, as \"Rotate the nodes' credentials\" in the manual describes",
        brokers.join(",")
    ))
}

/// Whether the other brokers reject the new connections of every broker that uses `user`.
async fn are_all_rejected(cluster: &Cluster, user: &str) -> bool {
    let responses = describe_all(cluster, true).await;
    let mut using = responses.values().flatten().filter(|one| one.scram_user == user).peekable();
    using.peek().is_some()
        && using
            .all(|one| one.connections.iter().any(|link| link.is_rejected && !link.to_controller))
}

async fn is_new(cluster: &mut Cluster, user: &str) -> bool {
    let response = cluster.request(&DescribeUserScramCredentialsRequest::default()).await;
    response.is_ok_and(|all: DescribeUserScramCredentialsResponse| {
        all.error_code == 0 && all.results.iter().all(|one| one.user != user)
    })
}

async fn is_current(cluster: &mut Cluster, hash: Hash, user: &str, password: &str) -> bool {
    let Ok(address) = cluster.any_address().await else { return false };
    let security = Arc::new(cluster.settings().security.with_scram(hash, user, password));
    let settings = Settings { security, ..cluster.settings().clone() };
    within(PASSWORD_TIMEOUT, Connection::open(&address, &settings))
        .await
        .is_some_and(|one| one.is_ok())
}

/// The risks of replacing the ACLs `before` with `after`. `restricting` has the removed ALLOW ACLs
/// and the added DENY ACLs.
pub(crate) async fn of_acls(
    cluster: &mut Cluster,
    (before, after): (&Acls, &Acls),
    mut restricting: impl Iterator<Item = &Acl>,
) -> Vec<String> {
    let responses = describe_all(cluster, true).await;
    let links = responses.values().flatten().flat_map(|response| &response.connections);
    let mut rejected = BTreeSet::new();
    for link in links.clone().filter(|link| !link.acl_principal.is_empty()) {
        let who = Identity { principal: link.acl_principal.clone(), host: link.acl_host.clone() };
        let decide =
            |acls: &Acls| acls.decide(&who, Operation::ClusterAction, Kind::Cluster, CLUSTER);
        // The node is allowed now, so without an ACL the authorizer allows everyone.
        if decide(after) != decide(before) && decide(after) != Some(true) {
            rejected.insert(who.principal);
        }
    }
    let is_of_nodes = |acl: &&Acl| {
        acl.kind == Kind::Cluster
            && matches!(acl.operation, Operation::All | Operation::ClusterAction)
            && may_have_cluster_action(before, &acl.principal)
    };
    if rejected.is_empty()
        && links.count() > 0
        && let Some(acl) = restricting.find(is_of_nodes)
    {
        let what = format!("the ClusterAction permission of {}", acl.principal);
        return Vec::from_iter(of_unchecked(cluster, &responses, &what).await);
    }
    let risk = |principal| {
        format!(
            "the nodes connect to each other as {principal}, which would lose its ClusterAction \
             permission, so that replication stops, and perhaps every change of ACLs; first add it to super.users on every node, \
             with a rolling restart"
        )
    };
    rejected.into_iter().map(risk).collect()
}
