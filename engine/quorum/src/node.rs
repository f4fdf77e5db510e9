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
use model::{ErrorCode, TopicId};
use raft::{ElectionState, LogEnd, Voter};
use runtime::clock;
use runtime::notify::Notify;
use runtime::random;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use transport::authenticator::Attempt;
use transport::listener_security::ListenerSecurity;
use wire::ApiKey;
use wire::control_records::{ControlRecord, LeaderChange, VoterId};
use wire::metadata_records::MetadataRecord;

/// The logging callback. Its arguments are whether the line is a warning, and the text.
pub type Tell = Arc<dyn Fn(bool, &str) + Send + Sync>;

/// The configuration of a controller node.
#[derive(Clone)]
pub struct Settings {
    /// Its `node.id`.
    pub node_id: i32,
    /// Whether the process is also a broker, which reports overridden settings itself.
    pub is_broker: bool,
    /// Where its log is.
    pub dir: PathBuf,
    /// The name of the listener for controllers.
    pub listener: String,
    /// Where others reach it.
    pub host: String,
    /// Its port there.
    pub port: u16,
    /// HOST:PORT of controllers by whom it finds its cluster. If there is none yet, they begin it, and this one is among them;
    /// empty: it begins one alone.
    pub servers: Vec<String>,
    /// Their ids, if they were given: in the order of `servers`.
    pub ids: Option<Vec<i32>>,
    /// Whether it is to vote in a cluster that was there before it.
    pub joins: bool,
    /// The id of a cluster that begins with this node.
    pub new_cluster_id: String,
    /// The id that the cluster must have, if the operator has set one.
    pub required_cluster_id: Option<String>,
    /// The cluster whose records a broker beside it has. No other one may begin with this node: that would know none of
    /// them, and have them removed.
    pub member_of: Option<String>,
    /// Whether a cluster that begins with this node has something from its first record on, which `Handle::bring` tells.
    pub brings: bool,
    /// See `raft::Settings`.
    pub election_timeout_ms: u64,
    /// The same.
    pub fetch_timeout_ms: u64,
    /// A log that has grown by so much gets a snapshot.
    pub snapshot_after_bytes: usize,
    /// The interval at which the files are compared with the log in memory.
    pub scrub_interval: Option<std::time::Duration>,
    /// Connections that it has at most.
    pub connections_max: usize,
    /// How its listener lets others in.
    pub listener_security: ListenerSecurity,
    /// How it is let in at other controllers.
    pub to_controllers: Arc<Security>,
    /// Whose rights are looked at; none: everybody may do everything.
    pub guard: Option<Arc<StandardAuthorizer>>,
    /// The SCRAM users with which a new cluster starts.
    pub initial_users: SecurityMetadata,
    /// The SCRAM users of the controller listener, which must work before any metadata exists.
    pub listener_users: SecurityMetadata,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// For the one that is active.
    pub defaults: Defaults,
    /// Writes to the log.
    pub tell: Tell,
    /// Writes a structured event to the log.
    pub report: fn(Report<'_>),
}

/// The part of a controller's state that other threads may access.
#[derive(Default)]
pub struct Handle {
    /// It is to stop.
    pub stop: AtomicBool,
    /// Why it cannot go on.
    pub failure: OnceLock<String>,
    /// The state of the quorum and the cluster.
    pub status: Status,
    /// The refusals of the controller listener.
    pub refusals: Arc<Refusals>,
    brought: OnceLock<Vec<MetadataRecord>>,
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

    /// Tells what a cluster has that begins with this node. Others do not count it.
    pub fn bring(&self, records: Vec<MetadataRecord>) {
        let _ = self.brought.set(records);
    }
}

/// A node that fetches the metadata log, as last observed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    pub(crate) end: i64,
    pub(crate) at_unix_ms: i64,
    /// When it had all that there was.
    pub(crate) whole_unix_ms: i64,
}

/// A running controller: its Raft state, its log and, while it is active, the controller state
/// machine. The tasks of one thread share it.
pub(crate) struct Node {
    pub(crate) settings: Settings,
    pub(crate) handle: Arc<Handle>,
    pub(crate) log: RefCell<Log>,
    /// So much of it is on the disk.
    pub(crate) synced: Cell<LogEnd>,
    /// More may be committed than the leader has sent so far.
    pub(crate) is_behind: Cell<bool>,
    /// `None` until the quorum is formed.
    pub(crate) voter: RefCell<Option<Voter>>,
    pub(crate) identity: RefCell<NodeIdentity>,
    /// What the disk has of the voter's promises.
    pub(crate) saved: Cell<Option<ElectionState>>,
    /// While this node leads: in which epoch, and what it decides by.
    active: RefCell<Option<(i32, Controller)>>,
    /// Whoever has fetched from this leader. Brokers have no directory here, also if they are one node with a controller.
    pub(crate) seen: RefCell<BTreeMap<(i32, TopicId), Seen>>,
    /// Before there is a cluster: the ids of all that the settings name, once they are found.
    pub(crate) founders: RefCell<Vec<i32>>,
    /// A controller that has said itself where it is: the log may say something else, or nothing.
    heard_at: RefCell<Option<VoterAt>>,
    /// Voters as the log records them, each with the different address at which it was found.
    relocated: RefCell<BTreeMap<VoterAt, VoterAt>>,
    uncommitted: RefCell<Uncommitted>,
    /// The last active controller that was logged, and its epoch.
    logged_leader: Cell<Option<(i32, i32)>>,
    pub(crate) changed: Notify,
    pub(crate) visitors: Connections,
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
            visitors: Connections::new(settings.connections_max),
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
            founders: RefCell::default(),
            heard_at: RefCell::default(),
            relocated: RefCell::default(),
            uncommitted: RefCell::default(),
            logged_leader: Cell::default(),
            changed: Notify::default(),
        }
    }

    pub(crate) fn info(&self, text: &str) {
        (self.settings.tell)(false, text);
    }

    pub(crate) fn on_connection_closed(&self, peer: Option<SocketAddr>, reason: &str) {
        (self.settings.report)(Report::Closed { peer, reason });
    }

    pub(crate) fn on_login_failed(
        &self,
        peer: Option<SocketAddr>,
        attempt: Attempt<'_>,
        reason: &str,
    ) {
        self.handle.refusals.failed_logins.fetch_add(1, Ordering::Relaxed);
        let listener = &self.settings.listener;
        (self.settings.report)(Report::LoginFailed { listener, peer, attempt, reason });
    }

    /// Logs a denied operation, and counts its request unless that has an earlier denial.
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
        (self.settings.tell)(true, text);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.handle.stop.load(Ordering::Relaxed) || self.handle.failure.get().is_some()
    }

    /// It cannot go on.
    pub(crate) fn fail(&self, why: impl Into<String>) {
        let why = why.into();
        self.warn(&format!("The controller is stopping: {why}."));
        let _ = self.handle.failure.set(why);
        self.changed.notify();
    }

    /// This controller as it would be a voter.
    pub(crate) fn me(&self) -> VoterAt {
        VoterAt {
            id: self.settings.node_id,
            directory_id: self.directory_id(),
            host: self.settings.host.clone(),
            port: self.settings.port,
        }
    }

    /// Who votes, by the last that is known; and since which offset.
    pub(crate) fn voters(&self) -> (i64, Vec<VoterAt>) {
        let log = self.log.borrow();
        let said = log.voters_at(i64::MAX).map(|(at, voters)| (at, voters.to_vec()));
        said.unwrap_or_else(|| (0, self.identity.borrow().voters.clone()))
    }

    /// The other voters.
    pub(crate) fn peers(&self) -> Vec<VoterAt> {
        let (_, mut voters) = self.voters();
        voters.retain(|voter| voter.id != self.settings.node_id);
        let relocated = self.relocated.borrow();
        voters.into_iter().map(|voter| relocated.get(&voter).cloned().unwrap_or(voter)).collect()
    }

    /// Uses the current address of a voter for as long as the log records its old one.
    pub(crate) fn relocate(&self, current: VoterAt) {
        let is_it = |voter: &VoterAt| voter.key().is(&current.key());
        let Some(logged) = self.voters().1.into_iter().find(is_it) else { return };
        let current = VoterAt { directory_id: logged.directory_id, ..current };
        let before = self.relocated.borrow_mut().insert(logged.clone(), current.clone());
        if current != *before.as_ref().unwrap_or(&logged) {
            let (id, from, to) = (current.id, logged.address(), current.address());
            self.info(&format!(
                "A controller changed its address. controller={id} from={from} to={to}"
            ));
            self.changed.notify();
        }
    }

    /// Where a controller is, if that is known.
    pub(crate) fn peer(&self, id: i32) -> Option<VoterAt> {
        let heard = self.heard_at.borrow().clone().filter(|heard| heard.id == id);
        heard.or_else(|| self.peers().into_iter().find(|peer| peer.id == id))
    }

    /// Another controller is there, whatever the log says.
    pub(crate) fn hear_at(&self, id: i32, host: String, port: u16) {
        let heard = VoterAt { id, directory_id: TopicId::ZERO, host, port };
        if id != self.settings.node_id {
            *self.heard_at.borrow_mut() = Some(heard);
        }
    }

    /// The id of the directory that its log is in.
    pub(crate) fn directory_id(&self) -> TopicId {
        self.identity.borrow().directory_id
    }

    /// The id of the cluster; empty: it is not formed.
    pub(crate) fn cluster_id(&self) -> String {
        self.identity.borrow().cluster_id.clone()
    }

    /// Who leads, and since which epoch.
    pub(crate) fn leader(&self) -> (i32, i32) {
        let voter = self.voter.borrow();
        let leader = voter.as_ref().and_then(Voter::leader).map_or(-1, |id| id.0);
        (leader, voter.as_ref().map_or(0, Voter::epoch))
    }

    pub(crate) fn high_watermark(&self) -> i64 {
        self.voter.borrow().as_ref().map_or(-1, Voter::high_watermark)
    }

    /// Has the voter do something, and does what follows from it. `None` before the quorum is formed.
    pub(crate) fn vote<T>(&self, act: impl FnOnce(&mut Voter, u64) -> T) -> Option<T> {
        let done = act(self.voter.borrow_mut().as_mut()?, now_ms());
        self.follow_role();
        self.publish();
        self.changed.notify();
        Some(done)
    }

    /// Updates the status for other threads, and logs the decisions that are committed now.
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

    /// Logs the decisions whose fate this controller will not learn as the active one.
    pub(crate) fn log_decisions_in_doubt(&self) {
        let events = self.uncommitted.borrow_mut().take_in_doubt();
        (self.settings.report)(Report::Decisions(&events));
    }

    /// Becomes active if this node was elected, and stops being it if it leads no more.
    fn follow_role(&self) {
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
            // Also what is not on the disk yet is of another epoch.
            voter.lead_from(end.offset);
        }
        let state = self.log.borrow().state_at(i64::MAX)?;
        if self.settings.guard.is_none() && !state.secured.acls.is_empty() {
            let why = "the cluster has ACLs, and this controller would allow every request; set \
                       authorizer.class.name=StandardAuthorizer";
            return Err(QuorumError::Configuration(why.to_owned()));
        }
        // A power cut may have left the batch before it, and not the one that says what the cluster has.
        let begins = state.features.is_empty();
        let mut first = vec![ControlRecord::LeaderChange(self.leader_change())];
        if is_first {
            first.extend([voters::version(), self.voters_record(&self.voters().1)]);
        }
        self.append(&batches::of_control(&first, LogEnd { epoch, offset: end.offset }))?;
        let (defaults, end) = (self.settings.defaults.clone(), self.log.borrow().end().offset);
        let mut controller = Controller::new(state, end, defaults, now_ms(), random::seed());
        if begins && self.settings.brings {
            // In one batch with what every cluster begins with: all of it, or nothing.
            controller.begin_with(self.handle.brought.get().cloned().unwrap_or_default());
        }
        let users = controller.state().secured.missing_users(&self.settings.initial_users);
        match (users.len(), begins) {
            (0, _) => {}
            (count, true) => {
                self.info(&format!("The cluster starts with {count} initial SCRAM credentials."));
                controller.begin_with(users);
            }
            _ => self.warn(
                "An initial SCRAM user does not exist. Only a new cluster creates these users; \
                 run `weir user set`.",
            ),
        }
        if !self.settings.is_broker {
            let in_force = controller.state().set_on(RESOURCE_BROKER, "");
            let overridden = overridden_settings(&self.settings.defaults.on_broker, &in_force);
            overridden.iter().for_each(|line| self.warn(line));
        }
        *self.active.borrow_mut() = Some((epoch, controller));
        self.info(&format!("This controller is active. epoch={epoch}"));
        self.write_decisions()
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
        voters::record(voters, &self.settings.listener)
    }

    /// Has the log say that others vote from now on; returns the offset behind that. `None`: this node does not lead.
    pub(crate) fn say_voters(&self, voters: &[VoterAt]) -> Result<Option<i64>, QuorumError> {
        {
            let mut active = self.active.borrow_mut();
            let Some((epoch, controller)) = &mut *active else { return Ok(None) };
            let end = LogEnd { epoch: *epoch, offset: self.log.borrow().end().offset };
            let bytes = batches::of_control(&[self.voters_record(voters)], end);
            self.log.borrow_mut().append(&bytes)?;
            controller.pass(self.log.borrow().end().offset);
        }
        self.log_changed();
        Ok(Some(self.log.borrow().end().offset))
    }

    /// Who votes may have changed with the log.
    pub(crate) fn log_changed(&self) {
        let (at, voters) = self.voters();
        let has_voted = {
            let (log, identity) = (self.log.borrow(), self.identity.borrow());
            let before = log.voters_at(at - 1).map_or(&identity.voters[..], |(_, before)| before);
            let me = voters::key(self.settings.node_id, identity.directory_id);
            before.iter().any(|voter| voter.key().is(&me))
        };
        if let Some(voter) = &mut *self.voter.borrow_mut() {
            voter.set_voters(voters::keys(&voters), at, has_voted, now_ms());
        }
        self.changed.notify();
    }

    /// Puts batches at the log's end. The disk follows.
    pub(crate) fn append(&self, bytes: &[u8]) -> Result<(), QuorumError> {
        self.log.borrow_mut().append(bytes)?;
        self.log_changed();
        Ok(())
    }

    /// Writes what the active controller has decided.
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
            "each decision has its offset"
        );
        Ok(())
    }

    /// Has the active controller decide something; the answer counts once all before the offset beside it is committed.
    /// `None`: another one is active, or none.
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

    /// Whether it has yet to hear what the cluster has that begins with it.
    pub(crate) fn waits_for_brought(&self) -> bool {
        self.settings.brings && self.handle.brought.get().is_none() && !self.is_stopping()
    }

    /// Whether the cluster has what is brought, or begins with it. Of any other one the broker would hear that its topics
    /// are gone, and remove them.
    pub(crate) fn check_brought(&self) -> Result<(), QuorumError> {
        let Some(brought) = self.handle.brought.get() else { return Ok(()) };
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

    /// Whether it leads, has no vote any more, and all is committed that had to be.
    pub(crate) fn leads_for_others(&self) -> bool {
        let voter = self.voter.borrow();
        voter.as_ref().is_some_and(|voter| !voter.is_voter() && voter.may_change_voters())
    }

    /// When something is due next, of the voter or of the active controller.
    pub(crate) fn next_ms(&self) -> u64 {
        let voter = self.voter.borrow().as_ref().map_or(u64::MAX, Voter::next_ms);
        let active = self.active.borrow();
        voter.min(active.as_ref().map_or(u64::MAX, |(_, controller)| controller.next_ms()))
    }

    /// Waits until the disk has what the voter has promised so far: only then may others hear of it.
    ///
    /// # Errors
    /// This controller ends before that, and its next start will not know of the promise.
    pub(crate) async fn until_saved(&self) -> Result<(), ErrorCode> {
        let is_saved = || {
            let kept = self.voter.borrow().as_ref().map(Voter::kept);
            let is_saved = kept.is_none() || self.saved.get() == kept;
            let never = || self.is_stopping().then_some(Err(ErrorCode::BrokerNotAvailable));
            is_saved.then_some(Ok(())).or_else(never)
        };
        self.changed.until(is_saved).await
    }

    /// Waits until all before an offset is committed; false: this node leads no more, and it may never be.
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
