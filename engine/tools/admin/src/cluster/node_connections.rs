//! Judges the nodes' tests of new connections to each other.
//!
//! A node that is down is reported by other checks, so a failure to reach a node counts only while
//! that node responds to something else.

use super::check::{Check, Outcome};
use super::disk_checks::{Responses, unchecked};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::NodeConnection;

const REMEDY: &str = "undo the last change of the nodes' user, ACLs, certificates or firewall, and \
    restart no other node until then";

const NAME_THE_OTHERS: &str = "it names no other controller, and would found a second cluster \
    after a disk replacement; list all controllers in its controller.quorum.bootstrap.servers";

fn all(responses: &Responses) -> impl Iterator<Item = &NodeConnection> {
    responses.values().flatten().flat_map(|response| &response.connections)
}

fn failures(responses: &Responses) -> impl Iterator<Item = &NodeConnection> {
    let is_up = |link: &NodeConnection| {
        responses.get(&link.to_id).is_some_and(Result::is_ok)
            || all(responses).any(|other| other.address == link.address && other.error.is_empty())
    };
    all(responses).filter(move |link| link.is_rejected || !link.error.is_empty() && is_up(link))
}

/// Whether a failure counts.
pub(super) fn has_failure(responses: &Responses) -> bool {
    failures(responses).next().is_some()
}

fn remedy(link: &NodeConnection) -> &'static str {
    match link.is_rejected {
        true => REMEDY,
        false => {
            "check the firewall and advertised.listeners, or raise --timeout for distant nodes"
        }
    }
}

/// Why each node runs with the earlier content of a TLS file, by its id.
fn tls_failures(responses: &Responses) -> BTreeMap<i32, &str> {
    let of_brokers =
        responses.iter().filter_map(|(id, one)| Some((*id, &*one.as_ref().ok()?.tls_failure)));
    let of_controllers = all(responses).map(|link| (link.to_id, &*link.tls_failure));
    of_brokers.chain(of_controllers).filter(|(_, why)| !why.is_empty()).collect()
}

fn ends(link: &NodeConnection) -> String {
    let role = |is_controller| if is_controller { "controller" } else { "broker" };
    let to = if link.to_id < 0 { link.address.clone() } else { link.to_id.to_string() };
    format!("{} {} to {} {to}", role(link.from_controller), link.from_id, role(link.to_controller))
}

/// The check of `weir cluster health`, or `None` if no broker tests connections, as with a
/// standalone broker and Apache Kafka.
pub(super) fn check(responses: &Responses) -> Option<Check> {
    all(responses).next()?;
    let failed = Vec::from_iter(failures(responses).map(ends));
    let explain =
        |link: &NodeConnection| format!("the first fails with: {}; {}", link.error, remedy(link));
    let succeeded = all(responses).filter(|link| link.error.is_empty()).count();
    let check = Check::of(
        "node-connections",
        &failed,
        format!("{succeeded} new connections succeeded"),
        &failures(responses).next().map(explain).unwrap_or_default(),
    );
    Some(check.unless_unknown(unchecked(responses)))
}

/// The voters that would found a second cluster on an empty directory.
fn founding_voters(responses: &Responses) -> BTreeSet<String> {
    let links = all(responses).filter(|link| link.names_no_controller);
    let name =
        |it: &NodeConnection| if it.to_id < 0 { it.address.clone() } else { it.to_id.to_string() };
    links.map(|link| format!("controller {}", name(link))).collect()
}

/// Fails for the voters whose configuration names no other controller, if there are any.
pub(super) fn voter_check(responses: &Responses) -> Option<Check> {
    let check = Check::if_any(
        "voter-configuration",
        &Vec::from_iter(founding_voters(responses)),
        NAME_THE_OTHERS,
    );
    check.map(|check| check.at_most(Outcome::Degraded))
}

/// A warning for the nodes that run with the earlier content of a TLS file, if there are any.
pub(super) fn tls_check(responses: &Responses) -> Option<Check> {
    let failing = tls_failures(responses);
    let nodes = Vec::from_iter(failing.keys().map(|id| format!("node {id}")));
    let check = Check::of("tls-files", &nodes, String::new(), failing.values().next()?);
    Some(check.at_most(Outcome::Warning))
}

/// The reasons against a restart of `node`, after which its peers and it need new connections.
/// The node's own connections do not count if it `is_degraded`, because the restart may be their
/// remedy and then takes no replica out of an ISR.
pub(super) fn against_restart(
    responses: &Responses,
    node: i32,
    is_degraded: bool,
) -> Vec<(String, String)> {
    let counts = |link: &&NodeConnection| {
        let is_own = link.from_id == node || link.to_id == node;
        !is_own || link.is_rejected && !is_degraded
    };
    let is_cause = failures(responses).all(|link| link.from_id == node || link.to_id == node);
    let reason = |link: &NodeConnection| {
        let own = "; if this node's own file is wrong, correct it and restart without this check";
        let hint = if is_cause { own } else { "" };
        (ends(link), format!("a new connection fails: {}; {}{hint}", link.error, remedy(link)))
    };
    let mut reasons = Vec::from_iter(failures(responses).filter(counts).map(reason));
    // The restart of such a voter is how its corrected configuration takes effect.
    let founding = founding_voters(responses);
    if !founding.contains(&format!("controller {node}")) {
        reasons.extend(founding.into_iter().map(|voter| (voter, NAME_THE_OTHERS.to_owned())));
    }
    if let Some(why) = tls_failures(responses).get(&node) {
        let why = format!("a restart would load a TLS file that it refuses: {why}");
        reasons.push((format!("node {node}"), why));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::messages::DescribeLogDirsResponse;

    /// Brokers 1 to 3 respond, and each tests the nodes 1 to 4. `fails` gives `is_rejected`.
    fn responses(fails: impl Fn(i32, i32) -> Option<bool>) -> Responses {
        let link = |from_id, to_id: i32| NodeConnection {
            from_id,
            to_id,
            address: to_id.to_string(),
            error: fails(from_id, to_id).map_or("", |_| "why").to_owned(),
            is_rejected: fails(from_id, to_id) == Some(true),
            ..Default::default()
        };
        let response = |id| {
            let connections = (1..=4).filter(|to| *to != id).map(|to| link(id, to)).collect();
            (id, Ok(DescribeLogDirsResponse { connections, ..Default::default() }))
        };
        (1..=3).map(response).collect()
    }

    #[test]
    fn only_the_voter_that_names_no_other_controller_may_restart() {
        let mut all = responses(|_, _| None);
        let links = all.values_mut().flatten().flat_map(|one| &mut one.connections);
        links.for_each(|link| link.names_no_controller = link.to_id == 1);
        assert_eq!([1, 2].map(|node| against_restart(&all, node, false).len()), [0, 1]);
    }

    #[test]
    fn only_failures_of_running_nodes_count_and_a_degraded_node_may_restart() {
        let judge = |fails: fn(i32, i32) -> Option<bool>| {
            let all = responses(fails);
            let is_refused = |node, degraded| !against_restart(&all, node, degraded).is_empty();
            let restarts = [is_refused(1, false), is_refused(1, true), is_refused(3, false)];
            (check(&all).unwrap().status(), restarts)
        };
        assert_eq!(judge(|_, _| None), ("ok", [false; 3]));
        assert_eq!(judge(|_, to| (to == 4).then_some(false)), ("ok", [false; 3]), "4 is down");
        assert_eq!(
            judge(|from, to| (from == 2 && to == 4).then_some(false)),
            ("failed", [true; 3])
        );
        assert_eq!(judge(|_, to| (to == 1).then_some(false)), ("failed", [false, false, true]));
        assert_eq!(judge(|from, _| (from == 1).then_some(true)), ("failed", [true, false, true]));
        assert_eq!(judge(|_, _| Some(true)), ("failed", [true; 3]));
    }
}
