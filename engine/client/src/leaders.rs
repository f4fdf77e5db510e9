//! Finds the current leader of each partition, by merging the metadata of several brokers.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::settings::Settings;
use model::ErrorCode;
use runtime::notify::Notify;
use runtime::timer;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

const BROKERS_AT_ONCE: usize = 3;
/// After the first response, the other brokers have this time to respond.
const GRACE: Duration = Duration::from_millis(50);

/// The HOST:PORT of each leader, by the position of the topic in the request and by partition.
/// `None` stands for a partition without a leader.
pub type Leaders = BTreeMap<(usize, i32), Option<String>>;
/// The same, with the leader epoch first, so that the greater of two entries is the newer.
type WithEpochs = BTreeMap<(usize, i32), (i32, Option<String>)>;

/// The leaders of these topics. Several of HOST:PORT[,...] are queried at once, because a broker
/// may hang or have stale metadata. The highest leader epoch of each partition wins.
///
/// # Errors
/// No broker responds, or none knows any of the topics.
pub async fn current_leaders(
    servers: &str,
    settings: &Settings,
    topics: &[String],
) -> Result<Leaders, ClientError> {
    let mut seen = BTreeSet::from([""]);
    let all: Vec<&str> = servers.split(',').map(str::trim).filter(|one| seen.insert(one)).collect();
    let failure = RefCell::new(
        ErrorKind::InvalidInput.with(format!("{servers:?} is not a broker address; use HOST:PORT")),
    );
    let (merged, responded) = (RefCell::new(WithEpochs::new()), Notify::default());
    let query = async |server: &&str| {
        match reported_by(server, settings, topics).await {
            Ok(reported) => merge(&mut merged.borrow_mut(), reported),
            Err(why) => *failure.borrow_mut() = why,
        }
        responded.notify();
    };
    for some in all.chunks(BROKERS_AT_ONCE) {
        let enough = async {
            responded.until(|| (!merged.borrow().is_empty()).then_some(())).await;
            timer::sleep(GRACE).await;
        };
        runtime::race(runtime::all(some.iter().map(&query).collect()), enough).await;
        let found = merged.take();
        if !found.is_empty() {
            return Ok(found.into_iter().map(|(key, (_, leader))| (key, leader)).collect());
        }
    }
    Err(failure.into_inner())
}

/// The leaders of all partitions of these topics, in order.
///
/// # Errors
/// As `current_leaders`, or a partition has no leader.
pub async fn leaders_of(
    servers: &str,
    settings: &Settings,
    topics: &[String],
) -> Result<Vec<String>, ClientError> {
    let leader = |((topic, partition), leader): ((usize, i32), Option<String>)| {
        leader.ok_or_else(|| {
            ErrorKind::Unavailable
                .with(format!("partition {}-{partition} has no leader", topics[topic]))
        })
    };
    current_leaders(servers, settings, topics).await?.into_iter().map(leader).collect()
}

fn merge(merged: &mut WithEpochs, reported: WithEpochs) {
    for (partition, entry) in reported {
        if merged.get(&partition).is_none_or(|known| *known < entry) {
            merged.insert(partition, entry);
        }
    }
}

async fn reported_by(
    server: &str,
    settings: &Settings,
    topics: &[String],
) -> Result<WithEpochs, ClientError> {
    let mut connection = Connection::open(server, settings).await?;
    let named =
        |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(topics.iter().map(named).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let response: MetadataResponse = connection.request(&request).await?;
    let address = |id: i32| {
        let broker = response.brokers.iter().find(|broker| broker.node_id == id)?;
        Some(format!("{}:{}", broker.host, broker.port))
    };
    let numbers: BTreeMap<&str, usize> = topics.iter().map(String::as_str).zip(0..).collect();
    let mut reported = WithEpochs::new();
    for topic in &response.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let Some(&number) = numbers.get(name) else { continue };
        let error = ErrorCode::from_code(topic.error_code);
        if error == ErrorCode::TopicAuthorizationFailed {
            return Err(connection.refusal("Describe", &format!("topic {name}"), error));
        }
        reported.extend(topic.partitions.iter().map(|partition| {
            let epoch = partition.leader_epoch.map_or(-1, |epoch| epoch.0);
            ((number, partition.partition_index), (epoch, address(partition.leader_id)))
        }));
    }
    match reported.is_empty() {
        true => Err(ErrorKind::Broker(ErrorCode::UnknownTopicOrPartition)
            .with(format!("broker {server} does not know topic {}", topics.join(", ")))),
        false => Ok(reported),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_takes_its_newest_leader_whatever_the_others_do() {
        let reported = |entries: [(i32, Option<&str>); 3]| -> WithEpochs {
            let entry = |((epoch, leader), partition): ((i32, Option<&str>), i32)| {
                ((0, partition), (epoch, leader.map(str::to_owned)))
            };
            entries.into_iter().zip(0..).map(entry).collect()
        };
        let mut merged = reported([(1, Some("a")), (5, Some("a")), (1, Some("a"))]);
        merge(&mut merged, reported([(2, Some("b")), (4, Some("b")), (2, None)]));
        assert_eq!(merged, reported([(2, Some("b")), (5, Some("a")), (2, None)]));
    }
}
