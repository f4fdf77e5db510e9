//! Checks that topics exist before records are read or written.

use crate::failures::format_error;
use crate::view::remark;
use client::Cluster;
use model::ErrorCode;
use runtime::{clock, timer};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

/// A broker reports a topic as unknown until it has applied the topic's creation.
const CREATION_WAIT: Duration = Duration::from_secs(5);
const PROPAGATION_WAIT: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The number of partitions of a topic, or `None` if the broker does not know the topic.
pub(crate) async fn partition_count(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<Option<usize>, String> {
    let found = cluster.metadata(Some(vec![topic.to_owned()])).await?.topics.into_iter().next();
    let is_unknown = |code| ErrorCode::from_code(code) == ErrorCode::UnknownTopicOrPartition;
    Ok(found.filter(|one| !is_unknown(one.error_code)).map(|one| one.partitions.len()))
}

/// Returns brokers that know the topics, as HOST:PORT[,...]. With `may_create`, a broker that has
/// `auto.create.topics.enable` creates a missing topic, as it does for any producer.
pub(super) async fn brokers_for(
    cluster: &mut Cluster,
    topics: &[String],
    may_create: bool,
) -> Result<String, String> {
    let named =
        |topic: &String| MetadataRequestTopic { name: Some(topic.clone()), ..Default::default() };
    let mut request = MetadataRequest {
        topics: Some(topics.iter().map(named).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let started = clock::now();
    loop {
        let response: MetadataResponse = cluster.request(&request).await?;
        let codes =
            BTreeMap::from_iter(response.topics.iter().map(|one| (&one.name, one.error_code)));
        let code_of = |topic: &String| codes.get(&Some(topic.clone())).copied();
        let Some(topic) = topics.iter().find(|topic| code_of(topic) != Some(0)) else { break };
        let code = code_of(topic).ok_or("the broker returned no result for the topic")?;
        let error = ErrorCode::from_code(code);
        let wait = match error {
            ErrorCode::UnknownTopicOrPartition if may_create => CREATION_WAIT,
            ErrorCode::UnknownTopicOrPartition => PROPAGATION_WAIT,
            _ if error.is_retriable() => cluster.settings().timeout(),
            _ => Duration::ZERO,
        };
        if clock::now() >= started + wait {
            return Err(match error {
                ErrorCode::UnknownTopicOrPartition => {
                    format!("topic {topic} does not exist; create it with `weir topic create`")
                }
                _ => format_error(&format!("topic {topic}"), code, None),
            });
        }
        request.allow_auto_topic_creation |=
            may_create && error == ErrorCode::UnknownTopicOrPartition;
        timer::sleep(RETRY_AFTER).await;
    }
    if request.allow_auto_topic_creation {
        let topic = topics.join(", ");
        remark(&format!("topic {topic} did not exist, so the broker created it with its defaults"));
    }
    let mut brokers = vec![cluster.any_address().await?];
    brokers.extend(cluster.nodes().iter().map(|node| node.address.clone()));
    Ok(brokers.join(","))
}
