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

/// Whether clients may send this request too, subject to their ACLs. The other APIs are for nodes
/// only.
pub(crate) fn is_client_api(key: ApiKey) -> bool {
    let is_in_part = matches!(
        key,
        ApiKey::ApiVersions
            | ApiKey::DescribeCluster
            | ApiKey::DescribeConfigs
            | ApiKey::CreateDelegationToken
            | ApiKey::RenewDelegationToken
            | ApiKey::ExpireDelegationToken
            | ApiKey::DescribeDelegationToken
            | ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
    );
    is_in_part || to_cluster(key).is_some()
}

/// Executes the request on the active controller, and responds once its records are committed.
pub(crate) async fn decide<R: ControllerRequest>(node: &Node, request: &R) -> R::Response {
    decide_as(node, None, request).await
}

/// Executes a request on the active controller, and responds once its records are committed. For an
/// admin request, it also logs the requesting client and charges its controller mutation quota.
async fn decide_as<R: ControllerRequest>(
    node: &Node,
    requester: Option<&Requester>,
    request: &R,
) -> R::Response {
    let decide = |controller: &mut Controller| {
        let before = controller.end();
        let voters = node.voters().1.iter().map(|voter| voter.id).collect();
        let quorum = QuorumView {
            cluster_id: node.cluster_id(),
            voters,
            leader: Some(node.settings.node_id),
        };
        let client = requester.filter(|_| is_client_api(R::KEY));
        controller.set_requester(client.map(|client| &client.identity));
        controller.charge_mutations_to(client, now_ms());
        let response = at_once(request.decide(controller, &quorum, &mut async || ()));
        controller.set_requester(None);
        controller.charge_mutations_to(None, 0);
        // A deposed leader could also find nothing to change, so commit a no-op record to prove
        // leadership. Broker requests carry epochs and do not need this.
        if controller.end() == before && is_client_api(R::KEY) && !node.peers().is_empty() {
            controller.confirm();
        }
        response
    };
    match node.decide(decide) {
        Some((answer, end)) if node.until_committed(end).await => answer,
        _ => request.rejected(ErrorCode::NotController, None),
    }
}

/// Authorizes a client's request, and executes the part of it that is allowed on the active
/// controller. The denied parts get errors in the response.
async fn decide_for<R: ControllerRequest>(
    node: &Node,
    requester: &Requester,
    mut request: R,
) -> R::Response {
    let who = &requester.identity;
    let guard = node.settings.authorizer.as_ref();
    // Brokers without an authorizer refuse to serve a cluster that has ACLs.
    if guard.is_none()
        && matches!(R::KEY, ApiKey::CreateAcls | ApiKey::DeleteAcls | ApiKey::DescribeAcls)
    {
        return request.rejected(ErrorCode::SecurityDisabled, Some(NO_AUTHORIZER));
    }
    let authorized = node.decide(|controller| {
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
            Permits { may: &may, report: &report, name_of: &name_of, topic_exists: &is_there };
        match to_cluster(R::KEY)
            .is_none_or(|needed| permits.require(needed, Kind::Cluster, CLUSTER))
        {
            true => Ok(request.withhold(&permits)),
            false => Err(ErrorCode::ClusterAuthorizationFailed),
        }
    });
    match authorized {
        None => request.rejected(ErrorCode::NotController, None),
        Some((Err(error), _)) => request.rejected(error, None),
        Some((Ok(refused), _)) => {
            let mut response = decide_as(node, Some(requester), &request).await;
            if let Some(refused) = refused {
                R::put_back(&mut response, refused);
            }
            response
        }
    }
}
