//! Starts a node from its configuration, runs its shards and shuts them down.

use crate::api::mail;
use crate::cluster::member::Member;
use crate::cluster::overridden;
use crate::coordinators::migration;
use crate::coordinators::registry::{self, COORDINATORS};
use crate::coordinators::rewinds;
use crate::fetch::throttle::Throttles;
use crate::metadata::initial_users::create_initial_users;
use crate::network::connection_limits::ConnectionLimits;
use crate::network::fetch_memory::FetchMemory;
use crate::network::memory::{RequestBudgets, ResponseBudget};
use crate::network::open_files::{self, OpenFiles};
use crate::network::slots::Slots;
use crate::observe::api_counts::ApiCounts;
use crate::observe::cluster_counts::ClusterCounts;
use crate::observe::dead_letter_counts::DeadLetterCounts;
use crate::observe::request_counts::RequestCounts;
use crate::observe::scaling_counts::ScalingCounts;
use crate::observe::scrub_status::ScrubStatus;
use crate::observe::shadow_counts::ShadowCounts;
use crate::observe::stages::StageTimes;
use crate::quotas::meters::Meters;
use crate::replication::checkpoint;
use crate::scrub;
use crate::server::acceptor::Acceptor;
use crate::server::binding::{
    Bound, BoundController, addresses_of, bind_all, bind_controller, served_at,
};
use crate::server::cluster_conversion;
use crate::server::cluster_id;
use crate::server::controller_metrics::security_counts;
use crate::server::embedded_controller::{self, EmbeddedController};
use crate::server::host_limits::HostResources;
use crate::server::host_limits::shard_thread;
use crate::server::lifecycle;
use crate::server::log_cleaner;
use crate::server::lost_tail;
use crate::server::monitor::status::Phase;
use crate::server::monitor::thread::Monitor;
use crate::server::oauth_refresh::OauthRefresh;
use crate::server::producer_checkpoints;
use crate::server::reload::{self, TlsUsers};
use crate::server::scaling::{Scaling, Utilization};
use crate::server::startup_checks::{
    Owner, Stored, check_stored, locate_metadata_log, log_previous_tail_cache, log_recovery_results,
};
use crate::shadow;
use crate::shard::disk_space;
use crate::shard::node::Node;
use crate::shard::producer_ids::ProducerIdAuthority;
use crate::shard::remote_storage::RemoteNode;
use crate::shard::shard::{Message, Shard};
use crate::shard::shared_defaults::SharedPeerDefaults;
use crate::shard::shared_losses::SharedLosses;
use config::Config;
use config::listeners::Endpoint;
use config::logging::{error, info, warning};
use metadata::image::MetadataImage;
use model::DirectoryId;
use runtime::left_memory::Run;
use runtime::mailbox::{MeshSeat, Spares, mesh_with_guest};
use runtime::process::StopSignals;
use runtime::socket::Listener;
use runtime::threads::Threads;
use runtime::{clock, io_backend, spawn, timer};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::directory::catalog::Catalog;
use storage::directory::data_dir::DataDir;
use storage::directory::data_dirs::{Found, Place, Recovery, find_within};
use storage::directory::high_watermarks;
use storage::directory::log_manager::{JournalStep, SharedDir, StepOutcome};
use storage::directory::producer_checkpoint::Entries;
use storage::directory::reserve::Reserve;
use storage::directory::topic_changes::CatalogStore;
use storage::write_policy::SharedPolicy;
use storage::{Health, LeftTails, StorageError};

/// The backoff after a journal could not be started for lack of disk space.
const JOURNAL_RETRY: Duration = Duration::from_secs(5);

/// A callback that receives the listener and metrics addresses once clients can connect.
pub type Ready<'a> = Box<dyn FnOnce(&[SocketAddr], Option<SocketAddr>) + 'a>;

/// A boxed future that stays on one thread, such as the stop signal. It is boxed so that the
/// broker's entry points are not generic and are compiled only once, in this crate.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs the node until SIGINT or SIGTERM.
///
/// # Errors
/// One line with the cause of the failure and its remedy.
pub fn run(mut config: Config, ready: Ready<'_>) -> Result<(), String> {
    let signals = StopSignals::listen_with_reload()
        .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    // Threads start only after the signal handling is set up. A signal could otherwise reach an
    // earlier thread and kill the process.
    let (resources, runtime) = HostResources::of_this_machine(&mut config)?;
    let stop = reload::until_stop(signals, TlsUsers::of(&config));
    let served = serve(config, resources, Box::pin(stop), ready);
    runtime.block_on(served).expect("only a simulated runtime stops")
}

/// Runs the node until `stop` completes, on the calling thread's runtime and on further threads. It
/// fails as `run` does.
pub fn serve<'a>(
    config: Config,
    resources: HostResources,
    stop: LocalFuture<'a, ()>,
    ready: Ready<'a>,
) -> LocalFuture<'a, Result<(), String>> {
    Box::pin(serve_until(config, resources, stop, ready))
}

async fn serve_until(
    mut config: Config,
    mut resources: HostResources,
    stop: LocalFuture<'_, ()>,
    ready: Ready<'_>,
) -> Result<(), String> {
    locate_metadata_log(&mut config);
    if let Some(here) = &mut config.controller {
        here.connections_max = open_files::of_controller(resources.open_files);
        resources.open_files = resources.open_files.saturating_sub(here.connections_max as u64);
    }
    if config.remote.store.is_some() {
        resources.open_files -=
            open_files::of_store(resources.open_files, resources.shards, &config);
    }
    let (seats, guest) = mesh_with_guest(resources.shards);
    let monitor = Monitor::start(&config, resources.shards, guest, &mut resources.threads).await?;
    let oauth = OauthRefresh::start(&config, &mut resources.threads)?;
    let served = match config.controller.is_some() && config.member.is_none() {
        true => {
            serve_controller(config.into(), &mut resources.threads, &monitor, stop, ready).await
        }
        false => serve_broker(config, resources, seats, &monitor, stop, ready).await,
    };
    oauth.stop().await;
    monitor.stop().await;
    served
}

/// Serves as a broker, and perhaps also as a controller.
async fn serve_broker(
    config: Config,
    mut resources: HostResources,
    seats: Vec<MeshSeat<Message>>,
    monitor: &Monitor,
    stop: LocalFuture<'_, ()>,
    ready: Ready<'_>,
) -> Result<(), String> {
    let mut started = start(config, &mut resources).await?;
    monitor.show_broker(&started.node);
    let controller = started.embedded.take();
    let served = serve_started(started, resources, seats, monitor, stop, ready).await;
    if let Some(controller) = controller {
        // The controller stops last, because the broker's controlled shutdown needs it.
        controller.stop().await;
    }
    served
}

/// Runs a node that has only the controller role.
async fn serve_controller(
    config: Arc<Config>,
    threads: &mut Threads,
    monitor: &Monitor,
    stop: LocalFuture<'_, ()>,
    ready: Ready<'_>,
) -> Result<(), String> {
    let bound = bind_controller(&config).await?;
    let address = bound[0].0.local_address().map_err(|error| error.to_string())?;
    let id = config.cluster_id.clone().unwrap_or_else(embedded_controller::fresh_cluster_id);
    let controller = EmbeddedController::start(&config, bound, id, &Owner::default(), threads)?;
    info!(
        "The controller is listening.",
        node = config.node_id,
        address = address,
        io = io_backend::selected().name()
    );
    let handle = controller.handle();
    monitor.show_controller(config, Arc::clone(&handle));
    monitor.enter(Phase::Serving);
    ready(&[address], monitor.address());
    let failed = async { Err(embedded_controller::until_failed(&handle).await) };
    let stopped = async {
        stop.await;
        Ok(())
    };
    let ended = runtime::race(failed, stopped).await;
    monitor.enter(Phase::Stopping);
    controller.stop().await;
    ended
}

/// Starts the embedded controller, and adds it to this broker's bootstrap controllers, because the
/// configured ones may have moved.
fn start_controller(
    config: &mut Config,
    bound: Vec<BoundController>,
    own_cluster_id: &str,
    owner: &Owner,
    threads: &mut Threads,
) -> Result<Option<EmbeddedController>, String> {
    let Some((_, first)) = bound.first() else { return Ok(None) };
    let at = Endpoint { host: first.at.host.clone(), port: first.at.port };
    if let Some(member) = &mut config.member {
        let others = std::mem::take(&mut member.controllers);
        let others =
            others.split(',').filter(|other| !other.is_empty() && **other != at.to_string());
        member.controllers = others.chain([&*at.to_string()]).collect::<Vec<_>>().join(",");
    }
    EmbeddedController::start(config, bound, own_cluster_id.to_owned(), owner, threads).map(Some)
}

async fn serve_started(
    mut started: Started,
    mut resources: HostResources,
    mut seats: Vec<MeshSeat<Message>>,
    monitor: &Monitor,
    stop: LocalFuture<'_, ()>,
    ready: Ready<'_>,
) -> Result<(), String> {
    let image = started.node.first_image(&started.catalog)?;
    let mut threads = Vec::new();
    for shard in (1..resources.shards).rev() {
        let seat = seats.pop().expect("each shard has a seat");
        let listeners = started.listeners.pop().expect("each shard has listeners");
        let (node, image) = (Arc::clone(&started.node), Arc::clone(&image));
        let recovery = Arc::clone(&started.recovery);
        let follow = move || run_other_shard(node, seat, image, recovery, listeners);
        let thread = resources.threads.start(&shard_thread(shard), follow);
        threads.push(thread.map_err(|error| error.to_string())?);
    }
    let seat = seats.pop().expect("shard 0 has a seat");
    let (clean, dirs) =
        run_first_shard(started, seat, image, resources.utilization, monitor, stop, ready).await?;
    for thread in threads {
        thread.join().await;
    }
    if clean {
        for dir in dirs {
            dir.close_clean().await.map_err(|error| error.to_string())?;
        }
        info!("The broker stopped cleanly.");
    } else {
        warning!("The shutdown was unclean; the next startup recovers from the journal.");
    }
    Ok(())
}

/// Runs a shard other than shard 0, from recovery to shutdown.
async fn run_other_shard(
    node: Arc<Node>,
    seat: MeshSeat<Message>,
    image: Arc<MetadataImage>,
    recovery: Arc<Recovery>,
    listeners: Vec<Listener>,
) {
    let shard = create_shard(node, seat, &recovery);
    shard.open_all(image, &recovery).await;
    drop(recovery);
    let acceptor = Acceptor::new(listeners);
    shard.phase.ready.set(true);
    shard.phase.changed.notify();
    // A broker may be stopped before it has joined its cluster.
    shard
        .phase
        .changed
        .until(|| (shard.phase.begun.get() || shard.is_stopping()).then_some(()))
        .await;
    acceptor.serve(&shard).await;
}

/// Runs shard 0, which also directs the startup and shutdown of all shards. Returns whether the
/// shutdown was clean, and the log directories.
async fn run_first_shard(
    started: Started,
    seat: MeshSeat<Message>,
    image: Arc<MetadataImage>,
    utilization: Utilization,
    monitor: &Monitor,
    mut stop_signal: LocalFuture<'_, ()>,
    ready: Ready<'_>,
) -> Result<(bool, Vec<DataDir>), String> {
    let Started { node, mut dirs, catalog, store, mut listeners, recovery, brings, .. } = started;
    let listeners = listeners.pop().expect("shard 0 has listeners");
    let addresses = addresses_of(&listeners)?;
    let shard = create_shard(Arc::clone(&node), seat, &recovery);
    let shards = shard.mailbox.shards();
    shard.keep_catalogue(store);
    open_partitions(&shard, image, &catalog, &recovery).await;
    // The partitions have recovered their journal entries, so every shard can start a new journal.
    let begun = begin_journals(&shard, &mut dirs, &recovery).await;
    let recovery = (!begun).then_some(recovery);
    shard.logs.sweep();
    let joined = match migration::migrate(&shard, &catalog, &mut dirs, brings).await {
        Ok(()) => join(&shard, brings.then_some(&catalog), monitor, &mut stop_signal).await,
        Err(why) => Err(Some(why.into())),
    };
    let member = match joined {
        Ok(member) => member,
        Err(why) => {
            return shut_down(&shard, dirs).await.and_then(|ended| why.map_or(Ok(ended), Err));
        }
    };
    if !node.is_in_cluster() && !node.is_shadow() {
        // No client may see a group that is ahead of its log.
        Box::pin(rewinds::rewind_all(&shard)).await;
        Box::pin(shadow::promotion::finish(&shard)).await?;
    }
    for to in 0..shards {
        shard.call(to, |shard| async move { spawn_background_tasks(&shard) }).await;
    }
    prepare_to_serve(&shard).await;
    let acceptor = Acceptor::new(listeners);
    spawn({
        let (shard, acceptor) = (Rc::clone(&shard), Rc::clone(&acceptor));
        async move { acceptor.serve(&shard).await }
    });
    if !may_serve(&shard, member.as_deref(), &mut stop_signal).await? {
        acceptor.stop();
        return shut_down(&shard, dirs).await;
    }
    log_started(&node, &addresses, shards);
    monitor.watch_shards(&shard).await;
    monitor.enter(Phase::Serving);
    ready(&addresses, monitor.address());
    let over = until_over(member.as_deref(), &mut stop_signal);
    let failure = run_until(over, &shard, &mut dirs, recovery, utilization).await;
    monitor.enter(Phase::Stopping);
    info!("The broker is stopping.");
    if let Some(member) = member.filter(|_| failure.is_none() && node.config.controlled_shutdown) {
        lifecycle::leave(&member).await;
    }
    acceptor.stop();
    let ended = shut_down(&shard, dirs).await?;
    failure.map_or(Ok(ended), Err)
}

/// Retries the start of the journals that could not be started, and then adapts the number of
/// active shards to the load, until `over` completes because the broker is to stop.
async fn run_until<T>(
    over: impl Future<Output = T>,
    shard: &Rc<Shard>,
    dirs: &mut [DataDir],
    mut recovery: Option<Arc<Recovery>>,
    utilization: Utilization,
) -> T {
    let mut over = pin!(over);
    while let Some(found) = &recovery {
        if let Some(why) = timer::before(Some(clock::now() + JOURNAL_RETRY), over.as_mut()).await {
            return why;
        }
        let begun = begin_journals(shard, dirs, found).await;
        recovery = recovery.filter(|_| !begun);
    }
    let scaling = Rc::<Scaling>::default();
    scaling.start(shard, utilization);
    let why = over.await;
    scaling.stop().await;
    why
}

/// Waits until every shard has opened and recovered its partitions.
async fn open_partitions(
    shard: &Rc<Shard>,
    image: Arc<MetadataImage>,
    catalog: &Catalog,
    recovery: &Recovery,
) {
    shard.open_all(image, recovery).await;
    for to in 1..shard.mailbox.shards() {
        shard.call(to, |shard| async move { until_ready(&shard).await }).await;
    }
    if !shard.node.is_in_cluster() {
        agree_on_epoch(shard, catalog).await;
    }
    lost_tail::report(shard, catalog, &recovery.left).await;
    release_previous_tail_cache(shard, recovery).await;
}

async fn prepare_to_serve(shard: &Rc<Shard>) {
    disk_space::check_directories(shard).await;
    create_initial_users(shard).await;
    overridden::report_own(shard);
    scrub::start(shard).await;
}

/// Waits until a broker in a cluster is unfenced. Returns false if it is stopped first.
async fn may_serve(
    shard: &Shard,
    member: Option<&Member>,
    stop_signal: &mut LocalFuture<'_, ()>,
) -> Result<bool, String> {
    let Some(member) = member else { return Ok(true) };
    let served = async { lifecycle::until_unfenced(shard, member).await.map(|()| true) };
    let stopped = async {
        stop_signal.await;
        Ok(false)
    };
    runtime::race(served, stopped).await
}

/// Waits for the stop signal, or for a fatal cluster error, which it returns.
async fn until_over(
    member: Option<&Member>,
    stop_signal: &mut LocalFuture<'_, ()>,
) -> Option<String> {
    let failed = async {
        match member {
            Some(member) => Some(member.until_failed().await),
            None => std::future::pending().await,
        }
    };
    let stopped = async {
        stop_signal.await;
        None
    };
    runtime::race(failed, stopped).await
}

/// Joins the cluster, unless the broker is standalone. The error is the reason for aborting the
/// startup, or `None` after a stop signal. `brings` is the catalog from which a new cluster is
/// bootstrapped.
async fn join(
    shard: &Rc<Shard>,
    brings: Option<&Catalog>,
    monitor: &Monitor,
    stop_signal: &mut LocalFuture<'_, ()>,
) -> Result<Option<Rc<Member>>, Option<String>> {
    if !shard.node.is_in_cluster() {
        return Ok(None);
    }
    monitor.enter(Phase::Joining);
    if let (Some(handle), Some(catalog)) = (&shard.node.controller, brings) {
        handle.set_initial_records(cluster_conversion::records_of(shard, catalog).await);
    }
    let joined = async { lifecycle::join(shard).await.map(Some).map_err(Some) };
    let stopped = async {
        stop_signal.await;
        Err(None)
    };
    runtime::race(joined, stopped).await
}

/// Stops all shards. Returns whether all data is durable, and the log directories.
async fn shut_down(shard: &Rc<Shard>, dirs: Vec<DataDir>) -> Result<(bool, Vec<DataDir>), String> {
    let (mut clean, mut memories) = (true, Vec::new());
    if shard.node.is_in_cluster()
        && let Err(why) = checkpoint::write(shard).await
    {
        warning!("Failed to checkpoint high watermarks.", error = why);
    }
    // A change of the catalog that is in progress finishes before the shards stop.
    shard.catalogue().turns.take(()).wait().await;
    let turn = shard.phase.producer_checkpoints.take(());
    turn.wait().await;
    let mut checkpoints = vec![Entries::new(); shard.node.dirs.len()];
    // Shard 0 stops last.
    for to in (1..shard.mailbox.shards()).chain([0]) {
        let stop =
            |shard: Rc<Shard>| async move { (stop(&shard).await, shard.logs.shared_memory()) };
        let ((is_closed, entries), memory) = shard.call(to, stop).await;
        clean &= is_closed;
        memories.extend(memory);
        checkpoints.iter_mut().zip(entries).for_each(|(all, mut own)| all.append(&mut own));
    }
    for (dir, entries) in checkpoints.iter().enumerate() {
        if !entries.is_empty() && !shard.node.dirs[dir].health.is_offline() {
            producer_checkpoints::store(shard, dir, entries).await;
        }
    }
    // After an unclean shutdown, the next start takes any missing file for a loss of records.
    if clean {
        memories.into_iter().for_each(|memory| memory.remove());
    }
    if clean && shard.node.is_in_cluster() {
        crate::cluster::registration::note_clean_stop(shard).await?;
    }
    Ok((clean, dirs))
}

/// Gives all partitions of a standalone broker one leader epoch. It is the epoch of this start,
/// unless a log has a later one: from a shadow's source, or because the superblocks come from a
/// backup.
async fn agree_on_epoch(shard: &Rc<Shard>, catalog: &Catalog) {
    let (node, shards) = (&shard.node, shard.mailbox.shards());
    let mut epoch = node.leader_epoch();
    for to in 0..shards {
        epoch = epoch.max(shard.call(to, |shard| async move { shard.latest_epoch() }).await);
    }
    if epoch == node.leader_epoch() || node.is_shadow() {
        return;
    }
    node.raise_leader_epoch(epoch);
    let image = node.first_image(catalog).expect("startup has already decoded the catalog");
    for to in 0..shards {
        let image = Arc::clone(&image);
        shard.call(to, move |shard| async move { shard.lead_since(epoch, image) }).await;
    }
}

/// Releases the previous process's shared-memory tail cache, whose records are now durable in the
/// segments. A later recovery must not restore them after a deletion or truncation. Partitions that
/// are offline keep theirs.
async fn release_previous_tail_cache(shard: &Rc<Shard>, recovery: &Recovery) {
    let mut needed = Vec::new();
    for to in 0..shard.mailbox.shards() {
        let refused = |shard: Rc<Shard>| async move { shard.logs.refusals() };
        needed.extend(shard.call(to, refused).await.into_iter().map(|refusal| refusal.id));
    }
    let is_offline = |id: model::TopicPartition| match recovery.places.get(&id) {
        Some(Place::In(number)) => shard.node.dirs[*number].health.is_offline(),
        _ => !recovery.deleted.contains(&id.topic_id),
    };
    let forgotten = recovery.left.forget_all_but(|id| needed.contains(&id) || is_offline(id));
    if let Err(error) = forgotten {
        warning!("Failed to release the previous process's shared memory.", error = error);
    }
}

fn log_started(node: &Node, addresses: &[SocketAddr], shards: usize) {
    let addresses: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
    let dirs: Vec<String> = node.dirs.iter().map(|dir| dir.path.display().to_string()).collect();
    info!(
        "The broker has started.",
        version = env!("CARGO_PKG_VERSION"),
        listeners = addresses.join(","),
        log_dirs = dirs.join(","),
        shards = shards,
        leader_epoch = node.epoch,
        io = io_backend::selected().name()
    );
}

struct Started {
    node: Arc<Node>,
    dirs: Vec<DataDir>,
    catalog: Catalog,
    store: CatalogStore,
    /// Each shard's sockets, in the order of `Node::listeners`.
    listeners: Vec<Vec<Listener>>,
    recovery: Arc<Recovery>,
    embedded: Option<EmbeddedController>,
    /// Whether a new cluster is bootstrapped from this broker's catalog.
    brings: bool,
}

/// Returns the handler for a log directory's first failure. The directory stays offline until the
/// next start, and the broker stops when the last one fails.
fn on_directory_failed(
    path: PathBuf,
    left: Arc<AtomicUsize>,
    on_none_left: Arc<dyn Fn() + Send + Sync>,
) -> impl Fn(&StorageError) + Send + Sync {
    move |failure: &StorageError| {
        error!(
            "The log directory is offline with all its partitions; repair or replace the disk and \
             restart the broker.",
            dir = path.display(),
            error = failure
        );
        if left.fetch_sub(1, Ordering::SeqCst) == 1 {
            error!("All log directories are offline; the broker is stopping.");
            on_none_left();
        }
    }
}

/// Starts the journals of all shards. Returns false if an online directory lacks the space, so that
/// a retry is needed.
async fn begin_journals(shard: &Rc<Shard>, dirs: &mut [DataDir], recovery: &Recovery) -> bool {
    let shards = shard.mailbox.shards();
    let on_shard = async |to, step: JournalStep| {
        let body =
            move |shard: Rc<Shard>| async move { shard.logs.step(&step, &shard.all_logs()).await };
        shard.call(to, body).await
    };
    let on_failure =
        |number: usize, error: &StorageError| shard.node.dirs[number].health.set_offline(error);
    let states =
        storage::directory::log_manager::begin_journals(dirs, shards, on_shard, on_failure).await;
    for (number, state) in states.iter().enumerate() {
        if let Some(error) = &state.transient_error {
            warning!(
                "The journal is unavailable; each partition fsyncs separately until there is \
                 space for it.",
                error = error
            );
        }
        if state.done && !state.keeps_old {
            remove_stale_journals(shard, number, recovery).await;
        }
    }
    let is_over = |(number, state): (usize, &StepOutcome)| {
        state.done || shard.node.dirs[number].health.is_offline()
    };
    states.iter().enumerate().all(is_over)
}

/// Removes the journals that this run does not use, from a directory whose recovery is complete.
async fn remove_stale_journals(shard: &Rc<Shard>, number: usize, recovery: &Recovery) {
    let has_journals = shard.node.config.journal_bytes > 0;
    let shards = if has_journals { shard.mailbox.shards() } else { 0 };
    let dir = &shard.node.dirs[number];
    let replay = &recovery.replays[number];
    if !dir.health.is_offline()
        && let Err(error) =
            storage::directory::log_manager::remove_stale_journals(&dir.path, replay, shards).await
    {
        warning!("Failed to remove obsolete journals.", error = error);
    }
}

async fn start(mut config: Config, resources: &mut HostResources) -> Result<Started, String> {
    let shards = resources.shards;
    let Bound { addresses, listeners, controller } = bind_all(&config, shards).await?;
    let transit_connections = open_files::of_transit(resources.open_files, &config);
    let remote = RemoteNode::start(&config, shards, transit_connections).await?;
    // The directories are opened after binding, so that a start that cannot listen leaves them
    // untouched.
    let (mut found, owner, own_cluster_id) = open_directories(&config).await?;
    let store = found.catalog_store();
    let avoided = if config.member.is_none() { found.bare_mount_points() } else { Vec::new() };
    let catalog = std::mem::take(&mut found.catalog);
    let (found_dirs, mut recovery) = found.split();
    recovery.avoided = avoided;
    for (dir, _) in found_dirs.iter().filter(|_| config.member.is_some()) {
        recovery.committed.push(high_watermarks::read(dir.path()).await);
    }
    let (losses, memory_dir) =
        take_over_tails(&found_dirs, &catalog, &mut recovery, resources).await;
    let (dirs, shared) = watched(found_dirs, &config, resources);
    let embedded =
        start_controller(&mut config, controller, &own_cluster_id, &owner, &mut resources.threads)?;
    let (served, files) = (config.listeners.iter().zip(&addresses), resources.open_files);
    let open_files = OpenFiles::divide(files, dirs.len(), shards, config.connections_max);
    let controller = embedded.as_ref().map(EmbeddedController::handle);
    let node = Node {
        security: security_counts(&config, controller.as_deref()).into(),
        controller,
        listeners: served.map(|(setting, ports)| served_at(setting, ports)).collect(),
        own_cluster_id,
        member_of: owner.member_of.map_or_else(OnceLock::new, OnceLock::from),
        broker_epoch: AtomicI64::new(-1),
        session_renewed_at_ns: 0.into(),
        metadata_end: AtomicI64::default(),
        epoch: dirs[0].leader_epoch(),
        raised_epoch: AtomicI32::new(0),
        producer_id_authority: ProducerIdAuthority::new(dirs[0].leader_epoch()),
        dirs: shared,
        stages: (0..shards).map(|_| StageTimes::default()).collect(),
        requests: (0..shards).map(|_| RequestCounts::default()).collect(),
        apis: ApiCounts::new(shards),
        dead_letters: DeadLetterCounts::default(),
        shadow: ShadowCounts::default(),
        cluster: ClusterCounts::default(),
        throttles: Throttles::default(),
        scaling: ScalingCounts::default(),
        scrub: ScrubStatus::default(),
        losses,
        peer_defaults: SharedPeerDefaults::default(),
        data_connections: AtomicUsize::new(0),
        spare_results: Spares::new(8 * shards),
        key_maps: Default::default(),
        cache_budget: Arc::default(),
        request_budgets: RequestBudgets::of_broker(config.queued_request_bytes_max, shards),
        response_budget: ResponseBudget::new(config.queued_response_bytes_max),
        fetch_memory: FetchMemory::new(config.queued_response_bytes_max),
        download_memory: FetchMemory::new(config.queued_response_bytes_max),
        fetch_session_slots: Slots::new(config.fetch_sessions_max),
        share_session_slots: Slots::new(config.share_sessions_max),
        memory_dir,
        has_logged_memory_failure: AtomicBool::new(false),
        open_files,
        peers: ConnectionLimits::new(&config),
        remote,
        quota_meters: Meters::new(config.quota_windows),
        unmigrated: OnceLock::new(),
        config,
    };
    let (node, recovery, brings) = (node.into(), recovery.into(), owner.brings);
    Ok(Started { node, dirs, catalog, store, listeners, recovery, embedded, brings })
}

/// Finds the previous run's tail caches and what was lost with them, and then records where those
/// of this run are.
async fn take_over_tails(
    dirs: &[(DataDir, Arc<Reserve>)],
    catalog: &Catalog,
    recovery: &mut Recovery,
    resources: &HostResources,
) -> (SharedLosses, Option<(PathBuf, Run)>) {
    let opened = Vec::from_iter(dirs.iter().map(|(dir, _)| dir));
    let id_of = |dir: &&DataDir| (dir.path().to_owned(), dir.superblock().directory_id);
    let data = Vec::from_iter(opened.iter().map(id_of));
    recovery.left = find_left_tails(&data, dirs, resources).await;
    let losses = lost_tail::find(&opened, catalog, recovery).await;
    (
        losses,
        record_tail_cache_location(&recovery.left, &data, resources.memory_dir.as_deref()).await,
    )
}

/// Opens the log directories. Returns them with the cluster membership that they record, and the
/// cluster id that the broker uses while it is standalone.
async fn open_directories(config: &Config) -> Result<(Found, Owner, String), String> {
    cluster_id::check_unopened(config).await?;
    let found = find_within(&config.data_dirs, config.node_id, config.journal_read_bytes_max).await;
    let found = found.map_err(|error| error.to_string())?;
    log_recovery_results(&found);
    let dirs = found.dirs.iter().map(|found| found.dir.path()).collect();
    let random_id = Some(found.dirs[0].dir.superblock().cluster_id);
    let owner = check_stored(config, &Stored { dirs, catalog: &found.catalog, random_id }).await?;
    let id = cluster_id::own(config, &found).await?;
    Ok((found, owner, id))
}

/// Finds and reports what the previous process left in shared memory.
async fn find_left_tails(
    data: &[(PathBuf, DirectoryId)],
    dirs: &[(DataDir, Arc<Reserve>)],
    resources: &HostResources,
) -> Arc<LeftTails> {
    let mut left = LeftTails::find(data, resources.memory_dir.as_deref()).await;
    left.is_lost = dirs.iter().any(|(dir, _)| left.lacks_last_run(dir));
    log_previous_tail_cache(&left);
    Arc::new(left)
}

/// Adds failure handling to the log directories, and creates the view of them that all shards
/// share.
fn watched(
    found_dirs: Vec<(DataDir, Arc<Reserve>)>,
    config: &Config,
    resources: &HostResources,
) -> (Vec<DataDir>, Vec<SharedDir>) {
    let left = Arc::new(AtomicUsize::new(found_dirs.len()));
    let (mut dirs, mut shared) = (Vec::new(), Vec::new());
    for (dir, reserve) in found_dirs {
        let on_failure = on_directory_failed(
            dir.path().to_owned(),
            Arc::clone(&left),
            Arc::clone(&resources.on_no_directory),
        );
        let health = Arc::new(Health::new(on_failure));
        let (path, id) = (dir.path().to_owned(), dir.superblock().directory_id);
        let policy = Arc::new(SharedPolicy::default());
        if let Some(bytes) = config.journal_flush_bytes_max {
            policy.pin(model::write_rule::Threshold::exactly(bytes));
        }
        shared.push(SharedDir { path, id, health, reserve, policy });
        dirs.push(dir);
    }
    (dirs, shared)
}

/// Records the location of the shared-memory tail cache in each log directory, so that the next
/// start finds it. Returns `None`, which disables shared memory, if that fails.
async fn record_tail_cache_location(
    left: &LeftTails,
    data: &[(PathBuf, DirectoryId)],
    memory_dir: Option<&Path>,
) -> Option<(PathBuf, Run)> {
    let (memory_dir, run) = (memory_dir?, Run::fresh());
    for (dir, id) in data {
        if let Err(error) = left.record_run((dir, *id), memory_dir, run).await {
            warning!(
                "Writes with acks=1 wait for the disk: weir.tail.shared is unusable.",
                dir = dir.display(),
                error = error
            );
            return None;
        }
    }
    Some((memory_dir.to_owned(), run))
}

/// Spawns a shard's background tasks, after the journals have been started.
fn spawn_background_tasks(shard: &Rc<Shard>) {
    shard.on_begun();
    crate::remote_storage::maintenance::start(shard);
    crate::remote_storage::state_snapshots::upload::start(shard);
    if shard.node.is_shadow() {
        spawn(shadow::follow(Rc::clone(shard)));
    } else {
        registry::spawn_maintenance(shard);
    }
    if shard.node.is_in_cluster() {
        lifecycle::spawn_tasks(shard);
    }
    spawn(Rc::clone(shard).reopen_failed_logs());
    disk_space::set_reclaimers(shard);
    spawn(disk_space::look_after(Rc::clone(shard)));
    if shard.id() == 0 {
        spawn(producer_checkpoints::run(Rc::clone(shard)));
    }
    if shard.node.config.compacts {
        spawn(log_cleaner::run(Rc::clone(shard)));
    }
}

fn create_shard(node: Arc<Node>, seat: MeshSeat<Message>, recovery: &Recovery) -> Rc<Shard> {
    // A shadow only mirrors the internal topics, and runs no coordinators.
    let coordinators = if node.is_shadow() { &[] } else { COORDINATORS };
    let shard = Shard::new(node, seat.attach(), recovery, coordinators);
    spawn(mail::serve(Rc::clone(&shard)));
    spawn(mail::send_produce_results(Rc::clone(&shard)));
    spawn(crate::api::data::fetch::refresh_parked_fetches(Rc::clone(&shard)));
    spawn(Rc::clone(&shard).run_retention());
    shard
}

async fn until_ready(shard: &Shard) {
    shard.phase.changed.until(|| shard.phase.ready.get().then_some(())).await;
}

/// Closes a shard's connections and partitions. Returns the result of `Shard::close_all`.
async fn stop(shard: &Rc<Shard>) -> (bool, Vec<Entries>) {
    shard.phase.stopping.set(true);
    shard.phase.changed.notify();
    // This lets the acceptor close the connections first.
    timer::next_turn().await;
    let closed = shard.close_all().await;
    shard.phase.stopped.set(true);
    shard.phase.changed.notify();
    closed
}
