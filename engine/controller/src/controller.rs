//! The active controller's state machine, which turns decisions into metadata records.

use crate::doubts::Doubts;
use crate::events::{Event, Events};
use crate::mutation_quota::{MutationBuckets, MutationQuota, Requester};
use crate::state::State;
use auth::Identity;
use metadata::alterations::{RESOURCE_BROKER, RESOURCE_TOPIC};
use metadata::effective_config::SettingValues;
use metadata::features::{
    CONSUMER_GROUPS, ELIGIBLE_LEADERS, METADATA_VERSION, SHARE_GROUPS, STANDALONE_LEVELS,
    STREAMS_GROUPS,
};
use metadata::topic_settings;
use model::{TopicId, log_event};
use std::collections::BTreeMap;
use wire::messages::ReplicaLog;
use wire::metadata_records::{
    AbortTransactionRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord, NoOpRecord,
    RegisterBrokerRecord,
};

/// The feature levels of a new cluster. They are the lowest at which everything works, so that
/// brokers of Apache Kafka 4.2 and later can join.
const INITIAL_FEATURE_LEVELS: [(&str, i16); 6] = [
    (METADATA_VERSION, 29),
    (ELIGIBLE_LEADERS, 1),
    (CONSUMER_GROUPS, 1),
    ("transaction.version", 2),
    (SHARE_GROUPS, 1),
    (STREAMS_GROUPS, 1),
];
pub(crate) const IN_SYNC_MIN: &str = "min.insync.replicas";

/// The values that apply when neither a request nor the dynamic configuration sets them.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// `num.partitions`.
    pub partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
    /// The statically configured broker settings, by name.
    pub on_broker: SettingValues,
    /// The controller fences a broker that sends no heartbeat within this time.
    pub session_ms: u64,
    /// The interval of automatic preferred leader elections, or `None` if they are disabled.
    pub balance_every_ms: Option<u64>,
    /// A client may use the `controller_mutation_rate` of this many seconds at once.
    pub mutation_burst_s: u64,
}

impl Defaults {
    /// The defaults of a tool that changes the log of a stopped controller, and creates no topics.
    #[must_use]
    pub fn offline() -> Self {
        let on_broker = SettingValues::new();
        Self {
            partitions: 1,
            replication_factor: 1,
            on_broker,
            session_ms: 0,
            balance_every_ms: None,
            mutation_burst_s: 0,
        }
    }
}

/// What the controller remembers of a broker's last heartbeat.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BrokerSession {
    /// When the session expires. Each heartbeat and each registration extends it.
    pub(crate) until_ms: u64,
    /// Half a session after the last heartbeat. Until then an unfenced broker is presumed alive,
    /// and another incarnation cannot register with its id.
    pub(crate) presumed_alive_until_ms: u64,
    /// Whether the last heartbeat reported no offline log directory.
    pub(crate) has_all_disks: bool,
    /// Whether the broker last reported all its log directories as cordoned (KIP-1066).
    pub(crate) is_cordoned: bool,
    /// Whether the broker last reported that no log directory has room for a new replica.
    pub(crate) is_full: bool,
    /// The offset of the last metadata record that the broker has applied.
    pub(crate) metadata_offset: i64,
    /// During a controlled shutdown, the offset that all other active brokers must apply before
    /// this broker may stop.
    pub(crate) shutdown_offset: Option<i64>,
}

/// What a broker's heartbeats say about its replicas of the partitions without a leader.
#[derive(Debug, Default)]
pub(crate) struct LogReports {
    /// The time of the first heartbeat that this controller got from the broker's incarnation.
    pub(crate) since_ms: u64,
    /// False for Apache Kafka's brokers and older releases.
    pub(crate) reports_logs: bool,
    pub(crate) has_crashed: bool,
    pub(crate) is_unsure: bool,
    /// Each log with the time of its first report.
    pub(crate) logs: BTreeMap<(TopicId, i32), (ReplicaLog, u64)>,
}

/// The active controller's state machine. Each decision produces metadata records, and its response
/// may be sent only after those records are committed.
pub struct Controller {
    pub(crate) state: State,
    pub(crate) defaults: Defaults,
    pub(crate) sessions: BTreeMap<i32, BrokerSession>,
    pub(crate) log_reports: BTreeMap<i32, LogReports>,
    /// The broker epoch and the doubts of each restart that this controller has registered.
    pub(crate) doubts: BTreeMap<i32, (i64, Doubts)>,
    pub(crate) now_ms: u64,
    /// Half a session after activation, by when every live broker has sent this controller a
    /// heartbeat.
    pub(crate) heartbeats_expected_by_ms: u64,
    /// The offset after the last record, including records that are not committed yet.
    end: i64,
    written: Vec<MetadataRecord>,
    pub(crate) events: Events,
    pub(crate) mutations: MutationQuota,
    balance_at_ms: Option<u64>,
    random_state: u64,
    /// Whether this controller belongs to a standalone broker, which has no metadata log.
    pub(crate) is_standalone: bool,
}

impl Controller {
    /// Creates the active controller from `state`, the replay of all records below `end`. Every
    /// broker starts with a full session.
    #[must_use]
    pub fn new(state: State, end: i64, defaults: Defaults, now_ms: u64, seed: u64) -> Self {
        let received = state.brokers.keys().map(|id| {
            (
                *id,
                BrokerSession {
                    until_ms: now_ms + defaults.session_ms,
                    ..BrokerSession::default()
                },
            )
        });
        let mut controller = Self {
            sessions: received.collect(),
            log_reports: BTreeMap::new(),
            doubts: BTreeMap::new(),
            heartbeats_expected_by_ms: now_ms + defaults.session_ms / 2,
            balance_at_ms: defaults.balance_every_ms.map(|every| now_ms + every),
            state,
            defaults,
            now_ms,
            end,
            written: Vec::new(),
            events: Events::default(),
            mutations: MutationQuota::default(),
            random_state: seed | 1,
            is_standalone: false,
        };
        if controller.state.is_in_transaction() {
            // The previous controller will never end its transaction, and later records would not
            // take effect.
            let reason = Some("another controller is active".to_owned());
            let abort = AbortTransactionRecord { reason };
            controller.write([MetadataRecord::AbortTransactionRecord(abort)]);
        }
        if controller.state.features.is_empty() {
            controller.bootstrap_cluster();
        }
        controller
    }

    /// The controller of a standalone broker. That broker is the only one, is never fenced, and has
    /// fixed feature levels.
    #[must_use]
    pub fn standalone(mut state: State, broker_id: i32, defaults: Defaults, seed: u64) -> Self {
        let broker = RegisterBrokerRecord { broker_id, fenced: false, ..Default::default() };
        state.brokers.insert(broker_id, broker);
        state.features = STANDALONE_LEVELS.map(|(name, level)| (name.to_owned(), level)).into();
        Self { is_standalone: true, ..Self::new(state, 0, defaults, 0, seed) }
    }

    /// Writes the bootstrap records of a new cluster.
    fn bootstrap_cluster(&mut self) {
        let level = |(name, feature_level): (&str, i16)| {
            let name = name.to_owned();
            MetadataRecord::FeatureLevelRecord(FeatureLevelRecord { name, feature_level })
        };
        let mut records: Vec<_> = INITIAL_FEATURE_LEVELS.into_iter().map(level).collect();
        // The eligible leader replicas depend on this value, so it is set cluster-wide.
        records.push(MetadataRecord::ConfigRecord(ConfigRecord {
            resource_type: RESOURCE_BROKER,
            resource_name: String::new(),
            name: IN_SYNC_MIN.to_owned(),
            value: Some(self.in_sync_min("").to_string()),
        }));
        self.begin_with(records);
    }

    /// Imports metadata that predates the cluster. These records are not changes, and have no
    /// events.
    pub fn begin_with(&mut self, records: Vec<MetadataRecord>) {
        records.into_iter().for_each(|record| self.apply(record));
    }

    /// Writes a no-op record. Its commit proves that this controller was still the active one at
    /// the time of the call.
    pub fn confirm(&mut self) {
        self.write([MetadataRecord::NoOpRecord(NoOpRecord {})]);
    }

    /// The current metadata, including decisions that are not committed yet.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The offset after the last record.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// Advances the end offset past control records that the quorum appended.
    pub fn skip_to(&mut self, end: i64) {
        assert!(
            self.written.is_empty() && end > self.end,
            "no records are pending and the end offset advances"
        );
        self.end = end;
    }

    /// Takes the records produced since the last call, which must be committed atomically. No
    /// response that depends on them may be sent before the commit.
    #[must_use]
    pub fn take_written(&mut self) -> Vec<MetadataRecord> {
        std::mem::take(&mut self.written)
    }

    /// Takes the log lines that describe the decisions since the last call. The caller writes them
    /// once the records are durable.
    #[must_use]
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events.pending)
    }

    /// Names this client in the events of all further decisions, until the next call.
    pub fn set_requester(&mut self, client: Option<&Identity>) {
        let fields = |who: &Identity| log_event!("", principal = who.principal, address = who.host);
        self.events.requester = client.map(fields).unwrap_or_default();
    }

    /// Charges the partitions that further decisions create or delete to this client's
    /// `controller_mutation_rate`, until the next call. Each request needs its own call.
    pub fn charge_mutations_to(&mut self, requester: Option<&Requester>, now_ms: u64) {
        let (quotas, burst_s) = (&self.state.secured.quotas, self.defaults.mutation_burst_s);
        self.mutations.begin(requester, quotas, burst_s, now_ms);
    }

    /// Exchanges the token buckets, for a caller that keeps them longer than this controller.
    pub fn replace_mutation_buckets(&mut self, buckets: MutationBuckets) -> MutationBuckets {
        std::mem::replace(&mut self.mutations.buckets, buckets)
    }

    pub(crate) fn write(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        for record in records {
            self.events.describe(&self.state, &record);
            self.apply(record);
        }
    }

    fn apply(&mut self, record: MetadataRecord) {
        self.state.apply(record.clone()).expect("a decision applies to the state it was made from");
        self.written.push(record);
        self.end += 1;
    }

    /// Advances the clock, fences brokers whose session has expired, and runs periodic elections.
    pub fn on_time(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.fence_timed_out();
        if self.balance_at_ms.is_some_and(|at| self.now_ms >= at) {
            self.balance_at_ms = self.defaults.balance_every_ms.map(|every| self.now_ms + every);
            self.balance();
            // A restart may have enabled unclean elections while partitions were already offline.
            if self.is_unclean_allowed("") {
                self.on_in_sync_min_changed(None);
            }
        }
    }

    /// The latest time at which `on_time` must next be called.
    #[must_use]
    pub fn next_ms(&self) -> u64 {
        let alive = self.sessions.iter().filter(|(id, _)| self.is_registered_alive(**id));
        let first_expiry = alive.map(|(_, received)| received.until_ms).min();
        first_expiry.into_iter().chain(self.balance_at_ms).min().unwrap_or(u64::MAX)
    }

    fn is_registered_alive(&self, id: i32) -> bool {
        self.state.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether a broker is registered, unfenced and not shutting down. Only such a broker may
    /// become a leader or join an ISR.
    pub(crate) fn is_active(&self, id: i32) -> bool {
        let broker = self.state.brokers.get(&id);
        broker.is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown)
    }

    /// The broker settings that supply the defaults of topics and groups.
    pub(crate) fn on_brokers(&self) -> SettingValues {
        self.on_broker_with("", &self.state.set_on(RESOURCE_BROKER, ""))
    }

    /// The settings in force if `set` is the dynamic configuration of this broker, or of all
    /// brokers for an empty name. The values of a standalone broker apply to every topic.
    pub(crate) fn on_broker_with(&self, name: &str, set: &SettingValues) -> SettingValues {
        let mut all = self.defaults.on_broker.clone();
        if !name.is_empty() {
            all.extend(self.state.set_on(RESOURCE_BROKER, ""));
        }
        all.extend(set.clone());
        if self.is_standalone
            && name.is_empty()
            && let Some(id) = self.state.brokers.keys().next()
        {
            all.extend(self.state.set_on(RESOURCE_BROKER, &id.to_string()));
        }
        all
    }

    /// The effective `min.insync.replicas` of a topic.
    pub(crate) fn in_sync_min(&self, topic: &str) -> usize {
        let of = |resource_type: i8, name: &str| {
            let set = self.state.settings.get(&(resource_type, name.to_owned()))?;
            set.get(IN_SYNC_MIN).cloned()
        };
        let found = of(RESOURCE_TOPIC, topic).or_else(|| of(RESOURCE_BROKER, ""));
        let found = found.or_else(|| self.defaults.on_broker.get(IN_SYNC_MIN).cloned());
        found.and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    /// Whether `unclean.leader.election.enable` is in effect for a topic.
    pub(crate) fn is_unclean_allowed(&self, topic: &str) -> bool {
        const NAME: &str = "unclean.leader.election.enable";
        debug_assert!(topic_settings::setting(NAME).is_ok());
        let of = |resource_type: i8, name: &str| {
            let set = self.state.settings.get(&(resource_type, name.to_owned()));
            set.and_then(|set| set.get(NAME).cloned())
        };
        let dynamic = of(RESOURCE_TOPIC, topic).or_else(|| of(RESOURCE_BROKER, ""));
        dynamic.as_ref().or(self.defaults.on_broker.get(NAME)).is_some_and(|value| value == "true")
    }

    /// Returns a pseudo-random number below `bound`.
    pub(crate) fn random_below(&mut self, bound: usize) -> usize {
        self.random_state ^= self.random_state << 13;
        self.random_state ^= self.random_state >> 7;
        self.random_state ^= self.random_state << 17;
        (self.random_state >> 16) as usize % bound.max(1)
    }

    /// Generates a random id.
    pub(crate) fn fresh_id(&mut self) -> TopicId {
        let mut bytes = [0; 16];
        for part in bytes.as_chunks_mut().0 {
            *part = (self.random_below(1 << 32) as u32).to_be_bytes();
        }
        TopicId::from_random(bytes)
    }
}
