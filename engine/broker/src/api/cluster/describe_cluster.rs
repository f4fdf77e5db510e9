//! DescribeCluster 0-2 (KIP-700): v1 endpoint type, v2 fenced brokers.

use crate::api::authorizer::operations_if_requested;
use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::advertised_brokers::AdvertisedBroker;
use crate::shard::response::read;
use auth::Identity;
use auth::acl::Operation;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<DescribeClusterResponse, WireError> {
    let body = read::<DescribeClusterRequest>(request)?;
    if body.endpoint_type != 1 {
        let response = DescribeClusterResponse {
            error_code: ErrorCode::MismatchedEndpointType.code(),
            error_message: Some(
                "The request was sent to a broker endpoint, but asks for another endpoint type."
                    .to_owned(),
            ),
            endpoint_type: body.endpoint_type,
            ..Default::default()
        };
        return Ok(response);
    }
    let broker = |advertised: AdvertisedBroker<'_>| DescribeClusterBroker {
        broker_id: advertised.id,
        host: advertised.host.to_owned(),
        port: i32::from(advertised.port),
        rack: advertised.rack.map(str::to_owned),
        is_fenced: advertised.is_fenced,
    };
    let (node, image) = (topics.node(), topics.image());
    let brokers = node.advertised_brokers(request, &image);
    let brokers = brokers.filter(|advertised| body.include_fenced_brokers || !advertised.is_fenced);
    let mut response = DescribeClusterResponse {
        cluster_id: node.cluster_id().to_owned(),
        controller_id: node.id().0,
        brokers: brokers.map(broker).collect(),
        cluster_authorized_operations: operations_if_requested(
            body.include_cluster_authorized_operations,
            || topics.authorizer(request).cluster_operations(),
        ),
        ..Default::default()
    };
    let (authorizer, sender) = (topics.authorizer(request), request.principal.as_ref());
    let guard = sender.and_then(|sender| sender.guard.as_ref());
    let is_super = |principal| guard.is_some_and(|guard| guard.super_users.contains(principal));
    response.is_super_user =
        is_super(&body.principal) && authorizer.may_on_cluster(Operation::Alter);
    if !body.from_node {
        return Ok(response);
    }
    response.node_id = node.id().0;
    if let Some(one) = sender.filter(|one| guard.is_some() && !is_super(&one.identity.principal)) {
        let Identity { principal, host } = (*one.identity).clone();
        (response.acl_principal, response.acl_host) = (principal, host);
    }
    if let Err(error) = authorizer.follower(node.is_inter_broker_listener(request.listener)) {
        let why = match &*response.acl_principal {
            "" => {
                "the brokers differ in inter.broker.listener.name, which needs an authorizer".into()
            }
            principal => format!("{principal} is neither in super.users nor allowed ClusterAction"),
        };
        (response.error_code, response.error_message) = (error.code(), Some(why));
    }
    Ok(response)
}
