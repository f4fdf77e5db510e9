//! Quick checks of whether the active controller and the brokers respond.
//!
//! A broker serves its last metadata indefinitely, so only a request that reaches the controller
//! shows that the metadata is current. A broker retries such a request for a long time when the
//! quorum is lost, so each probe has its own connection and a short limit.

use super::known::lagging_voters;
use crate::view::warn;
use client::{Connection, Settings, within};
use model::ErrorCode;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, MetadataRequest, MetadataResponse,
};

const DEFAULT_LIMIT: Duration = Duration::from_secs(3);

/// What a broker's response shows about the controller.
pub(super) enum Controller {
    /// The node id of the active controller, and the voters that lag behind it. A standalone broker
    /// is its own controller.
    Active(i32, Vec<i32>),
    /// The ACLs deny DescribeQuorum.
    Denied,
    /// The reason why no active controller is known.
    Missing(String),
}

/// The time for one probe. It leaves most of the command's timeout for its other requests.
pub(super) fn limit(settings: &Settings) -> Duration {
    let third = |timeout: Duration| Duration::from_millis((timeout / 3).as_millis() as u64);
    settings.request_timeout.map_or(DEFAULT_LIMIT, third)
}

/// Queries the controller through the broker at `address`.
pub(super) async fn controller(address: &str, settings: &Settings) -> Controller {
    let limit = limit(settings);
    match within(limit, query_controller(address, settings)).await {
        Some(outcome) => outcome.unwrap_or_else(Controller::Missing),
        None => Controller::Missing(format!("no controller responded within {limit:?}")),
    }
}

async fn query_controller(address: &str, settings: &Settings) -> Result<Controller, String> {
    let mut connection = Connection::open(address, settings).await?;
    let mut lagging = Vec::new();
    let (error_code, leader_id) = if connection.version(ApiKey::DescribeQuorum, i16::MAX).is_ok() {
        let response: DescribeQuorumResponse =
            connection.request(&DescribeQuorumRequest::of_metadata()).await?;
        let quorum = response.metadata().filter(|_| response.error_code == 0);
        lagging.extend(quorum.into_iter().flat_map(lagging_voters));
        quorum.map_or((response.error_code, -1), |quorum| (quorum.error_code, quorum.leader_id))
    } else {
        // Kafka with ZooKeeper names its controller in the metadata.
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        (0, connection.request::<_, MetadataResponse>(&request).await?.controller_id)
    };
    match ErrorCode::from_code(error_code) {
        ErrorCode::None if leader_id >= 0 => Ok(Controller::Active(leader_id, lagging)),
        ErrorCode::None => Err("the broker knows no controller".to_owned()),
        ErrorCode::ClusterAuthorizationFailed => Ok(Controller::Denied),
        error => Err(format!("DescribeQuorum failed with {}", error.name())),
    }
}

/// Connects to a broker and authenticates.
pub(super) async fn broker(address: &str, settings: &Settings) -> Result<(), String> {
    let limit = limit(settings);
    let timed_out = || format!("{address} did not respond within {limit:?}");
    within(limit, Connection::open(address, settings)).await.ok_or_else(timed_out)??;
    Ok(())
}

/// Prints a warning if the broker at `address` reaches no controller.
pub(super) async fn warn_if_stale(address: &str, settings: &Settings) {
    if let Controller::Missing(why) = controller(address, settings).await {
        warn(&format!(
            "the metadata of broker {address} may be stale: {why}; run `weir cluster health`"
        ));
    }
}
