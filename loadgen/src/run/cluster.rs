//! Which cluster is under load: its id, its brokers, and what software it says it is.

use crate::run::target::Target;
use crate::verdict::result::ClusterFound;
use client::{Connection, http_get};
use runtime::{clock, timer};
use std::time::Duration;
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse,
};

/// The feature by whose level a cluster tells of which release of Kafka it is.
const METADATA: &str = "metadata.version";
/// The first level of each release (Kafka's MetadataVersion).
const RELEASES: [(i16, &str); 15] = [
    (1, "3.0"),
    (2, "3.1"),
    (3, "3.2"),
    (4, "3.3"),
    (8, "3.4"),
    (9, "3.5"),
    (12, "3.6"),
    (15, "3.7"),
    (20, "3.8"),
    (21, "3.9"),
    (22, "4.0"),
    (26, "4.1"),
    (28, "4.2"),
    (30, "4.3"),
    (31, "4.4 or later"),
];

/// Asks; what is not told stays open.
pub(super) async fn look(connection: &mut Connection, target: &Target) -> ClusterFound {
    let described =
        connection.ask::<_, DescribeClusterResponse>(&DescribeClusterRequest::default()).await;
    let described = described.ok().filter(|answer| answer.error_code == 0);
    let asked = ApiVersionsRequest {
        client_software_name: env!("CARGO_PKG_NAME").to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let versions = connection.ask::<_, ApiVersionsResponse>(&asked).await.ok();
    let features = versions.map(|answer| answer.features).unwrap_or_default();
    let software = match features.iter().find(|feature| feature.name == METADATA) {
        _ if target.is_embedded() => format!("Weir {}", env!("CARGO_PKG_VERSION")),
        Some(feature) => format!("Kafka {}", release_of(feature.level)),
        None => "not told".to_owned(),
    };
    ClusterFound {
        cluster_id: described.as_ref().map(|answer| answer.cluster_id.clone()),
        brokers: described.map_or(0, |answer| answer.brokers.len()),
        software,
        io: broker_io(target.metrics()).await,
        features: features.into_iter().map(|feature| (feature.name, feature.level)).collect(),
    }
}

/// The label `io` of `weir_build_info` at a metrics address.
async fn broker_io(metrics: Option<String>) -> Option<String> {
    let until = Some(clock::now() + Duration::from_secs(3));
    let page = timer::before(until, http_get(&metrics?, "/metrics")).await?.ok()?;
    let line = page.lines().find(|line| line.starts_with("weir_build_info{"))?;
    let value = line.split_once(",io=\"")?.1.split_once('"')?.0;
    value.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_').then(|| value.to_owned())
}

fn release_of(level: i16) -> String {
    let known = RELEASES.iter().rev().find(|(first, _)| level >= *first);
    known.map_or_else(|| format!("of {METADATA} {level}"), |(_, release)| (*release).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_tells_the_release() {
        for (level, release) in
            [(1, "3.0"), (7, "3.3"), (25, "4.0"), (27, "4.1"), (30, "4.3"), (40, "4.4 or later")]
        {
            assert_eq!(release_of(level), release);
        }
    }
}
