//! Starts a plan's moves between the log directories of a broker, and waits for them.

use super::observation::Observation;
use super::status;
use crate::cluster::known::print_note;
use crate::cluster::plan_dirs::{address_of, request};
use crate::cluster::plan_file::LogDirs;
use crate::cluster::progress::Progress;
use crate::cluster::reassignments::{POLL_INTERVAL, through_outage};
use crate::failures::{format_error, join_failures};
use crate::view::remark;
use balancer::History;
use client::Cluster;
use model::ErrorCode;
use runtime::{clock, timer};
use wire::messages::AlterReplicaLogDirsResponse;

pub(super) fn of(model: &balancer::Cluster, plan: &balancer::Plan) -> LogDirs {
    let mut all = LogDirs::new();
    for one in &plan.directory_moves {
        let partition = &model.partitions[one.partition];
        all.entry(one.broker)
            .or_default()
            .insert((partition.topic.clone(), partition.index), one.to.clone());
    }
    all
}

pub(super) async fn start(cluster: &mut Cluster, wanted: &LogDirs) -> Result<(), String> {
    // A replica that has been deleted since the plan needs no move.
    let harmless =
        [ErrorCode::None, ErrorCode::ReplicaNotAvailable, ErrorCode::UnknownTopicOrPartition];
    let mut failures = Vec::new();
    for (broker, replicas) in wanted {
        let address = address_of(cluster, *broker)?;
        let response: AlterReplicaLogDirsResponse =
            cluster.request_at(&address, &request(replicas)).await?;
        for topic in &response.results {
            for one in topic
                .partitions
                .iter()
                .filter(|one| !harmless.contains(&ErrorCode::from_code(one.error_code)))
            {
                let (name, index) = (&topic.name, one.partition_index);
                let what =
                    format!("broker {broker} cannot move {name}-{index} to another log directory");
                failures.push(format_error(&what, one.error_code, None));
            }
        }
    }
    join_failures(failures)
}

/// Waits until no broker has a future replica, and checks that the `wanted` replicas have arrived.
pub(super) async fn finish(cluster: &mut Cluster, wanted: &LogDirs) -> Result<(), String> {
    let (mut progress, mut history) = (Progress::default(), History::default());
    loop {
        let observe = async |cluster: &mut Cluster| Observation::take_partial(cluster, &[]).await;
        let (seen, _) = through_outage(cluster, observe).await?;
        let left = Vec::from_iter(
            seen.future_replicas()
                .map(|one| (seen.size_on(one.broker, &one.id).unwrap_or(0) - one.copied).max(0)),
        );
        if left.is_empty() {
            return check_arrived(&seen, wanted);
        }
        if progress.is_due(clock::now()) {
            let details = progress.describe(clock::now(), Some(left.iter().sum()));
            print_note(&format!(
                "{} replicas are moving between log directories{details}",
                left.len()
            ));
            let (moves, _) = status::observe(cluster, &mut history).await?;
            status::problems(moves.iter().filter(|one| one.directories.is_some()))
                .iter()
                .for_each(|one| remark(one));
        }
        timer::sleep(POLL_INTERVAL).await;
    }
}

fn check_arrived(seen: &Observation, wanted: &LogDirs) -> Result<(), String> {
    let mut failures = Vec::new();
    for (broker, replicas) in wanted {
        if !seen.disks.contains_key(broker) {
            failures.push(format!("broker {broker} stopped responding while it moved replicas between its log directories"));
            continue;
        }
        for (id @ (topic, index), path) in replicas {
            let is_assigned =
                seen.partitions.get(id).is_some_and(|one| one.replica_nodes.contains(broker));
            if is_assigned && seen.directory_of(*broker, id) != Some(path) {
                failures.push(format!(
                    "{topic}-{index} did not reach {path}; see the log of broker {broker}"
                ));
            }
        }
    }
    join_failures(failures)
}
