//! Being known to the controllers: registration, heartbeats, and leaving in order (KIP-631).

use crate::cluster::member::Member;
use crate::cluster::{controllers, directories};
use crate::error::BrokerError;
use crate::shard::shard::Shard;
use client::Connection;
use config::logging::{info, warning};
use metadata::features::FEATURES;
use metadata::image::MetadataImage;
use model::{ErrorCode, TopicId};
use partition::Durability;
use runtime::clock::{self, Nanos};
use runtime::{random, timer};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::directory::notes::{self, MEMBER_OF, STOPPED_IN_EPOCH};
use wire::ApiKey;
use wire::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, RegisteredFeature, RegisteredListener,
};

/// A registration that the controllers do not take yet is tried again so often, and told so often.
const RETRY: Duration = Duration::from_millis(500);
const TELL_EVERY: Duration = Duration::from_secs(10);
/// Who finds its id taken for so long gives up, as Apache Kafka's brokers do: else it would take the id at the other's next start.
const TAKEN_FOR: Duration = Duration::from_secs(60);
/// A controller that has not answered a heartbeat by then is asked no more.
const HEARTBEAT_WITHIN: Duration = Duration::from_secs(3);
/// While something is to change soon, heartbeats come so often.
const SOON: Duration = Duration::from_millis(50);
/// Who asks to be let go stops after so long in any case.
const LEAVES_WITHIN: Duration = Duration::from_secs(30);
/// Or after so long without a word from a controller: the next one needs a while to take over.
const HEARS_WITHIN: Duration = Duration::from_secs(10);

/// Registers this start of the broker.
///
/// # Errors
/// The controllers refuse it for good.
pub(crate) async fn register(shard: &Rc<Shard>) -> Result<(), BrokerError> {
    let incarnation = incarnation();
    let previous_epoch = previous_epoch(shard).await?;
    let (mut told_at, mut taken_since) = (Nanos(0), None);
    loop {
        match try_to_register(shard, incarnation, previous_epoch, &mut taken_since).await {
            Ok(Ok(epoch)) => {
                // Before anything comes into the directories, and no sooner: a node that brings its topics into a cluster
                // brings them again at each start until that has committed them.
                let put = notes::put(&dirs(shard), MEMBER_OF, shard.node.cluster_id()).await;
                put?;
                // Only now: the controllers have heard of what was lost before. It holds after a crash, too, for a replica
                // counts with what it has synced; `see_durability` takes it back.
                // Without a journal a start cannot tell rot from an end that was torn.
                let noted = if shard.node.config.journal_bytes > 0 { epoch } else { -1 };
                note_synced_epoch(shard, noted).await?;
                shard.node.broker_epoch.store(epoch, Ordering::Relaxed);
                info!(
                    "Registered with the controller.",
                    broker = shard.node.id(),
                    broker_epoch = epoch
                );
                return Ok(());
            }
            Ok(Err(why)) => return Err(why),
            Err(why) => {
                if clock::now() >= told_at {
                    told_at = clock::now() + TELL_EVERY;
                    warning!("The broker is not registered yet; retrying.", error = why);
                }
                controllers::forget(shard);
                timer::sleep(RETRY).await;
            }
        }
    }
}

fn incarnation() -> TopicId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    TopicId::from_random(bytes)
}

/// The data directories that are there.
pub(crate) fn dirs(shard: &Shard) -> Vec<&Path> {
    let online = shard.node.dirs.iter().filter(|dir| !dir.health.is_offline());
    online.map(|dir| dir.path.as_path()).collect()
}

/// The epoch of the last run, if everything that it ever said to have is on the disks: else controllers must not count on
/// it.
async fn previous_epoch(shard: &Rc<Shard>) -> Result<i64, BrokerError> {
    for to in 0..shard.mailbox.shards() {
        if shard.call(to, async |shard| is_damaged(&shard)).await {
            return Ok(-1);
        }
    }
    let mut epochs = Vec::new();
    for dir in dirs(shard) {
        let noted = notes::noted(&[dir], STOPPED_IN_EPOCH).await;
        let noted = noted?;
        epochs.push(noted.and_then(|epoch| epoch.parse::<i64>().ok()));
    }
    let first = epochs
        .first()
        .ok_or_else(|| BrokerError::Unavailable("all log directories are offline".to_owned()))?;
    Ok(first.filter(|_| epochs.iter().all(|epoch| epoch == first)).unwrap_or(-1))
}

/// Whether the start has found something missing or rotten.
fn is_damaged(shard: &Shard) -> bool {
    shard.logs.refusals().iter().any(|refusal| !refusal.error.is_passing())
        || shard.all_hosted().iter().any(|hosted| hosted.producers.in_doubt.get())
}

/// To be called before an image holds. Once the leader of some topic may answer `acks=all` before it has synced, only a stop
/// in order says that everything is on the disks.
///
/// # Errors
/// No disk takes that.
pub(crate) async fn see_durability(
    shard: &Shard,
    member: &Member,
    image: &MetadataImage,
) -> Result<(), BrokerError> {
    let syncs = |level| matches!(level, Durability::Acks | Durability::Disk);
    let before = shard.image();
    let mut changed = image.changed_topics(&before).into_iter().filter_map(|(_, new)| new);
    let all_sync = changed.all(|topic| syncs(topic.flushing.durability));
    if all_sync || member.answers_unsynced.replace(true) {
        return Ok(());
    }
    // A start asks all of them, so one is enough.
    let mut removed = Err(BrokerError::Unavailable("all log directories are offline".to_owned()));
    for dir in dirs(shard) {
        let here = notes::remove(dir, STOPPED_IN_EPOCH).await;
        removed = removed.or(here.map_err(BrokerError::from));
    }
    removed
}

/// Notes that everything is on the disks, once it is.
///
/// # Errors
/// The disk's: the next start is taken for one after a crash.
pub(crate) async fn note_clean_stop(shard: &Shard) -> Result<(), BrokerError> {
    let epoch = shard.node.broker_epoch();
    if epoch < 0 {
        // It was never registered: what the run before has noted still holds.
        return Ok(());
    }
    note_synced_epoch(shard, epoch).await
}

/// Without space the note keeps an older epoch, which the controller takes for an unclean shutdown.
async fn note_synced_epoch(shard: &Shard, epoch: i64) -> Result<(), BrokerError> {
    match notes::put(&dirs(shard), STOPPED_IN_EPOCH, &epoch.to_string()).await {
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
    if own != cluster_id {
        return Err(BrokerError::Configuration(format!(
            "log.dirs belongs to cluster {own}, but the controllers belong to cluster \
             {cluster_id}; correct the controller addresses, or give this broker an empty \
             directory"
        )));
    }
    Ok(())
}

/// The outer error passes, perhaps; the inner one does not. `taken_since`: each try since then has found the id taken.
async fn try_to_register(
    shard: &Rc<Shard>,
    incarnation_id: TopicId,
    previous_broker_epoch: i64,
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
    let member = node.config.member.as_ref().expect("only members register");
    let request = BrokerRegistrationRequest {
        broker_id: node.id().0,
        cluster_id: cluster_id.clone(),
        incarnation_id,
        listeners: node.listeners.iter().map(listener).collect(),
        features: FEATURES.iter().map(feature).collect(),
        rack: member.rack.clone(),
        is_migrating_zk_broker: false,
        log_dirs: online.map(|dir| dir.id).collect(),
        previous_broker_epoch,
    };
    let mut connection = controllers::open(shard).await?;
    let answer: BrokerRegistrationResponse = connection.ask(&request).await?;
    let id = node.id();
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => Ok(Ok(answer.broker_epoch)),
        ErrorCode::DuplicateBrokerRegistration => {
            let why = format!(
                "broker {id} already has an active session (DUPLICATE_BROKER_REGISTRATION); if \
                 another broker uses node.id={id}, choose another ID, and an empty directory if \
                 this one is a clone; after a restart, wait for broker.session.timeout.ms"
            );
            *taken_since = Some(since);
            let has_waited = clock::now() >= since + TAKEN_FOR.max(3 * member.session);
            match has_waited {
                true => Ok(Err(BrokerError::Configuration(why))),
                false => Err(BrokerError::Unavailable(why)),
            }
        }
        ErrorCode::UnsupportedVersion => Ok(Err(BrokerError::Configuration(format!(
            "the controller rejected broker {id}, because the cluster uses a feature level that \
             this version does not support; it supports {}",
            FEATURES
                .iter()
                .map(|(name, min, max)| format!("{name} {min} to {max}"))
                .collect::<Vec<_>>()
                .join(", ")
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

/// Tells the controller that the broker lives, for ever, and does what it says.
pub(crate) async fn tell_that_it_lives(shard: Rc<Shard>, member: Rc<Member>) {
    let every = shard.node.config.member.as_ref().map_or(SOON, |member| member.heartbeat_every);
    let (mut connection, mut waits) = (None, SOON);
    loop {
        let offline = shard.node.dirs.iter().find(|dir| dir.health.is_offline());
        if let Some(dir) = offline.filter(|_| !directories::are_known(&shard.image())) {
            // The controllers do not know which partitions are where: others lead all of them then.
            let path = dir.path.display();
            return member.fail(format!(
                "the log directory {path} is offline, so this broker stops and leaves its \
                     partitions to the other brokers"
            ));
        }
        match heartbeat(&shard, &member, &mut connection).await {
            Ok(Ok(())) => waits = SOON,
            Ok(Err(why)) => return member.fail(why),
            Err(why) => {
                warning!(
                    "A heartbeat to the controller failed; the broker will be fenced if this \
                     continues.",
                    error = why
                );
                connection = None;
                member.unheard_at.set(clock::now());
                controllers::forget(&shard);
                waits = (waits * 2).min(every);
                timer::sleep(waits).await;
                continue;
            }
        }
        let has_its_place = member.is_unfenced.get() || shard.node.stays_fenced();
        let is_settled = has_its_place && !member.wants_to_leave.get();
        // A new controller is told at once: by this connection it will notice if the process ends.
        let now = || {
            (member.is_caught_up.get(), member.wants_to_leave.get(), member.controller_epoch.get())
        };
        let (seen, next) = (now(), if is_settled { every } else { SOON.min(every) });
        let moved = || (now() != seen).then_some(());
        timer::before(Some(clock::now() + next), member.changed.until(moved)).await;
    }
}

/// The outer error passes, perhaps; the inner one does not.
async fn heartbeat(
    shard: &Shard,
    member: &Member,
    connection: &mut Option<Connection>,
) -> Result<Result<(), BrokerError>, BrokerError> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(controllers::open(shard).await?),
    };
    let offline = shard.node.dirs.iter().filter(|dir| dir.health.is_offline());
    let request = BrokerHeartbeatRequest {
        broker_id: shard.node.id().0,
        broker_epoch: shard.node.broker_epoch(),
        current_metadata_offset: member.applied.get() - 1,
        want_fence: !member.is_caught_up.get() || shard.node.stays_fenced(),
        want_shut_down: member.wants_to_leave.get(),
        // Others lead what is there.
        offline_log_dirs: offline.map(|dir| dir.id).collect(),
    };
    let version = connection.version(ApiKey::BrokerHeartbeat, 1)?;
    let sent_at = clock::now();
    let answer: BrokerHeartbeatResponse =
        connection.ask_within(&request, version, HEARTBEAT_WITHIN).await?;
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => {
            let of = shard.node.config.member.as_ref().expect("only members are heard");
            if member.on_heard(clock::now(), of.session) {
                shard.node.heard_at_ns.store(sent_at.0, Ordering::Relaxed);
            }
            shard.node.cluster.is_unfenced.store(!answer.is_fenced, Ordering::Relaxed);
            let was_unfenced = member.is_unfenced.replace(!answer.is_fenced);
            if was_unfenced && answer.is_fenced && !member.wants_to_leave.get() {
                warning!("The controller fenced this broker because its session timed out.");
            }
            member.may_leave.set(answer.should_shut_down);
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

/// Asks to be let go, and waits until others lead what this broker led.
pub(crate) async fn leave(member: &Member) {
    member.wants_to_leave.set(true);
    member.changed.notify();
    let over = || (member.may_leave.get() || member.failure.borrow().is_some()).then_some(());
    let began = clock::now();
    loop {
        let heard_at = member.heard_at.get().max(began);
        let until = (heard_at + HEARS_WITHIN).min(began + LEAVES_WITHIN);
        if timer::before(Some(until), member.changed.until(over)).await.is_some() {
            return;
        }
        let is_silent = member.heard_at.get().max(began) == heard_at;
        if is_silent || clock::now() >= began + LEAVES_WITHIN {
            warning!("The controller did not confirm the controlled shutdown; stopping anyway.");
            return;
        }
    }
}
