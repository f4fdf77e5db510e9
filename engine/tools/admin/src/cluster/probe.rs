//! Quick checks of whether the active controller and the brokers respond.
//!
//! A broker serves its last metadata indefinitely, so only a request that reaches the controller
//! shows that the metadata is current. A broker retries such a request for a long time when the
//! quorum is lost, so the probes have their own connections and a short limit.

use super::known::lagging_voters;
use crate::link::Link;
use client::{Settings, within};
use model::ErrorCode;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, MetadataRequest, MetadataResponse,
};

const DEFAULT_LIMIT: Duration = Duration::from_secs(3);

/// What a broker's response shows about the controller.
pub(crate) enum Controller {
    /// The active controller, the voters, and those that lag behind it. A standalone broker is its
    /// own controller.
    Active { id: i32, voters: Vec<i32>, lagging: Vec<i32> },
    /// The ACLs deny DescribeQuorum.
    Denied,
    /// The reason why no active controller is known.
    Missing(String),
}

/// The connections and the time limit of the probes. A caller that probes repeatedly keeps them.
pub(crate) struct Probes {
    /// The time that the controller and each broker have to respond.
    pub(super) limit: Duration,
    /// The greatest age of a broker's test of its connections to other nodes, or `None` for no test.
    pub(super) peer_test_age: Option<Duration>,
    /// The connection to the broker that forwards DescribeQuorum.
    pub(super) controller: Option<Link>,
    /// The connection to each broker, by address.
    pub(crate) brokers: BTreeMap<String, Link>,
    /// The connection to each bootstrap server.
    pub(super) bootstrap: Vec<Link>,
}

impl Probes {
    pub(crate) fn within(limit: Duration) -> Self {
        Self {
            limit,
            peer_test_age: None,
            controller: None,
            brokers: BTreeMap::new(),
            bootstrap: Vec::new(),
        }
    }

    /// Makes the brokers test new connections to the other nodes, unless a test that is younger than
    /// `age` has succeeded.
    pub(crate) fn testing_peers(self, age: Duration) -> Self {
        Self { peer_test_age: Some(age), ..self }
    }
}

/// The time for one probe. It leaves most of the command's timeout for its other requests.
pub(crate) fn limit(settings: &Settings) -> Duration {
    let third = |timeout: Duration| Duration::from_millis((timeout / 3).as_millis() as u64);
    settings.request_timeout.map_or(DEFAULT_LIMIT, third)
}

/// Queries the controller through a broker.
pub(super) async fn controller(link: &mut Link, limit: Duration) -> Controller {
    match within(limit, query_controller(link)).await {
        Some(outcome) => outcome.unwrap_or_else(Controller::Missing),
        None => Controller::Missing(format!("no controller responded within {limit:.1?}")),
    }
}

async fn query_controller(link: &mut Link) -> Result<Controller, String> {
    let (mut voters, mut lagging) = (Vec::new(), Vec::new());
    let described: Option<DescribeQuorumResponse> =
        link.request_if_supported(&DescribeQuorumRequest::of_metadata()).await?;
    let (error_code, id) = if let Some(response) = described {
        let quorum = response.metadata().filter(|_| response.error_code == 0);
        voters.extend(quorum.iter().flat_map(|one| &one.current_voters).map(|one| one.replica_id));
        lagging.extend(quorum.into_iter().flat_map(lagging_voters));
        quorum.map_or((response.error_code, -1), |quorum| (quorum.error_code, quorum.leader_id))
    } else {
        // Kafka with ZooKeeper names its controller in the metadata.
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        (0, link.request::<_, MetadataResponse>(&request).await?.controller_id)
    };
    match ErrorCode::from_code(error_code) {
        ErrorCode::None if id >= 0 => Ok(Controller::Active { id, voters, lagging }),
        ErrorCode::None => Err("the broker knows no controller".to_owned()),
        ErrorCode::ClusterAuthorizationFailed => Ok(Controller::Denied),
        error => Err(format!("DescribeQuorum failed with {}", error.name())),
    }
}

/// Fails if the broker at `address` reaches no controller.
pub(super) async fn check_current(address: &str, settings: &Settings) -> Result<(), String> {
    match controller(&mut Link::new(address, settings), limit(settings)).await {
        Controller::Missing(why) => Err(format!(
            "the metadata of broker {address} may be stale: {why}; run `weir cluster health`"
        )),
        Controller::Active { .. } | Controller::Denied => Ok(()),
    }
}
