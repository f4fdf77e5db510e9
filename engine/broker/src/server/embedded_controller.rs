//! Runs the controller on a dedicated thread, so that metadata and client traffic never block each
//! other.

use crate::metadata::broker_settings;
use crate::observe::audit::{self, CONTROLLER as COMPONENT};
use crate::server::binding::BoundController;
use crate::server::host_limits::CONTROLLER_THREAD;
use crate::server::startup_checks::Owner;
use config::logging::{Level, event, limited, line};
use config::{Config, ControllerConfig, Sources};
use metadata::security::SecurityMetadata;
use quorum::{Handle, Report, ServedListener, Settings};
use runtime::threads::{RunningThread, Threads};
use runtime::{random, timer};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use transport::listener_security::ListenerSecurity;

/// The interval at which the controller is checked for a failure.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The handle with which the server observes and stops the controller thread.
pub(crate) struct EmbeddedController {
    handle: Arc<Handle>,
    thread: RunningThread,
}

pub(super) fn settings(
    config: &Config,
    here: &ControllerConfig,
    listeners: Vec<ServedListener>,
    new_cluster_id: String,
    owner: &Owner,
) -> Settings {
    Settings {
        node_id: config.node_id.0,
        is_broker: config.member.is_some(),
        dir: here.dir.clone(),
        listeners,
        // Existing topics must never join a cluster that does not know them.
        servers: if owner.brings { Vec::new() } else { here.servers.clone() },
        is_sole: here.is_sole,
        names_others_now: {
            let file = config.file.clone();
            Arc::new(move || Box::pin(names_several_controllers(file.clone())))
        },
        ids: here.ids.clone(),
        auto_join: here.auto_joins,
        new_cluster_id,
        required_cluster_id: config.cluster_id.clone(),
        member_of: owner.member_of.clone(),
        has_initial_records: owner.brings,
        election_timeout_ms: here.election_timeout_ms,
        fetch_timeout_ms: here.fetch_timeout_ms,
        snapshot_after_bytes: here.snapshot_after_bytes,
        scrub_interval: config.scrub_interval,
        connections_max: here.connections_max,
        to_controllers: Arc::clone(&here.to_controllers),
        authorizer: config.authorizer.clone(),
        initial_users: match owner.has_initial_users {
            true => SecurityMetadata::default(),
            false => config.initial_users.clone(),
        },
        needs_scram_users: needs_scram_users(config, here),
        deletes_topics: config.deletes_topics,
        configured: broker_settings::configured(config, |_, value, _| value, true, true),
        defaults: quorum::Defaults {
            partitions: config.num_partitions,
            replication_factor: here.replication_factor,
            on_broker: config.set.clone(),
            session_ms: here.session_ms,
            balance_every_ms: here.balance_every_ms,
            mutation_burst_s: config.mutation_burst_s,
        },
        log_line: Arc::new(|is_warning, text| {
            line(if is_warning { Level::Warn } else { Level::Info }, COMPONENT, text)
        }),
        report: log,
    }
}

/// Whether the configuration file, as the next start would read it, lists several controllers.
async fn names_several_controllers(file: Option<String>) -> bool {
    let (Some(path), mut sources) = (file, Sources::default()) else { return false };
    let read = runtime::fs::read(std::path::Path::new(&path)).await;
    let names = ["controller.quorum.bootstrap.servers", "controller.quorum.voters"];
    let count = |list: &str| list.split(',').filter(|entry| !entry.trim().is_empty()).count();
    read.is_ok_and(|bytes| sources.add_file(&path, &bytes).is_ok())
        && names.iter().filter_map(|name| sources.get(name)).any(|list| count(list) > 1)
}

/// Whether brokers could not replicate, or no client could authenticate, without SCRAM users. A node
/// that is only a controller assumes that the brokers use its own mechanism.
fn needs_scram_users(config: &Config, here: &ControllerConfig) -> bool {
    let Some(member) = &config.member else { return here.to_controllers.scram_user().is_some() };
    (!here.is_sole && member.to_brokers.scram_user().is_some())
        || config.listener_security.iter().all(ListenerSecurity::enables_only_scram)
}

fn log(report: Report<'_>) {
    match report {
        Report::Decisions(events) => audit::decisions(events),
        Report::Closed { peer, reason } => limited(Level::Warn, COMPONENT, COMPONENT, peer, || {
            let address = audit::address_of(peer);
            event!("The controller closed a connection.", address = address, reason = reason)
        }),
        Report::LoginFailed { listener, peer, attempt, reason } => {
            audit::login_failed(listener, peer, attempt, reason);
        }
        Report::Authenticated { listener, who, mechanism } => {
            audit::authenticated(listener, who, mechanism);
        }
        Report::AdminRequest { who, key, client_id } => audit::admin_request(who, key, client_id),
        Report::Revoked { who, peer } => audit::certificate_revoked(who, peer),
        Report::Allowed { who, key, operation, resource } => {
            audit::access(who, key, operation, resource);
        }
        Report::Denied { who, key, operation, resource } => {
            audit::authorization(false, who, key, operation, resource);
        }
    }
}

impl EmbeddedController {
    /// Starts the controller thread.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn start(
        config: &Config,
        bound: Vec<BoundController>,
        new_cluster_id: String,
        owner: &Owner,
        threads: &mut Threads,
    ) -> Result<Self, String> {
        let here = config.controller.as_ref().expect("the node has the controller role");
        let (sockets, listeners) = bound.into_iter().unzip();
        let settings = settings(config, here, listeners, new_cluster_id, owner);
        let handle = Arc::new(Handle::default());
        let its = Arc::clone(&handle);
        let run = move || quorum::run(settings, sockets, its);
        let thread = threads.start(CONTROLLER_THREAD, run);
        let thread = thread.map_err(|error| error.to_string())?;
        Ok(Self { handle, thread })
    }

    pub(crate) fn handle(&self) -> Arc<Handle> {
        Arc::clone(&self.handle)
    }

    /// Asks the controller to hand over its leadership and stop, and waits for its thread.
    pub(crate) async fn stop(self) {
        self.handle.stop.store(true, Ordering::Relaxed);
        self.thread.join().await;
        line(Level::Info, COMPONENT, "The controller has stopped.");
    }
}

/// Waits until the controller fails, and returns the reason.
pub(crate) async fn until_failed(handle: &Handle) -> String {
    loop {
        if let Some(why) = handle.failure.get() {
            return format!("the controller failed: {why}");
        }
        timer::sleep(POLL_INTERVAL).await;
    }
}

/// Generates a random cluster ID.
pub(crate) fn fresh_cluster_id() -> String {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    model::TopicId::from_random(bytes).to_string()
}
