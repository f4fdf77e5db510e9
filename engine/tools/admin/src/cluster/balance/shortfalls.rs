//! Describes what a plan leaves wrong, with the remedy.

use super::limits::DIRECTORY_RATE;
use balancer::{Cluster, FULL_PERCENT, Obstacle, Shortfall, TOLERANCE_PERCENT};

const NAMES_SHOWN_MAX: usize = 5;

/// The first few names, and the number of the others.
pub(super) fn some_of(names: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    let shown: Vec<String> = names.take(NAMES_SHOWN_MAX).map(|name| name.to_string()).collect();
    if more == 0 { shown.join(", ") } else { format!("{} and {more} more", shown.join(", ")) }
}

/// Whether a drain or a change of the replication factor fails because of this.
pub(super) fn is_fatal(shortfall: &Shortfall) -> bool {
    matches!(shortfall, Shortfall::NoRoom(_) | Shortfall::Blocked(..))
}

/// The conclusion from a plan without moves.
pub(super) fn verdict(plan: &balancer::Plan) -> &'static str {
    if plan.shortfalls.iter().any(is_fatal) {
        "no partition can move"
    } else {
        "no partition needs to move"
    }
}

fn cause(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Excluded => "the topic is excluded by --exclude-topics",
        Obstacle::Corrupt => {
            "every in-sync replica is corrupt or offline, so a new replica could not catch up; see `weir cluster health`"
        }
        Obstacle::Throttle => {
            "new writes would use up the throttle, so a new replica could not catch up; raise --throttle, or a throttle rate that is set on the brokers"
        }
    }
}

/// The first remedy for these overfull log directories, if their moves are throttled.
fn directory_rate_remedy(cluster: &Cluster, directories: &[(i32, String)]) -> String {
    let mut throttled = cluster.brokers.iter().filter(|one| one.throttle.directories.is_some());
    match throttled.any(|one| directories.iter().any(|(id, _)| *id == one.id)) {
        true => format!("raise {DIRECTORY_RATE} above the write rate of their partitions, "),
        false => String::new(),
    }
}

pub(super) fn describe(cluster: &Cluster, shortfall: &Shortfall) -> String {
    let names = |all: &[usize]| {
        let partitions = all.iter().map(|at| &cluster.partitions[*at]);
        some_of(partitions.map(|one| format!("{}-{}", one.topic, one.index)))
    };
    let room = "add brokers or disk space, or lower the retention";
    match shortfall {
        Shortfall::TooFewBrokers(all) => format!(
            "too few brokers can take the replicas of {}, which stay where they are; add a broker",
            names(all)
        ),
        Shortfall::NoRoom(all) => format!(
            "the cluster is too full: no suitable broker can take a replica of {} and stay below {FULL_PERCENT}% of the space in each log directory; {room}",
            names(all)
        ),
        Shortfall::Blocked(obstacle, all) => {
            format!("{} must move, but cannot: {}", names(all), cause(*obstacle))
        }
        Shortfall::Immovable(obstacle, all) => {
            format!("{} cannot move: {}", names(all), cause(*obstacle))
        }
        Shortfall::OverfullDirectories(all) => format!(
            "the log directory {} stays more than {FULL_PERCENT}% full, because its replicas cannot move now or fit nowhere else; {}{room}",
            some_of(all.iter().map(|(id, path)| format!("{path} of broker {id}"))),
            directory_rate_remedy(cluster, all)
        ),
        Shortfall::MissingRacks(ids) => format!(
            "replicas are not spread over racks, because only some brokers have one; set broker.rack on broker {}",
            some_of(ids.iter())
        ),
        Shortfall::TooFewRacks { racks, replication_factor } => format!(
            "too few racks: {racks} for replication factor {replication_factor}, so the loss of one rack takes several replicas of a partition; add brokers in another rack"
        ),
        Shortfall::RackViolations(all) => {
            format!("the cluster is too full to spread {} over the racks; {room}", names(all))
        }
        Shortfall::Overfull(ids) => format!(
            "broker {} stays above {FULL_PERCENT}% of its space, because its replicas cannot move now or the cluster is too full; cancel any reassignment to it, {room}",
            some_of(ids.iter())
        ),
        Shortfall::Imbalanced(ids) => format!(
            "the bytes of broker {} stay more than {TOLERANCE_PERCENT}% from the mean, because of the racks, the free space, or partitions that are too large or cannot move now",
            some_of(ids.iter())
        ),
    }
}
