//! Starts and stops the tasks of a broker in a KRaft cluster.

use crate::cluster::member::Member;
use crate::cluster::rollback_guard;
use crate::cluster::{directories, forward, overridden, producer_ids, registration};
use crate::metadata::metadata_listener;
use crate::replication::alter_isr;
use crate::replication::bucket;
use crate::replication::fetcher_manager;
use crate::server::embedded_controller;
use config::logging::{info, warning};

use crate::replication::checkpoint;
use crate::replication::repair;
use crate::replication::resync;
use crate::shard::shard::Shard;
use runtime::spawn;
use std::rc::Rc;

/// Joins the cluster. Returns once every shard has applied metadata that contains this broker's
/// registration.
///
/// # Errors
/// The controller rejects the broker, has lost committed metadata, or sends metadata that the
/// broker cannot apply.
pub(crate) async fn join(shard: &Rc<Shard>) -> Result<Rc<Member>, String> {
    let handle = shard.node.controller.clone();
    let failed = async {
        match &handle {
            Some(handle) => Err(embedded_controller::until_failed(handle).await),
            None => std::future::pending().await,
        }
    };
    let registered = async {
        // The rollback check comes first, so that controllers with outdated metadata change nothing
        // on this broker.
        rollback_guard::check(shard).await?;
        Ok(registration::register(shard).await?)
    };
    let member = Rc::new(Member::default());
    member.is_unsure.set(runtime::race(registered, failed).await?);
    if let Some(handle) = handle.clone() {
        let member = Rc::clone(&member);
        spawn(async move { member.fail(embedded_controller::until_failed(&handle).await) });
    }
    spawn(metadata_listener::observe(Rc::clone(shard), Rc::clone(&member)));
    spawn(registration::send_heartbeats(Rc::clone(shard), Rc::clone(&member)));
    member.until(|member| member.is_caught_up.get()).await?;
    // A power loss may have removed records below the checkpointed high watermark. The checkpoint
    // is lowered now, because the records that replace them are not committed yet.
    if let Err(why) = checkpoint::write(shard).await {
        warning!("Failed to checkpoint high watermarks.", error = why);
    }
    Ok(member)
}

/// Waits until the controller unfences the broker, unless it is configured to stay fenced.
///
/// # Errors
/// As `join`.
pub(crate) async fn until_unfenced(shard: &Shard, member: &Member) -> Result<(), String> {
    if shard.node.stays_fenced() {
        let (id, cluster_id) = (shard.node.id(), shard.node.cluster_id());
        info!(
            "The broker is in shadow mode: it replicates but stays fenced.",
            broker = id,
            cluster_id = cluster_id
        );
        return Ok(());
    }
    member.until(|member| member.is_unfenced.get()).await?;
    overridden::reconcile(shard).await;
    // After catching up, the broker leads the partitions that waited for it, so clients find them
    // available.
    forward::catch_up(shard).await;
    info!(
        "The broker is unfenced and serves clients.",
        broker = shard.node.id(),
        cluster_id = shard.node.cluster_id()
    );
    Ok(())
}

/// Spawns a shard's replication and cluster tasks.
pub(crate) fn spawn_tasks(shard: &Rc<Shard>) {
    spawn(fetcher_manager::follow(Rc::clone(shard)));
    spawn(alter_isr::send_proposals(Rc::clone(shard)));
    spawn(alter_isr::check_lagging_followers(Rc::clone(shard)));
    spawn(alter_isr::check_slow_replicas(Rc::clone(shard)));
    spawn(producer_ids::prefetch_blocks(Rc::clone(shard)));
    spawn(directories::run_reporter(Rc::clone(shard)));
    spawn(repair::run(Rc::clone(shard)));
    spawn(resync::run(Rc::clone(shard)));
    if shard.id() == 0 {
        spawn(checkpoint::write_periodically(Rc::clone(shard)));
        spawn(crate::cluster::peer_defaults::follow(Rc::clone(shard)));
    }
    if shard.id() == 0 && shard.node.tiers() {
        spawn(bucket::uploads::supervise(Rc::clone(shard)));
        spawn(bucket::cleanup::run(Rc::clone(shard)));
    }
}

/// Runs the controlled shutdown, which moves this broker's leaderships to other replicas where
/// possible.
pub(crate) async fn leave(member: &Member) {
    registration::controlled_shutdown(member).await;
}
