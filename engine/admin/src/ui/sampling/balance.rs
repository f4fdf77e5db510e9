//! Finds the rack violations and the imbalanced brokers of a sample.

use crate::sizes::space_of;
use crate::ui::snapshot::{Broker, Directory, Partition, Snapshot};
use balancer::{Cluster, Role};

fn broker((id, one): (&i32, &Broker)) -> balancer::Broker {
    let figures = |dir: &Directory| Some((dir.bytes, dir.free_bytes?, true));
    let dirs: Option<Vec<_>> =
        one.directories.iter().filter(|dir| dir.is_online).map(figures).collect();
    let is_cordoned =
        !one.directories.is_empty() && one.directories.iter().all(|dir| dir.is_cordoned);
    balancer::Broker {
        id: *id,
        rack: one.rack.clone().filter(|rack| !rack.is_empty()),
        role: if one.is_fenced || is_cordoned { Role::Closed } else { Role::Open },
        space: dirs.as_deref().map(space_of),
        ..Default::default()
    }
}

fn partition((topic, index, one): (&str, i32, &Partition)) -> balancer::Partition {
    balancer::Partition {
        topic: topic.to_owned(),
        index,
        replicas: one.replicas.clone(),
        replication_factor: one.replicas.len(),
        bytes: one.bytes.unwrap_or(0),
        ..Default::default()
    }
}

/// One sentence for each finding.
pub(super) fn imbalances(snapshot: &Snapshot) -> Vec<String> {
    let cluster = Cluster {
        brokers: snapshot.brokers.iter().map(broker).collect(),
        partitions: snapshot.partitions().map(partition).collect(),
        ..Default::default()
    };
    let (remedy, mut sentences) = ("see `weir cluster balance`", Vec::new());
    let violations = balancer::rack_violations(&cluster);
    if let Some(first) = violations.first().map(|at| &cluster.partitions[*at]) {
        sentences.push(format!(
            "{} of {} partitions, such as {}-{}, use fewer racks than they could; {remedy}.",
            violations.len(),
            cluster.partitions.len(),
            first.topic,
            first.index
        ));
    }
    if snapshot.partitions().all(|(.., one)| one.bytes.is_some()) {
        sentences.extend(balancer::imbalanced_brokers(&cluster).into_iter().map(
            |(id, percent)| {
                let side = if percent > 0 { "more" } else { "fewer" };
                format!(
                    "Broker {id} holds {}% {side} bytes than the mean; {remedy}.",
                    percent.abs()
                )
            },
        ));
    }
    sentences
}
