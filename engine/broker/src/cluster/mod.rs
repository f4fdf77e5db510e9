//! A member of a cluster: it is registered with controllers elsewhere, and does what their metadata says.
//!
//! In: records of the metadata. Out: the image of every shard; who is in sync, proposed; what clients ask of controllers,
//! handed on. Never: a decision about topics or leaders.

pub(crate) mod beside;
pub(crate) mod brought;
mod controllers;
pub(crate) mod directories;
pub(crate) mod forward;
pub(crate) mod forward_configs;
mod in_sync;
mod member;
mod observer;
mod overridden;
pub(crate) mod peers;
mod producer_ids;
mod registration;
mod replicas;
mod seen;

pub(crate) use member::Member;
pub(crate) use registration::note_clean_stop;

use crate::copying::{committed, refill, renewal};
use crate::observe::logging::{info, warning};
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
            Some(handle) => Err(beside::until_failed(handle).await),
            None => std::future::pending().await,
        }
    };
    let registered = async {
        // First: controllers that are not obeyed are to change nothing here.
        seen::check(shard).await?;
        registration::register(shard).await
    };
    runtime::race(registered, failed).await?;
    let member = Rc::new(Member::default());
    if let Some(handle) = handle.clone() {
        let member = Rc::clone(&member);
        spawn(async move { member.fail(beside::until_failed(&handle).await) });
    }
    spawn(observer::observe(Rc::clone(shard), Rc::clone(&member)));
    spawn(registration::tell_that_it_lives(Rc::clone(shard), Rc::clone(&member)));
    member.until(|member| member.is_caught_up.get()).await?;
    // A power cut may have taken records that were committed: what comes in their place is not, yet.
    if let Err(why) = committed::note(shard).await {
        warning!("{why}");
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
        info!("broker {id} of cluster {cluster_id} is a shadow: it copies, and never leads");
        return Ok(());
    }
    member.until(|member| member.is_unfenced.get()).await?;
    overridden::reconcile(shard).await;
    // It leads by then what nobody else can lead: clients find it ready.
    forward::catch_up(shard).await;
    info!("broker {} of cluster {} serves", shard.node.id(), shard.node.cluster_id());
    Ok(())
}

/// Does what each shard does by itself.
pub(crate) fn look_after(shard: &Rc<Shard>) {
    spawn(replicas::follow(Rc::clone(shard)));
    spawn(in_sync::propose_for_ever(Rc::clone(shard)));
    spawn(in_sync::look_for_ever(Rc::clone(shard)));
    spawn(in_sync::look_for_slow(Rc::clone(shard)));
    spawn(producer_ids::ask_for_ever(Rc::clone(shard)));
    spawn(directories::tell_for_ever(Rc::clone(shard)));
    spawn(refill::look_for_ever(Rc::clone(shard)));
    spawn(renewal::look_for_ever(Rc::clone(shard)));
    if shard.id() == 0 {
        spawn(committed::note_for_ever(Rc::clone(shard)));
    }
}

/// Has others lead what this broker leads, as far as there are others.
pub(crate) async fn leave(member: &Member) {
    registration::leave(member).await;
}
