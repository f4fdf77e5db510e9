//! Creates and deletes topics on any kind of cluster.
//!
//! A broker in ZooKeeper mode does not forward these requests to the controller, and managed
//! services limit the rate of partition changes (KIP-599).

use crate::session::Session;
use crate::terminal::status;
use client::{ClientError, Connection, ErrorKind, Settings, TopicView, describe};
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicState,
    DeleteTopicsRequest, DeleteTopicsResponse, MetadataRequest, MetadataResponse,
};

/// The time for which a creation waits for a quota. MSK Serverless counts partition changes over
/// five minutes.
const CREATION_QUOTA_WAIT: Duration = Duration::from_secs(360);
/// The time for which a deletion waits for a quota, which delays the run's report.
const DELETION_QUOTA_WAIT: Duration = Duration::from_secs(60);
/// The time for which a request follows a controller that moves or is still working on it.
const CONTROLLER_WAIT: Duration = Duration::from_secs(20);
const CREATION_TIMEOUT_MS: i32 = 25_000;
/// A deletion that takes longer continues in the controller, and the next request confirms it.
const DELETION_TIMEOUT_MS: i32 = 2_000;
/// A broker that takes longer to respond to a deletion counts as hung.
const DELETION_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A larger request could outlast that timeout on a healthy broker.
const DELETIONS_PER_REQUEST: usize = 8;
const LEADERS_WAIT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(100);
const QUOTA_RETRY_MIN: Duration = Duration::from_secs(1);

/// Sends topic changes over a connection, which it moves to the controller if the broker asks so.
pub(super) struct TopicChanges<'c> {
    pub(super) connection: &'c mut Connection,
    pub(super) settings: &'c Settings,
    pub(super) session: &'c Session,
}

/// The retries of one change.
struct Retries {
    quota_deadline: Nanos,
    /// It moves on with each wait for a quota, and with each further request.
    controller_deadline: Nanos,
    has_waited_for_quota: bool,
}

impl Retries {
    fn new(quota_wait: Duration) -> Self {
        let now = clock::now();
        Self {
            quota_deadline: now + quota_wait,
            controller_deadline: now + CONTROLLER_WAIT,
            has_waited_for_quota: false,
        }
    }
}

impl TopicChanges<'_> {
    /// Creates a topic. Returns false if it exists already.
    pub(super) async fn create(&mut self, topic: CreatableTopic) -> Result<bool, ClientError> {
        let (name, mut retries) = (topic.name.clone(), Retries::new(CREATION_QUOTA_WAIT));
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: CREATION_TIMEOUT_MS,
            validate_only: false,
        };
        loop {
            let response: CreateTopicsResponse = self.connection.request(&request).await?;
            let Some(result) = response.topics.first() else { return Ok(true) };
            match ErrorCode::from_code(result.error_code) {
                ErrorCode::None => return Ok(true),
                ErrorCode::TopicAlreadyExists => return Ok(false),
                error
                    if self
                        .prepare_retry(error, response.throttle_time_ms, &mut retries)
                        .await? => {}
                error => {
                    let refusal =
                        self.connection.refusal("Create", &format!("topic {name}"), error);
                    let why = result.error_message.as_deref().unwrap_or_default();
                    return Err(refusal.followed_by(format!(" {why}").trim_end()));
                }
            }
        }
    }

    /// Waits until every partition of a topic has a leader.
    pub(super) async fn await_leaders(&mut self, topic: &str) -> Result<TopicView, ClientError> {
        let deadline = clock::now() + LEADERS_WAIT;
        loop {
            match describe(self.connection, topic).await? {
                Some(view) => return Ok(view),
                None if clock::now() < deadline && !self.session.is_interrupted() => {}
                None => {
                    let why = format!("a partition of topic {topic} has no leader");
                    return Err(ErrorKind::Unavailable.with(why));
                }
            }
            timer::sleep(RETRY).await;
        }
    }

    /// Deletes topics. Returns each one that may remain, with the cause.
    pub(super) async fn delete(&mut self, topics: &[String]) -> BTreeMap<String, ClientError> {
        let unanswered = ErrorKind::Unavailable.with("the response to DeleteTopics omitted it");
        let (mut remaining, mut retries) = (BTreeMap::new(), Retries::new(DELETION_QUOTA_WAIT));
        let with = |names: &[String], cause: &ClientError| -> BTreeMap<_, _> {
            names.iter().map(|name| (name.clone(), cause.clone())).collect()
        };
        for (index, names) in topics.chunks(DELETIONS_PER_REQUEST).enumerate() {
            let mut pending = with(names, &unanswered);
            retries.controller_deadline = clock::now() + CONTROLLER_WAIT;
            loop {
                match self.delete_once(&mut pending, &mut retries).await {
                    Ok(true) => {}
                    Ok(false) => break remaining.extend(pending),
                    Err(why) => {
                        remaining.extend(pending.into_keys().map(|name| (name, why.clone())));
                        let unsent = &topics[index * DELETIONS_PER_REQUEST + names.len()..];
                        remaining.extend(with(unsent, &why));
                        return remaining;
                    }
                }
            }
        }
        remaining
    }

    /// Removes the deleted topics from `remaining`. Returns whether another attempt can help.
    async fn delete_once(
        &mut self,
        remaining: &mut BTreeMap<String, ClientError>,
        retries: &mut Retries,
    ) -> Result<bool, ClientError> {
        let state =
            |name: &String| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
        let request = DeleteTopicsRequest {
            topics: remaining.keys().map(state).collect(),
            topic_names: remaining.keys().cloned().collect(),
            timeout_ms: DELETION_TIMEOUT_MS,
        };
        let response =
            timer::within(DELETION_RESPONSE_TIMEOUT, self.connection.request(&request)).await;
        let hung = || Err(ErrorKind::TimedOut.with("the broker did not respond to DeleteTopics"));
        let response: DeleteTopicsResponse = response.unwrap_or_else(hung)?;
        let mut errors = Vec::new();
        for result in response.responses {
            let name = result.name.unwrap_or_default();
            match ErrorCode::from_code(result.error_code) {
                ErrorCode::None | ErrorCode::UnknownTopicOrPartition => {
                    drop(remaining.remove(&name))
                }
                error => {
                    let refusal = self.connection.refusal("Delete", "topics", error);
                    remaining.entry(name).and_modify(|cause| *cause = refusal);
                    errors.push(error);
                }
            }
        }
        errors.dedup();
        for error in errors {
            if self.prepare_retry(error, response.throttle_time_ms, retries).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits for a quota, or connects to the controller. Returns false if the error is final.
    async fn prepare_retry(
        &mut self,
        error: ErrorCode,
        throttle_time_ms: i32,
        retries: &mut Retries,
    ) -> Result<bool, ClientError> {
        let now = clock::now();
        let follows_controller = now < retries.controller_deadline;
        match error {
            ErrorCode::ThrottlingQuotaExceeded if !self.session.is_interrupted() => {
                let throttle = Duration::from_millis(throttle_time_ms.try_into().unwrap_or(0));
                let until = now + throttle.max(QUOTA_RETRY_MIN);
                if until > retries.quota_deadline {
                    return Ok(false);
                }
                if !std::mem::replace(&mut retries.has_waited_for_quota, true) {
                    let limit_s = retries.quota_deadline.since(now).div_ceil(1_000_000_000);
                    status!(
                        "loadgen: the cluster limits partition changes; waiting up to {limit_s} s"
                    );
                }
                retries.controller_deadline = until + CONTROLLER_WAIT;
                self.session.until(until).await;
                Ok(!self.session.is_interrupted())
            }
            ErrorCode::NotController if follows_controller => {
                timer::sleep(RETRY).await;
                self.connect_to_controller().await.map(|()| true)
            }
            ErrorCode::RequestTimedOut => {
                timer::sleep(RETRY).await;
                Ok(follows_controller && !self.session.is_interrupted())
            }
            _ => Ok(false),
        }
    }

    /// Moves the connection to the controller, unless none is elected at the moment.
    async fn connect_to_controller(&mut self) -> Result<(), ClientError> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let metadata: MetadataResponse = self.connection.request(&request).await?;
        if let Some(broker) =
            metadata.brokers.iter().find(|one| one.node_id == metadata.controller_id)
        {
            let address = format!("{}:{}", broker.host, broker.port);
            let opened = Connection::open(&address, self.settings).await;
            *self.connection = opened.map_err(|why| why.context("the controller"))?;
        }
        Ok(())
    }
}
