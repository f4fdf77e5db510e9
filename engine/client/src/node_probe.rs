//! Tests whether a node of a cluster can open a new connection to another. Open connections outlive
//! a change of a password or a certificate, so they prove nothing about the next restart.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::settings::Settings;
use model::ErrorCode;
use runtime::timer::within;
use std::time::Duration;
use wire::messages::{DescribeClusterRequest, DescribeClusterResponse, NodeConnection};

/// The longest time for which a request can make a node test its connections.
const LIMIT_MAX: Duration = Duration::from_secs(10);

/// The timeout of a test that a request asks for, or `None` if it asks for none.
#[must_use]
pub fn probe_limit(probe_ms: i32) -> Option<Duration> {
    let ms = u64::try_from(probe_ms).ok().filter(|ms| *ms > 0)?;
    Some(Duration::from_millis(ms).min(LIMIT_MAX))
}

/// Connects to the address in `link` with a node's own settings, and enters the outcome. With
/// `is_relayed`, the result also has the outcomes of the peer's own connections.
pub async fn probe_node(
    link: &mut NodeConnection,
    settings: &Settings,
    limit: Duration,
    is_relayed: bool,
) -> Vec<NodeConnection> {
    let request = DescribeClusterRequest {
        endpoint_type: if link.to_controller { 2 } else { 1 },
        from_node: true,
        probe_ms: if is_relayed { (limit / 2).as_millis() as i32 } else { 0 },
        ..Default::default()
    };
    let settings = Settings { request_timeout: Some(limit), ..settings.clone() };
    let exchange = async {
        let mut connection = Connection::open(&link.address, &settings).await?;
        let response: DescribeClusterResponse = connection.request(&request).await?;
        let error = ErrorCode::from_code(response.error_code);
        match &response.error_message {
            _ if error == ErrorCode::None => Ok(response),
            Some(why) => Err(ErrorKind::Broker(error).with(why)),
            None => Err(ClientError::from(error)),
        }
    };
    let timed_out = || ErrorKind::TimedOut.with(format!("no response within {limit:.1?}"));
    match within(limit, exchange).await.unwrap_or_else(|| Err(timed_out())) {
        Ok(response) => {
            (link.acl_principal, link.acl_host) = (response.acl_principal, response.acl_host);
            link.tls_failure = response.tls_failure;
            link.names_no_controller = response.names_no_controller;
            if ![-1, link.to_id].contains(&response.node_id) {
                link.error =
                    format!("broker {} responds at its advertised address", response.node_id);
            } else if link.from_controller && !link.acl_principal.is_empty() {
                // Only the active controller has the ACLs, so a vote requires a super user.
                link.error = format!("{} is not in super.users", link.acl_principal);
            }
            link.is_rejected = !link.error.is_empty();
            response.connections
        }
        Err(why) => {
            use ErrorKind::{Closed, Network, TimedOut};
            link.is_rejected = !matches!(why.kind(), Network | Closed | TimedOut);
            // The message begins with the address, which the caller already has.
            let (text, prefix) = (why.to_string(), format!("{}: ", link.address));
            link.error = text.split_once(&prefix).map_or(&*text, |(_, cause)| cause).to_owned();
            Vec::new()
        }
    }
}
