//! The checks of `weir cluster health` for rack spread and balance. They warn and never fail,
//! because such a cluster serves all requests.

use super::balance::observation::Observation;
use super::check::{Check, Outcome};
use super::evidence::Evidence;
use crate::sizes::Disks;

pub(super) fn checks(evidence: &Evidence) -> [Check; 2] {
    let disks = evidence.disks.iter().map(|(id, one)| Some((*id, Disks::of(one.clone().ok()?))));
    let seen = Observation {
        brokers: evidence.brokers.clone(),
        partitions: evidence.partitions.clone(),
        disks: disks.collect::<Option<_>>().unwrap_or_default(),
        ..Observation::default()
    };
    let sizes_unknown =
        seen.disks.is_empty().then(|| "not every broker reports its sizes".to_owned());
    let mut model = seen.model(|id| seen.default_role(id));
    let mut imbalanced = balancer::imbalanced_brokers(&model);
    if !imbalanced.is_empty() {
        // No move helps a broker that is small only because its tiered replicas are new.
        seen.record(&mut balancer::History::default(), &mut model);
        let lasting = balancer::imbalanced_brokers(&model);
        imbalanced.retain(|(id, _)| lasting.iter().any(|(other, _)| other == id));
    }
    let name = |at: usize| format!("{}-{}", model.partitions[at].topic, model.partitions[at].index);
    let violations: Vec<String> = balancer::rack_violations(&model).into_iter().map(name).collect();
    let imbalanced: Vec<String> = imbalanced
        .into_iter()
        .map(|(id, percent)| format!("broker {id} ({percent:+}% bytes)"))
        .collect();
    let remedy = "see `weir cluster balance`";
    [
        Check::of("rack-violations", &violations, "none".into(), remedy),
        Check::of("imbalanced-brokers", &imbalanced, "none that a move would help".into(), remedy)
            .unless_unknown(sizes_unknown),
    ]
    .map(|check| check.at_most(Outcome::Warning))
}
