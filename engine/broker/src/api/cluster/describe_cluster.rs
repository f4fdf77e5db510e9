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
    if let Some(sender) = request.principal.as_ref().filter(|_| body.from_node)
        && let Some(guard) = &sender.guard
        && !guard.super_users.contains(&sender.identity.principal)
    {
        let Identity { principal, host } = (*sender.identity).clone();
        if !guard.allows_on_cluster(&image.secured.acls, &sender.identity, Operation::ClusterAction)
        {
            response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
            let why = format!("{principal} is neither in super.users nor allowed ClusterAction");
            response.error_message = Some(why);
        }
        (response.acl_principal, response.acl_host) = (principal, host);
    }
    Ok(response)
}
