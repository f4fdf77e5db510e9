//! A producer's transactions (KIP-98), whose partitions commit or abort together.
//!
//! If the cluster has finalized `transaction.version` 2 (KIP-890), a leader adds its partition to
//! the transaction, and each transaction has a new producer epoch. Otherwise the producer adds a
//! partition before its first batch, and keeps its epoch.

use crate::options::args::Args;
use crate::workers::layout::Layout;
use client::{Cluster, Connection, Settings};
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::random::Random;
use runtime::timer;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    ApiVersionsRequest, ApiVersionsResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, Message,
};

/// The API versions before KIP-890, in which the client adds partitions explicitly and keeps its
/// epoch. Every broker with transactions supports them.
const INIT_VERSION_MAX: i16 = 4;
const ADD_VERSION_MAX: i16 = 3;
const END_VERSION_MAX: i16 = 4;
/// The API versions with which a client selects transaction version 2.
pub(super) const PRODUCE_VERSION_V2: i16 = 12;
const END_VERSION_V2: i16 = 5;
/// The first ApiVersions version that reports the finalized features.
const FEATURES_VERSION: i16 = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The backoff while the coordinator completes the previous transaction or is being looked up.
const RETRY: Duration = Duration::from_millis(20);
/// The transaction timeout exceeds the transaction's duration by this much. Kafka allows at most 15
/// minutes in total.
const TIMEOUT_BEYOND_MS: u64 = 60_000;
const TIMEOUT_MAX_MS: u64 = 900_000;

/// The state of one producer's consecutive transactions.
pub(super) struct Transactions {
    id: String,
    servers: String,
    settings: Settings,
    every: Duration,
    /// The time limit for retrying a request.
    retry_timeout: Duration,
    timeout_ms: i32,
    abort_share: f64,
    random: RefCell<Random>,
    producer: Cell<model::Producer>,
    /// Whether the producer uses transaction version 2.
    is_v2: Cell<bool>,
    /// Whether a leader has refused a batch of this transaction, because the previous one was
    /// still completing.
    overlaps_previous: Cell<bool>,
    /// The connection to the transaction coordinator. `None` while a request uses it, or if the
    /// coordinator is unknown.
    coordinator: RefCell<Option<Connection>>,
    /// Serializes the requests to the coordinator.
    turns: Rc<Turns<()>>,
    /// The partitions that were added to the current transaction.
    joined: RefCell<BTreeSet<usize>>,
    ends_at: Cell<Nanos>,
}

impl Transactions {
    /// Creates the state for producer `number` of a run. It has no producer ID until `begin` is
    /// called.
    pub(super) fn new(args: &Args, servers: &str, run: u64, seed: u64, number: usize) -> Self {
        let prefix = args.transactional_id.clone();
        let prefix = prefix.unwrap_or_else(|| format!("loadgen-{run:012x}"));
        let timeout_ms = args.transaction_duration_ms.saturating_add(TIMEOUT_BEYOND_MS);
        Self {
            id: format!("{prefix}-{number}"),
            servers: servers.to_owned(),
            settings: args.client(),
            every: Duration::from_millis(args.transaction_duration_ms),
            retry_timeout: Duration::from_millis(args.delivery_timeout_ms),
            timeout_ms: timeout_ms.min(TIMEOUT_MAX_MS) as i32,
            abort_share: args.abort_share,
            random: RefCell::new(Random::new(seed ^ (number as u64 + 7).wrapping_mul(0x9e37_79b9))),
            producer: Cell::new(model::Producer { id: model::ProducerId(-1), epoch: -1 }),
            is_v2: Cell::new(false),
            overlaps_previous: Cell::new(false),
            coordinator: RefCell::default(),
            turns: Rc::default(),
            joined: RefCell::default(),
            ends_at: Cell::new(clock::now()),
        }
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn ends_at(&self) -> Nanos {
        self.ends_at.get()
    }

    pub(super) fn is_v2(&self) -> bool {
        self.is_v2.get()
    }

    /// Whether a Produce error only means that the batch, or an earlier one of its partition, must
    /// wait for the markers of the previous transaction.
    pub(super) fn must_wait_after(&self, error: ErrorCode) -> bool {
        if error == ErrorCode::ConcurrentTransactions {
            self.overlaps_previous.set(true);
            return true;
        }
        error == ErrorCode::OutOfOrderSequenceNumber && self.overlaps_previous.get()
    }

    /// Starts the next transaction, whose duration counts from now.
    fn renew(&self) {
        self.joined.borrow_mut().clear();
        self.overlaps_previous.set(false);
        self.ends_at.set(clock::now() + self.every);
    }

    /// Decides at random, according to `--abort-ratio`, whether to commit the current transaction.
    pub(super) fn is_to_be_committed(&self) -> bool {
        crate::load::unit(&mut self.random.borrow_mut()) > self.abort_share
    }

    /// Requests a new producer epoch, which aborts any open transaction of this transactional ID.
    pub(super) async fn begin(&self) -> Result<model::Producer, String> {
        let request = ApiVersionsRequest {
            client_software_name: "loadgen".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let error = |response: &ApiVersionsResponse| response.error_code;
        self.is_v2.set(supports_v2(&self.ask(&request, FEATURES_VERSION, error).await?));
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: self.timeout_ms,
            ..Default::default()
        };
        let error = |answer: &InitProducerIdResponse| answer.error_code;
        let response = self.ask(&request, INIT_VERSION_MAX, error).await?;
        let producer = model::Producer {
            id: model::ProducerId(response.producer_id),
            epoch: response.producer_epoch,
        };
        self.producer.set(producer);
        self.renew();
        Ok(producer)
    }

    /// Adds the partitions in `slots` to the transaction. Returns false if that needed a request,
    /// during which the caller's state may have changed.
    pub(super) async fn join(&self, layout: &Layout, slots: &[usize]) -> Result<bool, String> {
        let is_new = |slot: &&usize| !self.joined.borrow().contains(slot);
        let new: BTreeSet<usize> = slots.iter().filter(is_new).copied().collect();
        if new.is_empty() || self.is_v2() {
            self.joined.borrow_mut().extend(new);
            return Ok(true);
        }
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for slot in &new {
            let (topic, partition) = layout.place(*slot);
            by_topic.entry(topic).or_default().push(partition);
        }
        let topic = |(name, partitions): (&str, Vec<i32>)| AddPartitionsToTxnTopic {
            name: name.to_owned(),
            partitions,
        };
        let producer = self.producer.get();
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            topics: by_topic.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let error = |response: &AddPartitionsToTxnResponse| {
            let mut all = response.results.iter().flat_map(|topic| &topic.partitions);
            all.find(|partition| partition.error_code != 0).map_or(0, |found| found.error_code)
        };
        self.ask(&request, ADD_VERSION_MAX, error).await?;
        self.joined.borrow_mut().extend(new);
        Ok(false)
    }

    /// Commits or aborts the transaction, and starts the next one. Returns the new producer ID and
    /// epoch if they have changed, which restarts the sequence numbers.
    pub(super) async fn end(&self, committed: bool) -> Result<Option<model::Producer>, String> {
        let producer = self.producer.get();
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            committed,
        };
        if !self.joined.borrow().is_empty() {
            let error = |response: &EndTxnResponse| response.error_code;
            let version = if self.is_v2() { END_VERSION_V2 } else { END_VERSION_MAX };
            let response = self.ask(&request, version, error).await?;
            if response.producer_id >= 0 {
                let id = model::ProducerId(response.producer_id);
                self.producer.set(model::Producer { id, epoch: response.producer_epoch });
            }
        }
        self.renew();
        Ok(Some(self.producer.get()).filter(|next| *next != producer))
    }

    /// Sends a request to the coordinator, and retries until it succeeds, fails with a
    /// non-retriable error or reaches `retry_timeout`.
    async fn ask<Q: Message, A: Message>(
        &self,
        request: &Q,
        version_max: i16,
        error: impl Fn(&A) -> i16,
    ) -> Result<A, String> {
        let turn = self.turns.take(());
        turn.wait().await;
        let until = clock::now() + self.retry_timeout;
        loop {
            let requested = self.ask_once(request, version_max).await;
            let why = match requested {
                Ok(response) => match ErrorCode::from_code(error(&response)) {
                    ErrorCode::None => return Ok(response),
                    error if error.is_retriable() => {
                        if error != ErrorCode::ConcurrentTransactions {
                            *self.coordinator.borrow_mut() = None;
                        }
                        error.name()
                    }
                    error => {
                        let id = format!("transactional id {}", self.id);
                        let coordinator = self.coordinator.borrow();
                        let refusal = coordinator.as_ref().map(|c| c.refusal("Write", &id, error));
                        return Err(refusal.map_or_else(|| error.name(), String::from));
                    }
                },
                Err(why) => why,
            };
            if clock::now() >= until {
                return Err(format!("{}: {why}", self.id));
            }
            timer::sleep(RETRY).await;
        }
    }

    async fn ask_once<Q: Message, A: Message>(
        &self,
        request: &Q,
        version_max: i16,
    ) -> Result<A, String> {
        let known = self.coordinator.borrow_mut().take();
        let mut connection = match known.filter(|known| !known.is_due_for_renewal()) {
            Some(known) => known,
            None => {
                let mut cluster = Cluster::open(&self.servers, &self.settings).await?;
                let address = cluster.transaction_coordinator_of(&self.id).await?;
                Connection::open(&address, &self.settings).await?
            }
        };
        let version = connection.version(Q::KEY, version_max)?;
        let response = connection.request_in_version(request, version, REQUEST_TIMEOUT).await?;
        *self.coordinator.borrow_mut() = Some(connection);
        Ok(response)
    }
}

/// Whether a broker offers transaction version 2. A proxy may pass the feature on although it
/// limits the API versions.
fn supports_v2(broker: &ApiVersionsResponse) -> bool {
    let supports = |key: ApiKey, version| {
        broker.api_keys.iter().any(|api| api.api_key == key as i16 && api.max_version >= version)
    };
    broker.features.iter().any(|one| one.name == "transaction.version" && one.level >= 2)
        && supports(ApiKey::Produce, PRODUCE_VERSION_V2)
        && supports(ApiKey::EndTxn, END_VERSION_V2)
}
