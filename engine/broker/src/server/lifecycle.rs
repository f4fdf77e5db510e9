//! Starts and stops the tasks of a broker in a KRaft cluster.

use crate::cluster::member::Member;
use crate::cluster::rollback_guard;
use crate::cluster::{directories, forward, overridden, producer_ids, registration};
use crate::metadata::metadata_listener;
use crate::replication::alter_isr;
use crate::replication::fetcher_manager;
use crate::server::embedded_controller;
use config::logging::{info, warning};

use crate::replication::checkpoint;
use crate::replication::repair;
use crate::replication::resync;
use crate::shard::shard::Shard;
use runtime::spawn;
use std::rc::Rc;

/// Joins the cluster: returns once every shard knows its metadata, with this broker in it.
///
/// # Errors
/// The controllers refuse it, or tell what this program does not understand.
pub(crate) async fn join(shard: &Rc<Shard>) -> Result<Rc<Member>, String> {
    let handle = shard.node.controller.clone();
    let failed = async {
        match &handle {
            Some(handle) => Err(embedded_controller::until_failed(handle).await),
            None => std::future::pending().await,
        }
    };
    let registered = async {
        // First: controllers that are not obeyed are to change nothing here.
        rollback_guard::check(shard).await?;
        Ok(registration::register(shard).await?)
    };
    runtime::race(registered, failed).await?;
    let member = Rc::new(Member::default());
    if let Some(handle) = handle.clone() {
        let member = Rc::clone(&member);
        spawn(async move { member.fail(embedded_controller::until_failed(&handle).await) });
    }
    spawn(metadata_listener::observe(Rc::clone(shard), Rc::clone(&member)));
    spawn(registration::tell_that_it_lives(Rc::clone(shard), Rc::clone(&member)));
    member.until(|member| member.is_caught_up.get()).await?;
    // A power cut may have taken records that were committed: what comes in their place is not, yet.
    if let Err(why) = checkpoint::note(shard).await {
        warning!("Failed to checkpoint high watermarks.", error = why);
    }
    Ok(member)
}

/// Waits until the broker may lead, which is soon after its clients may come.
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
    // It leads by then what nobody else can lead: clients find it ready.
    forward::catch_up(shard).await;
    info!(
        "The broker is unfenced and serves clients.",
        broker = shard.node.id(),
        cluster_id = shard.node.cluster_id()
    );
    Ok(())
}

/// Does what each shard does by itself.
pub(crate) fn look_after(shard: &Rc<Shard>) {
    spawn(fetcher_manager::follow(Rc::clone(shard)));
    spawn(alter_isr::propose_for_ever(Rc::clone(shard)));
    spawn(alter_isr::look_for_ever(Rc::clone(shard)));
    spawn(alter_isr::look_for_slow(Rc::clone(shard)));
    spawn(producer_ids::ask_for_ever(Rc::clone(shard)));
    spawn(directories::tell_for_ever(Rc::clone(shard)));
    spawn(repair::look_for_ever(Rc::clone(shard)));
    spawn(resync::look_for_ever(Rc::clone(shard)));
    if shard.id() == 0 {
        spawn(checkpoint::note_for_ever(Rc::clone(shard)));
    }
}

/// Has others lead what this broker leads, as far as there are others.
pub(crate) async fn leave(member: &Member) {
    registration::leave(member).await;
}
