//! `weir cluster health`: one row for each check, and exit code 1 if any check fails.

use super::balance_checks;
use super::check::Check;
use super::disk_checks::{self, NO_RESPONSE};
use super::evidence::Evidence;
use super::known::{effective_min_isr, min_isr_by_topic, out_of_sync_replicas, registered};
use super::probe::{self, Controller};
use super::reassignments::ongoing;
use crate::failures::join_failures;
use crate::offsets::Partition;
use crate::view::{Format, View};
use client::{Cluster, Settings, within};
use serde_json::json;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use wire::ApiKey;
use wire::messages::MetadataPartition;

type Partitions = BTreeMap<Partition, MetadataPartition>;

pub(super) async fn run(cluster: &mut Cluster, format: Format) -> Result<(), String> {
    let checks = checks(cluster).await?;
    let mut view = View::new(&["CHECK", "STATUS", "COUNT", "DETAIL"]);
    for check @ Check { name, affected, detail, .. } in &checks {
        view.row(vec![json!(name), json!(check.status()), json!(affected), json!(detail)]);
    }
    view.show(format);
    verdict(&checks)
}

/// Runs the checks of `weir cluster health` without printing them.
///
/// # Errors
/// The cluster is not healthy. The text names the failed checks.
pub async fn check_health(cluster: &mut Cluster) -> Result<(), String> {
    verdict(&checks(cluster).await?)
}

fn verdict(checks: &[Check]) -> Result<(), String> {
    let failed = checks.iter().filter(|check| check.status() == "failed").map(|check| check.name);
    let failed = Vec::from_iter(failed);
    let summary = format!("the cluster is not healthy; failed checks: {}", failed.join(", "));
    join_failures(Vec::from_iter((!failed.is_empty()).then_some(summary)))
}

async fn checks(cluster: &mut Cluster) -> Result<Vec<Check>, String> {
    let (nodes, settings) = (cluster.nodes().to_vec(), cluster.settings().clone());
    let (evidence, mut unreachable) =
        runtime::both(Evidence::gather(cluster), unreachable_brokers(&nodes, &settings)).await;
    let Evidence { mut partitions, disks, controller, hidden } = evidence?;
    // A broker with a stalled disk or shard may still accept connections.
    for (id, _) in disks.iter().filter(|(_, one)| one.as_ref().is_err_and(|why| why == NO_RESPONSE))
    {
        unreachable.entry(*id).or_insert_with(|| NO_RESPONSE.to_owned());
    }
    let unreachable =
        Vec::from_iter(unreachable.iter().map(|(id, why)| format!("broker {id} ({why})")));
    let mut fenced = fenced_brokers(cluster, &partitions).await?;
    let is_active = matches!(controller, Controller::Active(..));
    let is_stale = matches!(controller, Controller::Missing(_));
    let of_metadata =
        |check: Check| check.unless_unknown(is_stale.then(|| "the metadata may be stale".into()));
    if is_active && partitions.values().any(|one| !out_of_sync_replicas(one).is_empty()) {
        exclude_reassignments(cluster, &mut partitions, &mut fenced).await;
    }
    let fenced: Vec<String> = fenced.iter().map(|id| format!("broker {id}")).collect();
    let responding = format!("{} responding", cluster.nodes().len());
    let remedy = "start or unregister each one";
    let mut checks = vec![
        controller_check(&controller),
        of_metadata(Check::of("fenced-brokers", &fenced, "none".into(), remedy)),
        Check::of("unreachable-brokers", &unreachable, responding, "check process and network"),
    ];
    let hidden = Vec::from_iter(hidden.into_iter().map(|topic| topic.name));
    let of_all_topics = |check| {
        of_metadata(check)
            .unless_unknown(hidden.first().map(|_| "the ACLs hide some topics".into()))
    };
    checks.extend(partition_checks(cluster, &partitions).await.map(of_all_topics));
    checks.extend(disk_checks::checks(&disks));
    checks.extend(
        balance_checks::run(cluster, partitions, unreachable.is_empty()).await.map(of_metadata),
    );
    checks.extend(tiering_check(&disks));
    if let Controller::Active(_, lagging) = controller {
        // A combined node is already reported as a broker.
        let is_broker =
            |id: &&i32| disks.contains_key(id) || fenced.contains(&format!("broker {id}"));
        let names = Vec::from_iter(
            lagging.iter().filter(|id| !is_broker(id)).map(|id| format!("controller {id}")),
        );
        let check = Check::of(
            "lagging-voters",
            &names,
            String::new(),
            "start them before you stop another",
        );
        checks.extend((!names.is_empty()).then(|| check.into_warning()));
    }
    let remedy = "use a principal with the Describe permission on all topics";
    checks
        .extend(hidden.first().map(|_| Check::of("hidden-topics", &hidden, String::new(), remedy)));
    Ok(checks)
}

/// Returns `None` for a cluster without an object store.
fn tiering_check(responses: &disk_checks::Responses) -> Option<Check> {
    responses.values().flatten().find(|response| response.has_store)?;
    let (mut paused, mut causes, mut unknown) = (Vec::new(), BTreeSet::new(), None);
    for (id, response) in responses {
        match response {
            Ok(response) if response.tiering_pause.is_empty() => {}
            Ok(response) => {
                paused.push(format!("paused on broker {id}"));
                causes.insert(response.tiering_pause.as_str());
            }
            Err(why) => unknown = Some(format!("broker {id} was not checked: {why}")),
        }
    }
    let check = Check::of(
        "tiered-storage",
        &paused,
        "no conflict with the store is known".into(),
        &Vec::from_iter(causes).join("; "),
    );
    Some(check.unless_unknown(unknown))
}

fn controller_check(controller: &Controller) -> Check {
    let (affected, detail) = match controller {
        Controller::Active(id, _) => (0, format!("node {id} is the active controller")),
        Controller::Denied => (1, "this check needs the Describe permission on the cluster".into()),
        Controller::Missing(why) => {
            (1, format!("no active controller: {why}; start a majority of the controllers"))
        }
    };
    Check::new("controller", affected, detail)
}

/// Kafka before 4.0 does not list fenced brokers, so the replica lists are searched too.
async fn fenced_brokers(
    cluster: &mut Cluster,
    partitions: &Partitions,
) -> Result<BTreeSet<i32>, String> {
    let replicas = partitions.values().flat_map(|one| one.replica_nodes.iter().copied());
    let mut fenced: BTreeSet<i32> = replicas.collect();
    fenced.retain(|id| cluster.address_of(*id).is_none());
    if cluster.supports(ApiKey::DescribeCluster).await? {
        let (_, brokers) = registered(cluster).await?;
        fenced.extend(brokers.iter().filter(|one| one.is_fenced).map(|one| one.broker_id));
    }
    Ok(fenced)
}

async fn unreachable_brokers(nodes: &[client::Node], settings: &Settings) -> BTreeMap<i32, String> {
    let failures = RefCell::new(BTreeMap::new());
    let probe = async |node: &client::Node| {
        if let Err(why) = probe::broker(&node.address, settings).await {
            failures.borrow_mut().insert(node.id, why);
        }
    };
    runtime::all(nodes.iter().map(&probe).collect()).await;
    failures.take()
}

/// Removes the replicas that a reassignment is still adding, as Kafka's UnderReplicatedPartitions
/// metric does. A fenced broker that has only such replicas is a shadow, which always stays fenced.
async fn exclude_reassignments(
    cluster: &mut Cluster,
    partitions: &mut Partitions,
    fenced: &mut BTreeSet<i32>,
) {
    let limit = probe::limit(cluster.settings());
    let Some(Ok(reassignments)) = within(limit, ongoing(cluster)).await else { return };
    let mut shadows = BTreeSet::new();
    for (id, [_, adding, removing]) in reassignments {
        let Some(one) = partitions.get_mut(&id) else { continue };
        one.replica_nodes.retain(|node| !adding.contains(node) || one.isr_nodes.contains(node));
        shadows.extend(adding.into_iter().filter(|_| removing.is_empty()));
    }
    let has_replica = |id: &i32| partitions.values().any(|one| one.replica_nodes.contains(id));
    fenced.retain(|id| !shadows.contains(id) || has_replica(id));
}

async fn partition_checks(cluster: &mut Cluster, partitions: &Partitions) -> [Check; 3] {
    let names = |is_affected: &dyn Fn(&Partition, &MetadataPartition) -> bool| -> Vec<String> {
        let affected = partitions.iter().filter(|(id, one)| is_affected(id, one));
        affected.map(|((topic, index), _)| format!("{topic}-{index}")).collect()
    };
    let check = |name, affected: Vec<String>, flag: &str| {
        let remedy = format!("see `weir cluster partitions {flag}`");
        Check::of(name, &affected, format!("none of {}", partitions.len()), &remedy)
    };
    let lacking = partitions
        .iter()
        .filter(|(_, one)| !out_of_sync_replicas(one).is_empty())
        .map(|(id, _)| id);
    let name = "under-min-isr-partitions";
    let under_min_isr = match min_isr_by_topic(cluster, lacking).await {
        Ok(min) => {
            let affected = names(&|id, one| one.isr_nodes.len() < effective_min_isr(&min, id, one));
            check(name, affected, "--under-min-isr")
        }
        Err(why) => Check::new(name, 1, format!("cannot read min.insync.replicas: {why}")),
    };
    let under_replicated = names(&|_, one| !out_of_sync_replicas(one).is_empty());
    [
        check("offline-partitions", names(&|_, one| one.leader_id < 0), "--offline"),
        under_min_isr,
        check("under-replicated-partitions", under_replicated, "--under-replicated"),
    ]
}
