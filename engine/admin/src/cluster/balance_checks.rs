//! The checks of `weir cluster health` for rack spread and balance. They warn and never fail,
//! because such a cluster serves all requests.

use super::balance::observation::Observation;
use super::check::Check;
use super::known::registered;
use super::probe;
use crate::offsets::Partition;
use crate::sizes;
use client::{Cluster, within};
use std::collections::BTreeMap;
use wire::messages::MetadataPartition;

pub(super) async fn run(
    cluster: &mut Cluster,
    partitions: BTreeMap<Partition, MetadataPartition>,
    are_brokers_up: bool,
) -> [Check; 2] {
    let (limit, mut seen) =
        (probe::limit(cluster.settings()), Observation { partitions, ..Observation::default() });
    let mut racks_unknown = Some("the brokers are not listed".to_owned());
    if let Some(Ok((_, brokers))) = within(limit, registered(cluster)).await {
        (seen.brokers, racks_unknown) = (brokers, None);
    }
    // An unreachable broker has already used up its time.
    if are_brokers_up
        && let Some((disks, failures)) = within(limit, sizes::disks(cluster)).await
        && failures.is_empty()
    {
        seen.disks = disks;
    }
    let sizes_unknown =
        seen.disks.is_empty().then(|| "not every broker reports its sizes".to_owned());
    let mut model = seen.model(|id| seen.default_role(id));
    let mut imbalanced = balancer::imbalanced_brokers(&model);
    // No move helps a broker that is small only because its tiered replicas are new.
    seen.record(&mut balancer::History::default(), &mut model);
    let lasting = balancer::imbalanced_brokers(&model);
    imbalanced.retain(|(id, _)| lasting.iter().any(|(other, _)| other == id));
    let name = |at: usize| format!("{}-{}", model.partitions[at].topic, model.partitions[at].index);
    let violations: Vec<String> = balancer::rack_violations(&model).into_iter().map(name).collect();
    let imbalanced: Vec<String> = imbalanced
        .into_iter()
        .map(|(id, percent)| format!("broker {id} ({percent:+}% bytes)"))
        .collect();
    let remedy = "see `weir cluster balance`";
    [
        Check::of("rack-violations", &violations, "none".into(), remedy)
            .unless_unknown(racks_unknown.clone()),
        Check::of("imbalanced-brokers", &imbalanced, "none that a move would help".into(), remedy)
            .unless_unknown(racks_unknown.or(sizes_unknown)),
    ]
    .map(Check::into_warning)
}
