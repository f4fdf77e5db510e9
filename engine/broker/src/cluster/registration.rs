//! Broker registration, heartbeats and controlled shutdown (KIP-631).

use crate::cluster::log_reports::LogReports;
use crate::cluster::member::Member;
use crate::cluster::{controllers, directories};
use crate::error::BrokerError;
use crate::shard::shard::Shard;
use client::Connection;
use config::logging::{info, warning};
use metadata::features::FEATURES;
use metadata::image::MetadataImage;
use model::{ErrorCode, TopicId, TopicPartition};
use partition::Durability;
use runtime::clock::{self, Nanos};
use runtime::{random, timer};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::directory::doubts::{self, Doubt};
use storage::directory::notes::{self, MEMBER_OF};
use wire::ApiKey;
use wire::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, RegisteredFeature, RegisteredListener, ReplicaDoubt,
};

/// The intervals at which a failed registration is retried and logged.
const RETRY: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A broker whose ID stays in use for this time, and for three session timeouts, exits as in Kafka.
/// Otherwise it would take over the ID when the other broker restarts.
const DUPLICATE_ID_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a heartbeat, after which the broker finds the active controller again.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// The heartbeat interval while the broker waits to be unfenced or to shut down.
const FAST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum duration of a controlled shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// A controlled shutdown also ends after this time without a heartbeat response. It allows for a
/// controller failover.
const SHUTDOWN_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// A registration lists this number of doubts, and a log directory this number of topics with
/// weakened durability. More count for the whole broker.
const DOUBTS_MAX: usize = 20_000;
const UNSYNCED_TOPICS_MAX: usize = 1000;

/// Registers this incarnation of the broker, and retries after transient errors. Returns whether
/// the broker is unsure of its last writes, and has lost nothing else.
///
/// # Errors
/// The registration is rejected permanently, or the log directories cannot be read or written.
pub(crate) async fn register(shard: &Rc<Shard>) -> Result<bool, BrokerError> {
    let incarnation = incarnation();
    if dirs(shard).is_empty() {
        return Err(BrokerError::Unavailable("all log directories are offline".to_owned()));
    }
    let (previous, doubts) = previous_epoch(shard).await.unwrap_or((-1, Vec::new()));
    let (mut log_at, mut taken_since) = (Nanos(0), None);
    loop {
        match try_to_register(shard, incarnation, (previous, &doubts), &mut taken_since).await {
            Ok(Ok(epoch)) => {
                // The cluster ID is stored before any replica is created, but not before the
                // registration. A standalone broker that converts to a cluster must offer its
                // topics at each start until the cluster has committed them.
                let put = notes::put(&dirs(shard), MEMBER_OF, shard.node.cluster_id()).await;
                put?;
                // The new epoch is stored only now, when the controller has learned of any earlier
                // data loss. It stays valid after a crash, because a replica counts only with its
                // fsynced records; `check_durability` records the exceptions.
                //
                // Without a journal, recovery cannot distinguish corruption from a torn write, so
                // -1 is stored.
                let noted = if shard.node.config.journal_bytes > 0 { epoch } else { -1 };
                note_synced_epoch(shard, noted).await?;
                shard.node.broker_epoch.store(epoch, Ordering::Relaxed);
                info!(
                    "Registered with the controller.",
                    broker = shard.node.id(),
                    broker_epoch = epoch
                );
                return Ok(previous >= 0 && is_unsure(&doubts));
            }
            Ok(Err(why)) => return Err(why),
            Err(why) => {
                if clock::now() >= log_at {
                    log_at = clock::now() + LOG_INTERVAL;
                    warning!("The broker is not registered yet; retrying.", error = why);
                }
                controllers::forget(shard);
                timer::sleep(RETRY).await;
            }
        }
    }
}

fn is_unsure(doubts: &[ReplicaDoubt]) -> bool {
    !doubts.is_empty() && doubts.iter().all(|doubt| !doubt.is_lost)
}

fn incarnation() -> TopicId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    TopicId::from_random(bytes)
}

/// The paths of the online log directories.
pub(crate) fn dirs(shard: &Shard) -> Vec<&Path> {
    let online = shard.node.dirs.iter().filter(|dir| !dir.health.is_offline());
    online.map(|dir| dir.path.as_path()).collect()
}

/// The previous broker epoch to register with (KIP-966), and the replicas that may have lost records
/// since then. Without the same epoch in all online directories, the controller assumes an unclean
/// shutdown, and relies on none of this broker's replicas.
async fn previous_epoch(shard: &Rc<Shard>) -> Option<(i64, Vec<ReplicaDoubt>)> {
    let (mut epoch, mut all, mut unsure_dirs) = (None, Vec::new(), Vec::new());
    for dir in dirs(shard) {
        let (_, listed) =
            doubts::read(dir).await.filter(|it| *epoch.get_or_insert(it.0) == it.0)?;
        unsure_dirs.extend(listed.contains(&Doubt::LastWrites).then(|| dir.to_owned()));
        all.extend(listed);
    }
    for to in 0..shard.mailbox.shards() {
        let unsure_dirs = unsure_dirs.clone();
        all.extend(shard.call(to, async move |shard| doubts_on(&shard, &unsure_dirs)).await);
    }
    if all.len() > DOUBTS_MAX || unsure_dirs.len() == dirs(shard).len() {
        all.retain(|doubt| !matches!(doubt, Doubt::LastWrite(_)));
        all.push(Doubt::LastWrites);
    } else {
        all.retain(|doubt| *doubt != Doubt::LastWrites);
    }
    let of = |id: TopicPartition, is_lost| ReplicaDoubt {
        topic_id: id.topic_id,
        partition_index: id.partition.0,
        is_lost,
    };
    let described = all.iter().map(|doubt| match *doubt {
        Doubt::LastWrites => ReplicaDoubt::default(),
        Doubt::LastWrite(id) => of(id, false),
        Doubt::Partition(id) => of(id, true),
        Doubt::Topic(topic_id) => ReplicaDoubt { topic_id, is_lost: true, ..Default::default() },
    });
    Some((epoch.filter(|_| all.len() <= DOUBTS_MAX)?, described.collect()))
}

/// A shard's replicas in which recovery found missing or corrupt data, and those in `unsure_dirs`.
fn doubts_on(shard: &Shard, unsure_dirs: &[PathBuf]) -> Vec<Doubt> {
    let refused =
        shard.logs.refusals().into_iter().filter_map(|one| match one.error.is_transient() {
            true => (!unsure_dirs.is_empty()).then_some(Doubt::LastWrite(one.id)),
            false => Some(Doubt::Partition(one.id)),
        });
    let hosted =
        shard.all_hosted().into_iter().filter_map(|one| match one.producers.in_doubt.get() {
            true => Some(Doubt::Partition(one.id)),
            false => unsure_dirs
                .iter()
                .any(|dir| dir == one.log.home().path())
                .then_some(Doubt::LastWrite(one.id)),
        });
    refused.chain(hosted).collect()
}

/// Records the topics that can acknowledge `acks=all` before the leader's fsync. From then on, only a
/// clean shutdown proves that their records are on disk. This must run before the image is applied.
///
/// # Errors
/// No directory could record them.
pub(crate) async fn check_durability(
    shard: &Shard,
    member: &Member,
    image: &MetadataImage,
) -> Result<(), BrokerError> {
    let syncs = |level| matches!(level, Durability::Acks | Durability::Disk);
    let (before, known) = (shard.image(), &member.acks_before_fsync);
    let changed = image.changed_topics(&before).into_iter().filter_map(|(_, new)| new);
    let unsynced = changed.filter(|topic| !syncs(topic.flushing.durability)).map(|topic| topic.id);
    let is_full = || known.borrow().len() > UNSYNCED_TOPICS_MAX;
    let new = Vec::from_iter(
        unsynced.filter(|id| !is_full() && known.borrow_mut().insert(*id)).map(Doubt::Topic),
    );
    if new.is_empty() {
        return Ok(());
    }
    // Startup reads every online directory, so one record is enough.
    let mut recorded = Err(BrokerError::Unavailable("all log directories are offline".to_owned()));
    for dir in dirs(shard) {
        let here = if is_full() {
            doubts::forget_epoch(dir).await
        } else {
            doubts::record(dir, &new).await
        };
        recorded = recorded.or(here.map_err(BrokerError::from));
    }
    recorded
}

/// Records a clean shutdown. All logs must be durable before the call.
///
/// # Errors
/// The write fails, so the next start may count as one after an unclean shutdown.
pub(crate) async fn note_clean_stop(shard: &Shard) -> Result<(), BrokerError> {
    let epoch = shard.node.broker_epoch();
    if epoch < 0 {
        // The broker never registered, so the record of the previous run still applies.
        return Ok(());
    }
    note_synced_epoch(shard, epoch).await
}

/// Stores in the log directories the broker epoch that the next start reports to the controller as
/// its previous one (KIP-966). On a full disk it only logs a warning. The older epoch then stays,
/// which the controller takes for an unclean shutdown.
async fn note_synced_epoch(shard: &Shard, epoch: i64) -> Result<(), BrokerError> {
    match doubts::reset(&dirs(shard), epoch).await {
        Err(error) if error.is_full() => {
            warning!("The next start will count as one after an unclean shutdown.", error = error);
            Ok(())
        }
        other => other.map_err(BrokerError::from),
    }
}

/// Adopts the controllers' cluster id, unless the settings or the log directories have another.
fn check_cluster_id(shard: &Shard, cluster_id: &str) -> Result<(), BrokerError> {
    if let Some(wanted) = shard.node.config.cluster_id.as_ref().filter(|id| *id != cluster_id) {
        return Err(BrokerError::Configuration(format!(
            "the controllers belong to cluster {cluster_id}, but weir.cluster.id (CLUSTER_ID) is \
             {wanted}; correct the id or the controller addresses"
        )));
    }
    let own = shard.node.member_of.get_or_init(|| cluster_id.to_owned());
    check_same_cluster(own, cluster_id)
}

/// Checks that the cluster of the log directories is that of the controllers.
pub(crate) fn check_same_cluster(own: &str, cluster_id: &str) -> Result<(), BrokerError> {
    if own != cluster_id {
        return Err(BrokerError::Configuration(format!(
            "log.dirs belongs to cluster {own}, but the controllers belong to cluster \
             {cluster_id}; correct the controller addresses, or give this broker an empty \
             directory"
        )));
    }
    Ok(())
}

/// Makes one registration attempt. The outer error is retriable, and the inner one is fatal.
/// `taken_since` is the start of an unbroken series of DUPLICATE_BROKER_REGISTRATION errors.
async fn try_to_register(
    shard: &Rc<Shard>,
    incarnation_id: TopicId,
    (previous_epoch, doubts): (i64, &[ReplicaDoubt]),
    taken_since: &mut Option<Nanos>,
) -> Result<Result<i64, BrokerError>, BrokerError> {
    let (node, since) = (&shard.node, taken_since.take().unwrap_or_else(clock::now));
    let (_, cluster_id) = controllers::find(shard).await?;
    if let Err(why) = check_cluster_id(shard, &cluster_id) {
        return Ok(Err(why));
    }
    let listener = |served: &crate::shard::node::ServedListener| RegisteredListener {
        name: served.name.clone(),
        host: served.advertised[0].host.clone(),
        port: served.advertised[0].port,
        security_protocol: served.protocol.number(),
    };
    let feature = |(name, min, max): &(&str, i16, i16)| RegisteredFeature {
        name: (*name).to_owned(),
        min_supported_version: *min,
        max_supported_version: *max,
    };
    let online = node.dirs.iter().filter(|dir| !dir.health.is_offline());
    let member = node.config.member.as_ref().expect("only a broker in a cluster registers");
    let request = BrokerRegistrationRequest {
        broker_id: node.id().0,
        cluster_id: cluster_id.clone(),
        incarnation_id,
        listeners: node.listeners.iter().map(listener).collect(),
        features: FEATURES.iter().map(feature).collect(),
        rack: member.rack.clone(),
        is_migrating_zk_broker: false,
        log_dirs: online.map(|dir| dir.id).collect(),
        previous_broker_epoch: if doubts.is_empty() { previous_epoch } else { -1 },
        unsure_broker_epoch: if is_unsure(doubts) { previous_epoch } else { -1 },
        doubts_broker_epoch: if doubts.is_empty() { -1 } else { previous_epoch },
        doubts: doubts.to_vec(),
    };
    let (mut connection, id) = (controllers::open(shard).await?, node.id());
    let response: BrokerRegistrationResponse = connection.request(&request).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(Ok(response.broker_epoch)),
        ErrorCode::DuplicateBrokerRegistration => {
            let why = format!(
                "broker {id} already has an active session (DUPLICATE_BROKER_REGISTRATION); if \
                 another broker uses node.id={id}, choose another ID, and an empty directory if \
                 this one is a clone; after a restart, wait for broker.session.timeout.ms"
            );
            *taken_since = Some(since);
            let has_waited = clock::now() >= since + DUPLICATE_ID_TIMEOUT.max(3 * member.session);
            match has_waited {
                true => Ok(Err(BrokerError::Configuration(why))),
                false => Err(BrokerError::Unavailable(why)),
            }
        }
        ErrorCode::UnsupportedVersion => Ok(Err(BrokerError::Configuration(format!(
            "the controller rejected broker {id}, because the cluster uses a feature level that \
             this version does not support; it supports {}",
            supported_features()
        )))),
        error @ (ErrorCode::InvalidRegistration | ErrorCode::InconsistentClusterId) => {
            Ok(Err(BrokerError::Configuration(format!(
                "the controller rejected broker {id}: {}: {}",
                error.name(),
                error.meaning()
            ))))
        }
        error => Err((error, format!("{}: {}", error.name(), error.meaning())).into()),
    }
}

/// Sends heartbeats and applies their responses, until a fatal error.
pub(crate) async fn send_heartbeats(shard: Rc<Shard>, member: Rc<Member>) {
    let every = shard
        .node
        .config
        .member
        .as_ref()
        .map_or(FAST_HEARTBEAT_INTERVAL, |member| member.heartbeat_every);
    let (mut connection, mut waits) = (None, FAST_HEARTBEAT_INTERVAL);
    let mut reports = LogReports::new(shard.log_dirs().iter().any(|home| home.was_unclean()));
    loop {
        let offline = shard.node.dirs.iter().find(|dir| dir.health.is_offline());
        if let Some(dir) = offline.filter(|_| !directories::are_supported(&shard.image())) {
            // Without directory assignments, the controller cannot move only the affected
            // leaderships. The whole broker must stop.
            let path = dir.path.display();
            return member.fail(format!(
                "the log directory {path} is offline, so this broker stops and leaves its \
                     partitions to the other brokers"
            ));
        }
        match heartbeat(&shard, &member, &mut reports, &mut connection).await {
            Ok(Ok(())) => waits = FAST_HEARTBEAT_INTERVAL,
            Ok(Err(why)) => return member.fail(why),
            Err(why) => {
                warning!(
                    "A heartbeat to the controller failed; the broker will be fenced if this \
                     continues.",
                    error = why
                );
                connection = None;
                member.heartbeat_failed_at.set(clock::now());
                controllers::forget(&shard);
                waits = (waits * 2).min(every);
                timer::sleep(waits).await;
                continue;
            }
        }
        let has_its_place = member.is_unfenced.get() || shard.node.stays_fenced();
        let is_settled = has_its_place && !member.wants_shutdown.get();
        // A new controller gets a heartbeat at once, because it detects a process exit by the close
        // of this connection.
        let now = || {
            (member.is_caught_up.get(), member.wants_shutdown.get(), member.controller_epoch.get())
        };
        let (seen, next) =
            (now(), if is_settled { every } else { FAST_HEARTBEAT_INTERVAL.min(every) });
        let moved = || (now() != seen).then_some(());
        // An election may be waiting for the log of a partition that has lost its leader.
        let has_news = || (member.is_caught_up.get() && reports.advance(&shard)).then_some(());
        let due =
            runtime::race(member.changed.until(moved), shard.membership.changed.until(has_news));
        timer::before(Some(clock::now() + next), due).await;
    }
}

/// Sends one heartbeat. The outer error is retriable, and the inner one is fatal.
async fn heartbeat(
    shard: &Rc<Shard>,
    member: &Member,
    reports: &mut LogReports,
    connection: &mut Option<Connection>,
) -> Result<Result<(), BrokerError>, BrokerError> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(controllers::open(shard).await?),
    };
    if member.is_caught_up.get() {
        reports.advance(shard);
    }
    // A stalled shard must not stop the heartbeats.
    let logs = client::within(FAST_HEARTBEAT_INTERVAL * 4, reports.collect(shard)).await;
    let offline = shard.node.dirs.iter().filter(|dir| dir.health.is_offline());
    let cordoned = shard.node.dirs.iter().filter(|dir| dir.health.is_cordoned());
    let request = BrokerHeartbeatRequest {
        broker_id: shard.node.id().0,
        broker_epoch: shard.node.broker_epoch(),
        current_metadata_offset: member.applied.get() - 1,
        want_fence: !member.is_caught_up.get() || shard.node.stays_fenced(),
        want_shut_down: member.wants_shutdown.get(),
        // The controller moves the leaderships out of these directories.
        offline_log_dirs: offline.map(|dir| dir.id).collect(),
        cordoned_log_dirs: member.is_caught_up.get().then(|| cordoned.map(|dir| dir.id).collect()),
        is_full: shard.node.dirs.iter().all(|dir| {
            dir.health.is_offline() || dir.health.is_cordoned() || dir.reserve.is_full_now()
        }),
        reports_logs: true,
        has_crashed: reports.has_crashed,
        is_unsure: member.is_unsure.get(),
        logs: logs.unwrap_or_default(),
    };
    let version = connection.version(ApiKey::BrokerHeartbeat, 2)?;
    let sent_at = clock::now();
    let response: BrokerHeartbeatResponse =
        connection.request_in_version(&request, version, HEARTBEAT_TIMEOUT).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {
            let of = shard
                .node
                .config
                .member
                .as_ref()
                .expect("only a broker in a cluster sends heartbeats");
            if member.on_heartbeat(clock::now(), of.session) {
                shard.node.session_renewed_at_ns.store(sent_at.0, Ordering::Relaxed);
            }
            shard.node.cluster.is_unfenced.store(!response.is_fenced, Ordering::Relaxed);
            let was_unfenced = member.is_unfenced.replace(!response.is_fenced);
            if was_unfenced && response.is_fenced && !member.wants_shutdown.get() {
                warning!("The controller fenced this broker because its session timed out.");
            }
            member.may_shut_down.set(response.should_shut_down);
            member.changed.notify();
            Ok(Ok(()))
        }
        ErrorCode::StaleBrokerEpoch => Ok(Err(BrokerError::Configuration(format!(
            "the registration of broker {} is no longer valid: another process registered with \
             this node.id, or the broker was unregistered",
            shard.node.id()
        )))),
        error => Err((error, format!("{}: {}", error.name(), error.meaning())).into()),
    }
}

/// Requests a controlled shutdown, and waits until the controller has moved this broker's
/// leaderships, or until a timeout.
pub(crate) async fn controlled_shutdown(member: &Member) {
    member.wants_shutdown.set(true);
    member.changed.notify();
    let over = || (member.may_shut_down.get() || member.failure.borrow().is_some()).then_some(());
    let began = clock::now();
    loop {
        let heard_at = member.heartbeat_ok_at.get().max(began);
        let until = (heard_at + SHUTDOWN_HEARTBEAT_TIMEOUT).min(began + SHUTDOWN_TIMEOUT);
        if timer::before(Some(until), member.changed.until(over)).await.is_some() {
            return;
        }
        let has_timed_out = member.heartbeat_ok_at.get().max(began) == heard_at;
        if has_timed_out || clock::now() >= began + SHUTDOWN_TIMEOUT {
            warning!("The controller did not confirm the controlled shutdown; stopping anyway.");
            return;
        }
    }
}

fn supported_features() -> String {
    FEATURES
        .iter()
        .map(|(name, min, max)| format!("{name} {min} to {max}"))
        .collect::<Vec<_>>()
        .join(", ")
}
