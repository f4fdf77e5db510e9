//! What a command must have seen before it allows stopping or removing a node.
//!
//! A broker's metadata omits the topics that the client may not describe, may be stale, and keeps a
//! hung broker in its ISRs for some seconds. A verdict from the metadata alone can thus be wrong.

use super::disk_checks::{self, Responses};
use super::hidden_topics;
use super::known::all_partitions;
use super::probe::{self, Controller};
use crate::failures::join_failures;
use crate::offsets::Partition;
use client::Cluster;
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{HiddenTopic, MetadataPartition};

/// The reasons against a verdict, each as a resource and an explanation.
pub(super) type Reasons = Vec<(String, String)>;

pub(super) fn sentences(reasons: Reasons) -> Vec<String> {
    reasons.into_iter().map(|(what, why)| format!("{what}: {why}")).collect()
}

/// The partitions of a cluster, with everything that shows whether their list can be trusted.
pub(super) struct Evidence {
    /// A replica that its broker cannot serve is neither in the ISR nor the leader.
    pub(super) partitions: BTreeMap<Partition, MetadataPartition>,
    pub(super) disks: Responses,
    pub(super) controller: Controller,
    pub(super) hidden: Vec<HiddenTopic>,
}

impl Evidence {
    pub(super) async fn gather(cluster: &mut Cluster) -> Result<Self, String> {
        let mut partitions = all_partitions(cluster, Vec::new()).await?;
        let (address, settings) = (cluster.any_address().await?, cluster.settings().clone());
        let (controller, disks) = runtime::both(
            probe::controller(&address, &settings),
            disk_checks::describe_all(cluster),
        )
        .await;
        disk_checks::remove_offline_replicas(&disks, &mut partitions);
        let hidden = hidden_topics::find(cluster, &disks).await?;
        Ok(Self { partitions, disks, controller, hidden })
    }

    /// Fails if a missing permission may hide a replica on a broker for which `is_concerned` holds.
    pub(super) fn check_permissions(
        &self,
        is_concerned: impl Fn(i32) -> bool,
    ) -> Result<(), String> {
        let denial = ErrorCode::ClusterAuthorizationFailed.name();
        let is_denied = self.disks.values().any(|one| one.as_ref().err() == Some(&denial));
        if is_denied || matches!(self.controller, Controller::Denied) {
            return Err(
                "a check of all partitions requires the Describe permission on the cluster"
                    .to_owned(),
            );
        }
        let hidden =
            self.hidden.iter().filter(|one| one.brokers.iter().any(|id| is_concerned(*id)));
        let names: Vec<&str> = hidden.map(|one| &*one.name).collect();
        let Some(first) = names.first() else { return Ok(()) };
        let others = (names.len() > 1).then(|| format!(" and of {} more", names.len() - 1));
        Err(format!(
            "the ACLs hide the replicas of topic {first}{}; use a principal with the Describe \
             permission on all topics",
            others.unwrap_or_default()
        ))
    }

    /// The controller and the brokers, other than `except`, that have not responded.
    pub(super) fn unresponsive(&self, except: Option<i32>) -> Reasons {
        let mut reasons = Reasons::new();
        if let Controller::Missing(why) = &self.controller {
            reasons.push(("controllers".to_owned(), format!("the metadata may be stale: {why}")));
        }
        for (id, response) in self.disks.iter().filter(|(id, _)| Some(**id) != except) {
            let why =
                response.as_ref().err().map(|why| format!("its replicas were not checked: {why}"));
            reasons.extend(why.map(|why| (format!("broker {id}"), why)));
        }
        reasons
    }

    /// As `unresponsive`, with the offline log directories. One whose replicas have all been
    /// reassigned does not count.
    pub(super) fn faults(&self, except: Option<i32>) -> Reasons {
        let mut reasons = self.unresponsive(except);
        for (id, response) in self.disks.iter().filter(|(id, _)| Some(**id) != except) {
            let is_unserved = |one: &MetadataPartition| {
                let is_out = one.leader_id < 0 || !one.isr_nodes.contains(id);
                one.replica_nodes.contains(id) && (is_out || one.offline_replicas.contains(id))
            };
            let dirs =
                response.iter().flat_map(|one| &one.results).filter(|dir| dir.error_code != 0);
            for dir in dirs.filter(|_| self.partitions.values().any(is_unserved)) {
                let why = format!(
                    "the log directory {} is offline; replace it, or reassign its replicas",
                    dir.log_dir
                );
                reasons.push((format!("broker {id}"), why));
            }
        }
        reasons
    }

    pub(super) fn replicas_on(&self, id: i32) -> usize {
        self.partitions.values().filter(|one| one.replica_nodes.contains(&id)).count()
    }

    /// Fails unless these brokers provably have no replica, and the others serve theirs.
    pub(super) fn check_drained(&self, ids: &[i32]) -> Result<(), String> {
        self.check_permissions(|id| ids.contains(&id))?;
        let left = ids.iter().map(|id| (id, self.replicas_on(*id))).filter(|(_, count)| *count > 0);
        let left = left.map(|(id, count)| {
            format!(
                "broker {id} still has {count} replicas and cannot be removed; they are offline, cannot \
                 move, have no room elsewhere, or belong to reassignments that \
                 `weir cluster reassign verify` lists"
            )
        });
        join_failures(left.chain(sentences(self.faults(None))).collect())
    }
}
