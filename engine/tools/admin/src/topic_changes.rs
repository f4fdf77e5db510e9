//! Sends the requests that count against `controller_mutation_rate`, and retries the topics that
//! the controller rejects with THROTTLING_QUOTA_EXCEEDED (KIP-599).

use super::failures::{format_error, report};
use super::units::display_seconds;
use client::Cluster;
use model::ErrorCode;
use runtime::{clock, timer};
use std::collections::BTreeSet;
use std::time::Duration;
use wire::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, Message,
};

/// The shortest pause before a retry, in case a broker returns the error without a throttle time.
const BACKOFF: Duration = Duration::from_millis(100);

/// The result for one topic.
pub(super) struct Outcome {
    pub(super) topic: String,
    pub(super) error: ErrorCode,
    code: i16,
    message: Option<String>,
}

impl Outcome {
    fn new(topic: String, code: i16, message: Option<String>) -> Self {
        Self { topic, error: ErrorCode::from_code(code), code, message }
    }

    /// The error as one line.
    pub(super) fn failure(&self) -> String {
        format_error(&self.topic, self.code, self.message.as_deref())
    }
}

/// A request that creates or deletes partitions.
pub(super) trait TopicChange: Message {
    type Response: Message;

    /// The throttle time in milliseconds, and the result for each topic.
    fn outcomes(response: Self::Response) -> (i32, Vec<Outcome>);

    fn retain_topics(&mut self, is_kept: impl Fn(&str) -> bool);
}

impl TopicChange for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn outcomes(response: Self::Response) -> (i32, Vec<Outcome>) {
        let results = response.topics.into_iter();
        let outcomes = results.map(|one| Outcome::new(one.name, one.error_code, one.error_message));
        (response.throttle_time_ms, outcomes.collect())
    }

    fn retain_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.topics.retain(|topic| is_kept(&topic.name));
    }
}

impl TopicChange for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn outcomes(response: Self::Response) -> (i32, Vec<Outcome>) {
        let results = response.results.into_iter();
        let outcomes = results.map(|one| Outcome::new(one.name, one.error_code, one.error_message));
        (response.throttle_time_ms, outcomes.collect())
    }

    fn retain_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.topics.retain(|topic| is_kept(&topic.name));
    }
}

impl TopicChange for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;

    fn outcomes(response: Self::Response) -> (i32, Vec<Outcome>) {
        let outcomes = response.responses.into_iter().map(|one| {
            Outcome::new(one.name.unwrap_or_default(), one.error_code, one.error_message)
        });
        (response.throttle_time_ms, outcomes.collect())
    }

    fn retain_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.topics.retain(|topic| topic.name.as_deref().is_some_and(&is_kept));
        self.topic_names.retain(|name| is_kept(name));
    }
}

/// Sends the request, and passes each topic's final result to `on_outcome` as soon as it is known.
/// A throttle time that would outlast the timeout makes the rejection final.
pub(super) async fn send<Q: TopicChange>(
    cluster: &mut Cluster,
    mut request: Q,
    mut on_outcome: impl FnMut(Outcome),
) -> Result<(), String> {
    let deadline = clock::now() + cluster.settings().timeout();
    loop {
        let (throttle_time_ms, outcomes) = Q::outcomes(cluster.request_controller(&request).await?);
        if throttle_time_ms > 0 {
            // The broker stops reading this connection, which would delay unrelated requests.
            cluster.disconnect();
        }
        let (throttled, finished): (Vec<_>, Vec<_>) =
            outcomes.into_iter().partition(|one| one.error == ErrorCode::ThrottlingQuotaExceeded);
        finished.into_iter().for_each(&mut on_outcome);
        if throttled.is_empty() {
            return Ok(());
        }
        let pause = Duration::from_millis(throttle_time_ms.try_into().unwrap_or(0)).max(BACKOFF);
        let time = display_seconds(pause.as_secs_f64().ceil() as u64);
        if clock::now() + pause >= deadline {
            let advice = format!(
                "controller_mutation_rate is exceeded; try again in {time}, or raise --timeout"
            );
            for outcome in throttled {
                on_outcome(Outcome { message: Some(advice.clone()), ..outcome });
            }
            return Ok(());
        }
        report(&format!("controller_mutation_rate is exceeded; retrying in {time}"));
        timer::sleep(pause).await;
        let names = BTreeSet::from_iter(throttled.iter().map(|outcome| outcome.topic.as_str()));
        request.retain_topics(|name| names.contains(name));
    }
}

/// As `send`, for a request with one topic.
pub(super) async fn send_one(
    cluster: &mut Cluster,
    request: impl TopicChange,
) -> Result<Outcome, String> {
    let mut result = None;
    send(cluster, request, |outcome| result = Some(outcome)).await?;
    result.ok_or_else(|| "the broker returned no result for the topic".to_owned())
}
