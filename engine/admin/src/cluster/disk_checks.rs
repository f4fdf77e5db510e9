//! The checks of `weir cluster health` that concern the brokers' disks: space, failure and
//! scrubbing.

use super::check::Check;
use super::probe;
use crate::offsets::Partition;
use crate::units::display_seconds;
use client::{Cluster, Connection, Node, Settings, within};
use model::ErrorCode;
use std::cell::RefCell;
use std::collections::BTreeMap;
use wire::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult, MetadataPartition,
};

/// A directory with less cannot take a batch of Kafka's default maximum size.
const FREE_BYTES_MIN: i64 = 1024 * 1024;
/// A scrub is overdue if none has completed within this many intervals.
const OVERDUE_INTERVALS: i64 = 2;
/// A pass over an idle broker also takes a moment, however short the interval is.
const OVERDUE_MS_MIN: i64 = 60_000;
pub(super) const NO_RESPONSE: &str = "no response";

pub(super) type Responses = BTreeMap<i32, Result<DescribeLogDirsResponse, String>>;

async fn describe(node: &Node, settings: &Settings) -> Result<DescribeLogDirsResponse, String> {
    let request = DescribeLogDirsRequest { topics: Some(Vec::new()), with_health: true };
    let exchange =
        async { Connection::open(&node.address, settings).await?.request(&request).await };
    let response: DescribeLogDirsResponse =
        within(probe::limit(settings), exchange).await.ok_or(NO_RESPONSE)??;
    match ErrorCode::from_code(response.error_code) {
        // Kafka before 3.2 answers a denied request with no directories.
        ErrorCode::None if !response.results.is_empty() => Ok(response),
        ErrorCode::None => Err("no directories were described".to_owned()),
        error => Err(error.name()),
    }
}

pub(super) async fn describe_all(cluster: &Cluster) -> Responses {
    let responses = RefCell::new(Responses::new());
    let send = async |node: &Node| {
        let response = describe(node, cluster.settings()).await;
        responses.borrow_mut().insert(node.id, response);
    };
    runtime::all(cluster.nodes().iter().map(&send).collect()).await;
    responses.take()
}

/// Corrects the metadata of partitions by the replicas that their brokers cannot serve. The metadata
/// of a standalone broker, or of a sole replica, still shows such a replica as the leader.
pub(super) fn remove_offline_replicas(
    responses: &Responses,
    partitions: &mut BTreeMap<Partition, MetadataPartition>,
) {
    for (broker, response) in responses {
        for topic in response.iter().flat_map(|response| &response.offline) {
            for index in &topic.partitions {
                let Some(one) = partitions.get_mut(&(topic.topic.clone(), *index)) else {
                    continue;
                };
                one.isr_nodes.retain(|id| id != broker);
                if one.leader_id == *broker {
                    one.leader_id = -1;
                }
            }
        }
    }
}

fn fault_of(dir: &DescribeLogDirsResult) -> Option<&'static str> {
    let is_full = dir.is_full || (0..FREE_BYTES_MIN).contains(&dir.usable_bytes);
    if dir.error_code == 0 { is_full.then_some("full") } else { Some("offline") }
}

pub(super) fn checks(responses: &Responses) -> [Check; 3] {
    let (mut dirs, mut faulty, mut corrupt, mut overdue) = (0, Vec::new(), Vec::new(), Vec::new());
    let (mut unknown, mut oldest_ms, mut unscrubbed) = (None, None, 0);
    let seconds = |ms: i64| display_seconds(ms.unsigned_abs() / 1000);
    for (id, response) in responses {
        let response = match response {
            Ok(response) => response,
            Err(why) => {
                unknown.get_or_insert(format!("broker {id} was not checked: {why}"));
                continue;
            }
        };
        dirs += response.results.len();
        for dir in &response.results {
            faulty.extend(fault_of(dir).map(|is| format!("broker {id}: {} is {is}", dir.log_dir)));
        }
        corrupt.extend(response.corrupt.iter().map(|one| {
            let (topic, index) = (&one.topic, one.partition_index);
            let (first, last) = (one.first_offset, one.last_offset);
            format!("{topic}-{index} offsets {first} to {last} on broker {id}")
        }));
        let age_ms = Some(response.scrub_age_ms).filter(|age| *age >= 0);
        let limit_ms = response.scrub_interval_ms.saturating_mul(OVERDUE_INTERVALS);
        let late = age_ms.filter(|age| *age > limit_ms.max(OVERDUE_MS_MIN));
        overdue.extend(late.map(|age| format!("broker {id} ({} ago)", seconds(age))));
        (oldest_ms, unscrubbed) =
            (oldest_ms.max(age_ms), unscrubbed + usize::from(age_ms.is_none()));
    }
    let oldest = format!("the oldest is {} old", seconds(oldest_ms.unwrap_or(0)));
    let unscrubbed = (unscrubbed > 0)
        .then(|| format!("{unscrubbed} of {} brokers do not scrub", responses.len()));
    let not_scrubbed = unknown.clone().or(unscrubbed);
    let space = "free twice the reserve, or replace the disk; see `weir cluster directories`";
    let repair = "if this lasts, no intact copy was found; stop the broker and run `weir repair`";
    [
        Check::of("log-directories", &faulty, format!("{dirs} online and not full"), space)
            .unless_unknown(unknown),
        Check::of("corrupt-records", &corrupt, "none found by scrubbing".into(), repair)
            .unless_unknown(not_scrubbed.clone()),
        Check::of("overdue-scrubs", &overdue, oldest, "raise weir.scrub.max.bytes.per.second")
            .unless_unknown(not_scrubbed),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statuses(response: Result<DescribeLogDirsResponse, String>) -> [&'static str; 3] {
        checks(&[(1, response)].into()).map(|check| check.status())
    }

    #[test]
    fn disk_faults_fail_and_a_broker_that_reports_nothing_is_never_ok() {
        let response = |usable_bytes, scrub_age_ms| DescribeLogDirsResponse {
            results: vec![DescribeLogDirsResult { usable_bytes, ..Default::default() }],
            scrub_age_ms,
            scrub_interval_ms: 100_000,
            ..Default::default()
        };
        assert_eq!(statuses(Ok(response(1 << 30, 150_000))), ["ok"; 3]);
        assert_eq!(statuses(Ok(response(4096, 250_000))), ["failed", "ok", "failed"]);
        assert_eq!(statuses(Ok(response(-1, -1))), ["ok", "unknown", "unknown"]);
        assert_eq!(statuses(Err("no response".to_owned())), ["unknown"; 3]);
    }
}
