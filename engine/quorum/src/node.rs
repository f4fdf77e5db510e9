//! The shared state of a controller node, and its reactions to Raft role changes.

use crate::batches;
use crate::connections::Connections;
use crate::election_state::NodeIdentity;
use crate::error::QuorumError;
use crate::log::Log;
use crate::reports::{Report, Uncommitted};
use crate::status::{Refusals, Status};
use crate::voters::{self, VoterAt};
use auth::Identity;
use auth::acl::{Kind, Operation};
use auth::authorizer::StandardAuthorizer;
use client::Security;
use controller::{Controller, Defaults, EventKind};
use metadata::alterations::{RESOURCE_BROKER, overridden_settings};
use metadata::security::SecurityMetadata;
use model::{DirectoryId, ErrorCode};
use raft::{ElectionState, LogEnd, Voter};
use runtime::clock;
use runtime::notify::Notify;
use runtime::random;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use transport::authenticator::Attempt;
use transport::listener_security::ListenerSecurity;
use wire::ApiKey;
use wire::control_records::{ControlRecord, LeaderChange, VoterId};
use wire::messages::ControllerListener;
use wire::metadata_records::MetadataRecord;

/// The logging callback. Its arguments are whether the line is a warning, and the text.
pub type LogLine = Arc<dyn Fn(bool, &str) + Send + Sync>;

/// One listener of a controller.
#[derive(Clone)]
pub struct ServedListener {
    /// The name, and the advertised host and port.
    pub at: ControllerListener,
    /// The TLS and SASL settings.
    pub security: ListenerSecurity,
    /// The SCRAM users, which must work before any metadata exists.
    pub users: SecurityMetadata,
}

/// The configuration of a controller node.
#[derive(Clone)]
pub struct Settings {
    /// The controller's `node.id`.
    pub node_id: i32,
    /// Whether the process is also a broker, which reports overridden settings itself.
    pub is_broker: bool,
    /// The directory that contains the metadata log.
    pub dir: PathBuf,
    /// The controller's listeners, at least one. The controller connects to other controllers on
    /// their listener with the name of the first.
    pub listeners: Vec<ServedListener>,
    /// The HOST:PORT of each bootstrap server. If no cluster exists yet, these controllers
    /// bootstrap one and must include this node. If the list is empty, this node bootstraps a
    /// cluster alone.
    pub servers: Vec<String>,
    /// Whether the configuration names no other controller.
    pub is_sole: bool,
    /// Finds out whether the configuration file has been given other controllers since the start.
    pub names_others_now: Arc<dyn Fn() -> Pin<Box<dyn Future<Output = bool>>> + Send + Sync>,
    /// The node ids of `servers` in the same order, if they were configured.
    pub ids: Option<Vec<i32>>,
    /// Whether the controller adds itself as a voter when it joins an existing cluster.
    pub auto_join: bool,
    /// The cluster id to use if this node bootstraps a cluster.
    pub new_cluster_id: String,
    /// The id that the cluster must have, if the operator has set one.
    pub required_cluster_id: Option<String>,
    /// The cluster to which the data of this node's broker belongs. The node must not bootstrap a
    /// new cluster, whose empty metadata would make the broker delete that data.
    pub member_of: Option<String>,
    /// Whether a cluster that this node bootstraps starts with the records from
    /// `Handle::set_initial_records`.
    pub has_initial_records: bool,
    /// The Raft election timeout in milliseconds. See `raft::Settings`.
    pub election_timeout_ms: u64,
    /// The Raft fetch timeout in milliseconds, after which a follower that has no response from the
    /// leader starts an election. See `raft::Settings`.
    pub fetch_timeout_ms: u64,
    /// The log size at which a snapshot is created.
    pub snapshot_after_bytes: usize,
    /// The interval at which the files are compared with the log in memory.
    pub scrub_interval: Option<std::time::Duration>,
    /// The maximum number of inbound connections.
    pub connections_max: usize,
    /// The TLS and SASL settings for connections to other controllers.
    pub to_controllers: Arc<Security>,
    /// The authorizer. Without one, every request is allowed.
    pub authorizer: Option<Arc<StandardAuthorizer>>,
    /// The SCRAM users with which a new cluster starts.
    pub initial_users: SecurityMetadata,
    /// Whether the node is unusable in a cluster without SCRAM users. Such a cluster then gets
    /// `initial_users` even if it is not new.
    pub needs_scram_users: bool,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// The node's static configuration without its secrets, for DescribeConfigs.
    pub configured: Vec<wire::messages::DescribeConfigsEntry>,
    /// The defaults that this controller applies while it is active.
    pub defaults: Defaults,
    /// Writes a line to the server log.
    pub log_line: LogLine,
    /// Writes a structured event to the log.
    pub report: fn(Report<'_>),
}

impl Settings {
    /// The id with which `ids` lists the advertised address of this controller.
    #[must_use]
    pub fn listed_id(&self) -> Option<i32> {
        let numeric = |address: &str| address.replace("localhost:", "127.0.0.1:");
        let own = self.listeners.first().map(|own| format!("{}:{}", own.at.host, own.at.port))?;
        let place = self.servers.iter().position(|server| numeric(server) == numeric(&own))?;
        self.ids.as_ref()?.get(place).copied()
    }
}

/// The part of a controller's state that other threads may access.
#[derive(Default)]
pub struct Handle {
    /// Set to make the controller stop.
    pub stop: AtomicBool,
    /// The fatal error that stopped the controller.
    pub failure: OnceLock<String>,
    /// The state of the quorum and the cluster.
    pub status: Status,
    /// The counts of failed authentications and denied requests on the controller listener.
    pub refusals: Arc<Refusals>,
    initial_records: OnceLock<Vec<MetadataRecord>>,
}

impl Handle {
    /// Whether this controller is the active one. A controller that loses its majority resigns.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.status.is_active.load(Ordering::Relaxed) && self.failure.get().is_none()
    }

    /// The ID of the active controller, if this controller is active or follows one.
    #[must_use]
    pub fn leader_id(&self) -> Option<i32> {
        let id = self.status.leader_id.load(Ordering::Relaxed);
        (id >= 0 && self.failure.get().is_none()).then_some(id)
    }

    /// Provides the metadata with which a cluster starts if this node bootstraps it. An existing
    /// cluster does not apply these records.
    pub fn set_initial_records(&self, records: Vec<MetadataRecord>) {
        let _ = self.initial_records.set(records);
    }
}

/// A node that fetches the metadata log, as last observed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaProgress {
    pub(crate) end: i64,
    pub(crate) at_unix_ms: i64,
    /// The time of the last fetch at the leader's log end offset, or -1.
    pub(crate) caught_up_unix_ms: i64,
}

/// A running controller: its Raft state, its log and, while it is active, the controller state
/// machine. The tasks of one thread share it.
pub(crate) struct Node {
    pub(crate) settings: Settings,
    pub(crate) handle: Arc<Handle>,
    pub(crate) log: RefCell<Log>,
    /// The end of the fsynced part of the log. It advances after each write and moves back on
    /// truncation.
    pub(crate) synced: Cell<LogEnd>,
    /// Whether the last fetch left this follower below the leader's high watermark, or the leader
    /// did not know it.
    pub(crate) is_behind: Cell<bool>,
    /// The Raft state machine, or `None` until the node has a cluster.
    pub(crate) voter: RefCell<Option<Voter>>,
    pub(crate) identity: RefCell<NodeIdentity>,
    /// The election state that is durable on disk. It is `None` before the first write and while a
    /// changed voter set waits to be written.
    pub(crate) saved: Cell<Option<ElectionState>>,
    /// The epoch and the controller state machine, while this node is the leader.
    active: RefCell<Option<(i32, Controller)>>,
    /// The progress of each replica that fetched from this leader, by node id and directory id. It
    /// is cleared at each election that this node wins. A broker has a zero directory id, even on a
    /// combined node.
    pub(crate) seen: RefCell<BTreeMap<(i32, DirectoryId), ReplicaProgress>>,
    /// During bootstrap, the ids of all configured controllers once they are discovered.
    pub(crate) initial_voters: RefCell<Vec<i32>>,
    /// The leader's address from the latest Raft message that carried one. It overrides the log,
    /// which may have an old address or none.
    advertised_peer: RefCell<Option<VoterAt>>,
    /// Voters as the log records them, each with the different address at which it was found.
    relocated: RefCell<BTreeMap<VoterAt, VoterAt>>,
    uncommitted: RefCell<Uncommitted>,
    /// The last active controller that was logged, and its epoch.
    logged_leader: Cell<Option<(i32, i32)>>,
    /// When `second_cluster` last called the sender of a request.
    pub(crate) called_back_ms: Cell<Option<u64>>,
    pub(crate) changed: Notify,
    pub(crate) connections: Connections,
}

pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

impl Node {
    pub(crate) fn new(
        settings: Settings,
        handle: Arc<Handle>,
        identity: NodeIdentity,
        log: Log,
    ) -> Self {
        Self {
            connections: Connections::new(settings.connections_max),
            settings,
            handle,
            synced: Cell::new(log.end()),
            log: RefCell::new(log),
            is_behind: Cell::default(),
            voter: RefCell::default(),
            identity: RefCell::new(identity),
            saved: Cell::default(),
            active: RefCell::default(),
            seen: RefCell::default(),
            initial_voters: RefCell::default(),
            advertised_peer: RefCell::default(),
            relocated: RefCell::default(),
            uncommitted: RefCell::default(),
            logged_leader: Cell::default(),
            called_back_ms: Cell::default(),
            changed: Notify::default(),
        }
    }

    pub(crate) fn info(&self, text: &str) {
        (self.settings.log_line)(false, text);
    }

    pub(crate) fn on_connection_closed(&self, peer: Option<SocketAddr>, reason: &str) {
        (self.settings.report)(Report::Closed { peer, reason });
    }

    pub(crate) fn on_login_failed(
        &self,
        (listener, peer): (usize, Option<SocketAddr>),
        attempt: Attempt<'_>,
        reason: &str,
    ) {
        self.handle.refusals.failed_logins[listener].fetch_add(1, Ordering::Relaxed);
        let listener = self.listener_name(listener);
        (self.settings.report)(Report::LoginFailed { listener, peer, attempt, reason });
    }

    /// Logs an operation that the authorizer denied. The request is counted as denied only if
    /// `is_first`, that is, for its first denied operation.
    pub(crate) fn on_denied(
        &self,
        (who, key): (&Identity, ApiKey),
        operation: Operation,
        resource: (Kind, &str),
        is_first: bool,
    ) {
        if is_first {
            self.handle.refusals.denied.count(key);
        }
        (self.settings.report)(Report::Denied { who, key, operation, resource });
    }

    pub(crate) fn warn(&self, text: &str) {
        (self.settings.log_line)(true, text);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.handle.stop.load(Ordering::Relaxed) || self.handle.failure.get().is_some()
    }

    /// Stops the controller with a fatal error.
    pub(crate) fn fail(&self, why: impl Into<String>) {
        let why = why.into();
        self.warn(&format!("The controller is stopping: {why}."));
        let _ = self.handle.failure.set(why);
        self.changed.notify();
    }

    /// This controller's voter entry: its id, directory id and address.
    pub(crate) fn me(&self) -> VoterAt {
        let me = VoterAt::of(self.settings.node_id, self.directory_id(), &self.endpoints());
        me.expect("a controller has a listener")
    }

    /// The advertised addresses of this controller's listeners.
    pub(crate) fn endpoints(&self) -> Vec<ControllerListener> {
        self.settings.listeners.iter().map(|listener| listener.at.clone()).collect()
    }

    /// The name of the listener with this index in the settings.
    pub(crate) fn listener_name(&self, index: usize) -> &str {
        &self.settings.listeners[index].at.name
    }

    /// Selects the address at which this controller connects to a voter.
    pub(crate) fn outbound(&self, voter: VoterAt) -> VoterAt {
        voter.on_listener(self.listener_name(0))
    }

    /// The offset from which the latest voter set applies, and that set, committed or not. Without
    /// a voters record, the set comes from the state file.
    pub(crate) fn voters(&self) -> (i64, Vec<VoterAt>) {
        let log = self.log.borrow();
        let reported = log.voters_at(i64::MAX).map(|(at, voters)| (at, voters.to_vec()));
        let (at, voters) = reported.unwrap_or_else(|| (0, self.identity.borrow().voters.clone()));
        (at, voters.into_iter().map(|voter| self.outbound(voter)).collect())
    }

    /// The other voters, with their current addresses.
    pub(crate) fn peers(&self) -> Vec<VoterAt> {
        let (_, mut voters) = self.voters();
        voters.retain(|voter| voter.id != self.settings.node_id);
        let relocated = self.relocated.borrow();
        voters.into_iter().map(|voter| relocated.get(&voter).cloned().unwrap_or(voter)).collect()
    }

    /// Uses the current address of a voter for as long as the log records its old one.
    pub(crate) fn relocate(&self, current: VoterAt) {
        let is_it = |voter: &VoterAt| voter.key().matches(&current.key());
        let Some(logged) = self.voters().1.into_iter().find(is_it) else { return };
        let current = VoterAt { directory_id: logged.directory_id, ..self.outbound(current) };
        let before = self.relocated.borrow_mut().insert(logged.clone(), current.clone());
        if current != *before.as_ref().unwrap_or(&logged) {
            let (id, from, to) = (current.id, logged.address(), current.address());
            self.info(&format!(
                "A controller changed its address. controller={id} from={from} to={to}"
            ));
            self.changed.notify();
        }
    }

    /// The address of another controller, if known.
    pub(crate) fn peer(&self, id: i32) -> Option<VoterAt> {
        let received = self.advertised_peer.borrow().clone().filter(|received| received.id == id);
        let logged = self.peers().into_iter().find(|peer| peer.id == id);
        match (received, logged) {
            // A Vote response has the address of only one listener.
            (Some(received), Some(logged))
                if received.listeners.is_empty() && received.address() == logged.address() =>
            {
                Some(VoterAt { listeners: logged.listeners, ..received })
            }
            (received, logged) => received.or(logged),
        }
    }

    /// Records a controller's advertised address, which overrides the one in the log.
    pub(crate) fn set_advertised_peer(&self, id: i32, listeners: &[ControllerListener]) {
        let received = VoterAt::of(id, DirectoryId::ZERO, listeners);
        if let Some(received) = received.filter(|_| id != self.settings.node_id) {
            *self.advertised_peer.borrow_mut() = Some(self.outbound(received));
        }
    }

    /// The directory id of the metadata log.
    pub(crate) fn directory_id(&self) -> DirectoryId {
        self.identity.borrow().directory_id
    }

    /// The cluster id, or empty until the node has a cluster.
    pub(crate) fn cluster_id(&self) -> String {
        self.identity.borrow().cluster_id.clone()
    }

    /// The leader's id (-1 if unknown) and the current epoch.
    pub(crate) fn leader(&self) -> (i32, i32) {
        let voter = self.voter.borrow();
        let leader = voter.as_ref().and_then(Voter::leader).map_or(-1, |id| id.0);
        (leader, voter.as_ref().map_or(0, Voter::epoch))
    }

    pub(crate) fn high_watermark(&self) -> i64 {
        self.voter.borrow().as_ref().map_or(-1, Voter::high_watermark)
    }

    /// Runs `act` on the Raft state machine, then applies any role change and wakes waiting tasks.
    /// Returns `None` until the node has a cluster.
    pub(crate) fn with_raft<T>(&self, act: impl FnOnce(&mut Voter, u64) -> T) -> Option<T> {
        let done = act(self.voter.borrow_mut().as_mut()?, now_ms());
        self.apply_role_change();
        self.publish();
        self.changed.notify();
        Some(done)
    }

    /// Updates the controller's status for other threads, and logs the metadata changes that have
    /// been committed since the last call.
    pub(crate) fn publish(&self) {
        let (status, (leader, epoch)) = (&self.handle.status, self.leader());
        let committed = self.uncommitted.borrow_mut().take_committed(self.high_watermark());
        for event in &committed {
            match event.kind {
                EventKind::CleanElection => &status.clean_elections,
                EventKind::UncleanElection => &status.unclean_elections,
                EventKind::Change | EventKind::Failure => continue,
            }
            .fetch_add(1, Ordering::Relaxed);
        }
        (self.settings.report)(Report::Decisions(&committed));
        let active = self.active.borrow();
        if let Some((_, controller)) = &*active {
            let (state, brokers) = (controller.state(), &controller.state().brokers);
            let fenced = brokers.values().filter(|broker| broker.fenced).count();
            status.fenced_brokers.store(fenced as u64, Ordering::Relaxed);
            status.active_brokers.store((brokers.len() - fenced) as u64, Ordering::Relaxed);
            status
                .offline_partitions
                .store(state.offline_partition_count() as u64, Ordering::Relaxed);
        }
        status.is_active.store(active.is_some(), Ordering::Relaxed);
        status.leader_id.store(leader, Ordering::Relaxed);
        status.epoch.store(epoch, Ordering::Relaxed);
        status.high_watermark.store(self.high_watermark(), Ordering::Relaxed);
        status.end_offset.store(self.log.borrow().end().offset, Ordering::Relaxed);
        let is_other = leader >= 0 && leader != self.settings.node_id;
        if is_other && self.logged_leader.replace(Some((leader, epoch))) != Some((leader, epoch)) {
            self.info(&format!("The active controller changed. controller={leader} epoch={epoch}"));
        }
    }

    /// Logs the metadata changes that are still uncommitted when this controller stops being the
    /// active one, marked with `committed=unknown`.
    pub(crate) fn log_decisions_in_doubt(&self) {
        let events = self.uncommitted.borrow_mut().take_in_doubt();
        (self.settings.report)(Report::Decisions(&events));
    }

    /// Activates the controller state machine if this node was elected, and drops it if the node
    /// lost leadership.
    fn apply_role_change(&self) {
        let (leader, epoch) = self.leader();
        let was_active_in = self.active.borrow().as_ref().map(|(epoch, _)| *epoch);
        let leads_in = (leader == self.settings.node_id).then_some(epoch);
        if was_active_in == leads_in {
            return;
        }
        if self.active.take().is_some() {
            self.log_decisions_in_doubt();
            self.info(&format!("This controller is no longer active. epoch={epoch}"));
        }
        if let Some(epoch) = leads_in
            && let Err(why) = self.become_active(epoch)
        {
            self.fail(why);
        }
    }

    fn become_active(&self, epoch: i32) -> Result<(), QuorumError> {
        self.seen.borrow_mut().clear();
        let end = self.log.borrow().end();
        let is_first = end == LogEnd::default();
        if let Some(voter) = &mut *self.voter.borrow_mut() {
            // Records that are not fsynced yet also belong to earlier epochs.
            voter.set_epoch_start_offset(end.offset);
        }
        let state = self.log.borrow().state_at(i64::MAX)?;
        if self.settings.authorizer.is_none() && !state.secured.acls.is_empty() {
            let why = "the cluster has ACLs, and this controller would allow every request; set \
                       authorizer.class.name=StandardAuthorizer";
            return Err(QuorumError::Configuration(why.to_owned()));
        }
        // Test the state instead of `is_first`: a power failure may have kept the first control
        // batch but lost the bootstrap records.
        let begins = state.features.is_empty();
        let mut first = vec![ControlRecord::LeaderChange(self.leader_change())];
        if is_first {
            first.extend([voters::version(), self.voters_record(&self.voters().1)]);
        }
        self.append(&batches::of_control(&first, LogEnd { epoch, offset: end.offset }))?;
        let (defaults, end) = (self.settings.defaults.clone(), self.log.borrow().end().offset);
        let mut controller = Controller::new(state, end, defaults, now_ms(), random::seed());
        if begins && self.settings.has_initial_records {
            // These share one batch with the bootstrap records, so that they commit atomically.
            controller.begin_with(self.handle.initial_records.get().cloned().unwrap_or_default());
        }
        self.create_initial_users(&mut controller, begins);
        if !self.settings.is_broker {
            let in_force = controller.state().set_on(RESOURCE_BROKER, "");
            let overridden = overridden_settings(&self.settings.defaults.on_broker, &in_force);
            overridden.iter().for_each(|line| self.warn(line));
        }
        *self.active.borrow_mut() = Some((epoch, controller));
        self.info(&format!("This controller is active. epoch={epoch}"));
        self.write_decisions()
    }

    /// Creates the initial SCRAM users of a new cluster, or of one that admits no client without
    /// them. In any other cluster, a missing user may have been deleted on purpose.
    fn create_initial_users(&self, controller: &mut Controller, is_new: bool) {
        let known = &controller.state().secured;
        let is_locked = self.settings.needs_scram_users && known.credentials().next().is_none();
        let users = known.missing_users(&self.settings.initial_users);
        match (users.len(), is_new || is_locked) {
            (0, _) => {}
            (count, true) => {
                self.info(&format!("The cluster starts with {count} initial SCRAM credentials."));
                controller.begin_with(users);
            }
            _ => self.warn(
                "An initial SCRAM user does not exist, and this cluster does not create it. Run \
                 `weir user set`. If no administrator can authenticate, first restart the nodes \
                 with their previous listeners.",
            ),
        }
    }

    fn leader_change(&self) -> LeaderChange {
        let voter = |voter: VoterAt| VoterId { voter_id: voter.id, ..VoterId::default() };
        LeaderChange {
            leader_id: self.settings.node_id,
            voters: self.voters().1.into_iter().map(voter).collect(),
            ..LeaderChange::default()
        }
    }

    pub(crate) fn voters_record(&self, voters: &[VoterAt]) -> ControlRecord {
        voters::record(voters, self.listener_name(0))
    }

    /// Appends a voters record, which takes effect immediately, and returns the new log end offset.
    /// Returns `None` if this node is not the leader.
    pub(crate) fn append_voters(&self, voters: &[VoterAt]) -> Result<Option<i64>, QuorumError> {
        {
            let mut active = self.active.borrow_mut();
            let Some((epoch, controller)) = &mut *active else { return Ok(None) };
            let end = LogEnd { epoch: *epoch, offset: self.log.borrow().end().offset };
            let bytes = batches::of_control(&[self.voters_record(voters)], end);
            self.log.borrow_mut().append(&bytes)?;
            controller.skip_to(self.log.borrow().end().offset);
        }
        self.log_changed();
        Ok(Some(self.log.borrow().end().offset))
    }

    /// Passes the log's current voter set to the Raft state machine, and wakes waiting tasks. Call
    /// it after every change to the log.
    pub(crate) fn log_changed(&self) {
        let (at, voters) = self.voters();
        let was_voter = {
            let (log, identity) = (self.log.borrow(), self.identity.borrow());
            let before = log.voters_at(at - 1).map_or(&identity.voters[..], |(_, before)| before);
            let me = voters::key(self.settings.node_id, identity.directory_id);
            before.iter().any(|voter| voter.key().matches(&me))
        };
        if let Some(voter) = &mut *self.voter.borrow_mut() {
            voter.set_voters(voters::keys(&voters), at, was_voter, now_ms());
        }
        self.changed.notify();
    }

    /// Appends batches to the in-memory log. The writer task persists them later.
    pub(crate) fn append(&self, bytes: &[u8]) -> Result<(), QuorumError> {
        self.log.borrow_mut().append(bytes)?;
        self.log_changed();
        Ok(())
    }

    /// Appends the active controller's pending records as one batch.
    fn write_decisions(&self) -> Result<(), QuorumError> {
        let mut active = self.active.borrow_mut();
        let Some((epoch, controller)) = &mut *active else { return Ok(()) };
        let records = controller.take_written();
        if records.is_empty() {
            return Ok(());
        }
        let end = LogEnd { epoch: *epoch, offset: self.log.borrow().end().offset };
        self.append(&batches::of_records(&records, end))?;
        self.uncommitted.borrow_mut().push(controller.end(), controller.take_events());
        assert_eq!(
            controller.end(),
            self.log.borrow().end().offset,
            "the controller and the log have the same end offset"
        );
        Ok(())
    }

    /// Runs an operation on the active controller and appends its records. Returns the result and
    /// the log end offset. The result is valid only once that offset is committed. Returns `None`
    /// if this controller is not active.
    pub(crate) fn decide<T>(&self, decide: impl FnOnce(&mut Controller) -> T) -> Option<(T, i64)> {
        let decided = {
            let mut active = self.active.borrow_mut();
            let (_, controller) = active.as_mut()?;
            controller.on_time(now_ms());
            decide(controller)
        };
        if let Err(why) = self.write_decisions() {
            self.fail(why);
            return None;
        }
        let end = self.log.borrow().end().offset;
        Some((decided, end))
    }

    /// Whether the controller is still waiting for `Handle::set_initial_records`.
    pub(crate) fn awaits_initial_records(&self) -> bool {
        self.settings.has_initial_records
            && self.handle.initial_records.get().is_none()
            && !self.is_stopping()
    }

    /// Checks that this node is the only voter, and that its metadata is empty or already has the
    /// topics of the initial records. Any other metadata would make the broker delete those topics.
    pub(crate) fn check_initial_records(&self) -> Result<(), QuorumError> {
        let Some(brought) = self.handle.initial_records.get() else { return Ok(()) };
        let state = self.log.borrow().state_at(i64::MAX)?;
        let voters = self.voters().1;
        let is_known = |record: &MetadataRecord| match record {
            MetadataRecord::TopicRecord(topic) => state.topics.contains_key(&topic.topic_id),
            _ => true,
        };
        let is_alone = voters.iter().all(|voter| voter.id == self.settings.node_id);
        match is_alone && (state.features.is_empty() || brought.iter().all(is_known)) {
            true => Ok(()),
            false => Err(QuorumError::Configuration(format!(
                "the cluster metadata in {} does not include the topics in log.dirs; use an empty \
                 metadata.log.dir, or an empty directory in log.dirs",
                self.settings.dir.display()
            ))),
        }
    }

    /// Whether this node is a leader whose own removal from the voter set is committed.
    pub(crate) fn is_removed_leader(&self) -> bool {
        let voter = self.voter.borrow();
        voter.as_ref().is_some_and(|voter| !voter.is_voter() && voter.may_change_voters())
    }

    /// The next deadline of the Raft state machine or the active controller.
    pub(crate) fn next_ms(&self) -> u64 {
        let voter = self.voter.borrow().as_ref().map_or(u64::MAX, Voter::next_ms);
        let active = self.active.borrow();
        voter.min(active.as_ref().map_or(u64::MAX, |(_, controller)| controller.next_ms()))
    }

    /// Waits until the current election state is durable. No message that depends on it may be sent
    /// earlier.
    ///
    /// # Errors
    /// The controller is stopping first, so the epoch or vote may not survive a restart.
    pub(crate) async fn until_saved(&self) -> Result<(), ErrorCode> {
        let is_saved = || {
            let kept = self.voter.borrow().as_ref().map(Voter::election_state);
            let is_saved = kept.is_none() || self.saved.get() == kept;
            let never = || self.is_stopping().then_some(Err(ErrorCode::BrokerNotAvailable));
            is_saved.then_some(Ok(())).or_else(never)
        };
        self.changed.until(is_saved).await
    }

    /// Waits until all records below `end` are committed. Returns false if this node loses
    /// leadership or stops, in which case their outcome is unknown.
    pub(crate) async fn until_committed(&self, end: i64) -> bool {
        let epoch = self.leader().1;
        let over = || {
            let (leader, now) = self.leader();
            if leader != self.settings.node_id || now != epoch || self.is_stopping() {
                return Some(false);
            }
            (self.high_watermark() >= end).then_some(true)
        };
        self.changed.until(over).await
    }
}
