//! Authorizes requests to the active controller, and responds once their records are committed.

use crate::node::{Node, now_ms};
use crate::reports::Report;
use auth::acl::{CLUSTER, Kind};
use controller::requests::{ControllerRequest, QuorumView, RequestHandler};
use controller::{Controller, Requester};
use metadata::authorization::{NO_AUTHORIZER, Permits, to_cluster};
use model::{ErrorCode, at_once};
use std::cell::Cell;
use wire::messages::Message;
use wire::primitives::Reader;
use wire::{ApiKey, WireError};

/// An encoded request on the controller listener, and the buffer for its response.
pub(crate) struct Incoming<'a> {
    pub(crate) node: &'a Node,
    pub(crate) requester: Requester,
    pub(crate) version: i16,
    pub(crate) body: Reader<'a>,
    pub(crate) out: &'a mut Vec<u8>,
}

impl RequestHandler for Incoming<'_> {
    type Output = Result<(), WireError>;

    async fn handle<R: ControllerRequest>(mut self) -> Self::Output {
        let request = R::decode_untrusted(&mut self.body, self.version)?;
        decide_for(self.node, &self.requester, request).await.encode(self.out, self.version);
        Ok(())
    }
}

/// Whether clients may ask for it, too, each for what it may.
pub(crate) fn is_of_clients(key: ApiKey) -> bool {
    let is_in_part = matches!(
        key,
        ApiKey::ApiVersions
            | ApiKey::DescribeCluster
            | ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
    );
    is_in_part || to_cluster(key).is_some()
}

/// Has the active controller decide, and answers once that is committed.
pub(crate) async fn decide<R: ControllerRequest>(node: &Node, asked: &R) -> R::Response {
    decide_as(node, None, asked).await
}

/// The same, and names the client of an admin request in the log and charges it for its mutations.
async fn decide_as<R: ControllerRequest>(
    node: &Node,
    requester: Option<&Requester>,
    asked: &R,
) -> R::Response {
    let decide = |controller: &mut Controller| {
        let before = controller.end();
        let voters = node.voters().1.iter().map(|voter| voter.id).collect();
        let quorum = QuorumView { cluster_id: node.cluster_id(), voters };
        let client = requester.filter(|_| is_of_clients(R::KEY));
        controller.set_requester(client.map(|client| &client.identity));
        controller.charge_mutations_to(client, now_ms());
        let answer = at_once(asked.decide(controller, &quorum, &mut async || ()));
        controller.set_requester(None);
        controller.charge_mutations_to(None, 0);
        // "That is so already" would be said also by one whom the others have replaced. Brokers name their epochs.
        if controller.end() == before && is_of_clients(R::KEY) && !node.peers().is_empty() {
            controller.confirm();
        }
        answer
    };
    match node.decide(decide) {
        Some((answer, end)) if node.until_committed(end).await => answer,
        _ => asked.rejected(ErrorCode::NotController, None),
    }
}

/// Authorizes the request, and decides its allowed part.
async fn decide_for<R: ControllerRequest>(
    node: &Node,
    requester: &Requester,
    mut asked: R,
) -> R::Response {
    let who = &requester.identity;
    let guard = node.settings.guard.as_ref();
    // Brokers without an authorizer refuse to serve a cluster that has rules.
    if guard.is_none() && matches!(R::KEY, ApiKey::CreateAcls | ApiKey::DeleteAcls) {
        return asked.rejected(ErrorCode::SecurityDisabled, Some(NO_AUTHORIZER));
    }
    let looked_at = node.decide(|controller| {
        let state = controller.state();
        let may = |operation, kind, name: &str| {
            guard
                .is_none_or(|guard| guard.allows(&state.secured.acls, who, operation, (kind, name)))
        };
        let name_of = |id| state.topics.get(&id).map(|topic| topic.name.clone());
        let is_there = |name: &str| state.names.contains_key(name);
        let is_first = Cell::new(true);
        let report = |is_allowed, operation, kind, name: &str| {
            let (key, resource) = (R::KEY, (kind, name));
            match is_allowed {
                true => (node.settings.report)(Report::Allowed { who, key, operation, resource }),
                false => node.on_denied((who, key), operation, resource, is_first.replace(false)),
            }
        };
        let permits =
            Permits { may: &may, report: &report, name_of: &name_of, is_there: &is_there };
        match to_cluster(R::KEY)
            .is_none_or(|needed| permits.require(needed, Kind::Cluster, CLUSTER))
        {
            true => Ok(asked.withhold(&permits)),
            false => Err(ErrorCode::ClusterAuthorizationFailed),
        }
    });
    match looked_at {
        None => asked.rejected(ErrorCode::NotController, None),
        Some((Err(error), _)) => asked.rejected(error, None),
        Some((Ok(refused), _)) => {
            let mut answer = decide_as(node, Some(requester), &asked).await;
            if let Some(refused) = refused {
                R::put_back(&mut answer, refused);
            }
            answer
        }
    }
}
