//! FindCoordinator 0-6: v1 key type, v3 flexible, v4 several keys (KIP-699). The coordinator is the
//! leader of the key's partition of the internal topic.

use crate::api::context::{Groups, Shares, Transactions};
use crate::network::request::Request;
use crate::shard::node::Node;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};

/// The maximum length of a host name.
const HOST_BYTES: usize = 255;
const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
const KEY_TYPE_SHARE: i8 = 2;

/// The coordinator context for each key type.
type Contexts<'a> = (Groups<'a>, Transactions<'a>, Shares<'a>);

pub(crate) async fn handle(
    node: &Node,
    contexts: Contexts<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<FindCoordinatorResponse, WireError> {
    let body = read::<FindCoordinatorRequest>(request)?;
    if request.version >= 4 {
        let mut coordinators = Vec::new();
        for key in body.coordinator_keys {
            size.add(60 + key.len() + HOST_BYTES).await?;
            coordinators.push(find(node, contexts, request, key, body.key_type).await);
        }
        let response = FindCoordinatorResponse { coordinators, ..Default::default() };
        return Ok(response);
    }
    let found = find(node, contexts, request, body.key, body.key_type).await;
    let response = FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    };
    Ok(response)
}

async fn find(
    node: &Node,
    (groups, transactions, shares): Contexts<'_>,
    request: &Request,
    key: String,
    key_type: i8,
) -> Coordinator {
    let refused = |key: String, error: ErrorCode, why: &str| Coordinator {
        key,
        error_code: error.code(),
        error_message: Some(why.to_owned()),
        ..Default::default()
    };
    let authorizer = groups.authorizer(request);
    let may = match key_type {
        KEY_TYPE_GROUP => authorizer.group(Operation::Describe, &key),
        KEY_TYPE_TRANSACTION => authorizer.transactional_id(Operation::Describe, &key),
        KEY_TYPE_SHARE => authorizer.cluster(Operation::ClusterAction),
        _ => Ok(()),
    };
    if let Err(error) = may {
        return refused(key, error, error.meaning());
    }
    let partition = match key_type {
        KEY_TYPE_GROUP => groups.partition_for(&key).await,
        KEY_TYPE_TRANSACTION => transactions.partition_for(&key).await,
        KEY_TYPE_SHARE => shares.partition_for(&key).await,
        _ => {
            return refused(key, ErrorCode::InvalidRequest, "The coordinator key type is unknown.");
        }
    };
    match partition {
        Ok(partition) => match node.advertised_leader(request, &groups.image(), partition) {
            Some(broker) => Coordinator {
                key,
                node_id: broker.id,
                host: broker.host.to_owned(),
                port: i32::from(broker.port),
                ..Default::default()
            },
            None => refused(
                key,
                ErrorCode::CoordinatorNotAvailable,
                "The coordinator's partition has no leader.",
            ),
        },
        Err(error) => refused(key, error, "The coordinator's internal topic cannot be created."),
    }
}
