//! Runs a whole plan for `--execute`, in waves that the throttles allow, and waits for it.

use super::observation::Observation;
use super::partition_move::Move;
use super::status::{self, Problem};
use super::throttles::{self, RateMarks, Throttles};
use super::{directory_moves, moves};
use crate::cluster::known::print_note;
use crate::cluster::reassignments::{alter, current_assignments, wait_for_reassignments, without};
use crate::failures::join_failures;
use crate::view::remark;
use balancer::{Budget, Goal, History, Obstacle, Plan, Shortfall};
use client::Cluster;
use std::collections::{BTreeMap, BTreeSet};

/// The throttled moves of one topic that run at once. More would not fit into its replica lists.
const THROTTLED_PER_TOPIC: usize = 100;

/// Moves that run at the same time.
#[derive(Default)]
struct Wave<'m> {
    moves: Vec<Move>,
    budget: Budget,
    per_topic: BTreeMap<&'m str, usize>,
}

fn waves<'m>(
    seen: &Observation,
    model: &'m balancer::Cluster,
    plan: &Plan,
    is_throttled: bool,
) -> Vec<Wave<'m>> {
    let mut all = Vec::from_iter(plan.changes.iter().zip(Move::of(seen, model, plan)));
    all.sort_by_key(|(change, _)| change.reason != Goal::FreeSpace);
    let mut waves: Vec<Wave<'m>> = Vec::new();
    for (change, one) in all {
        let (partition, added) = (&model.partitions[change.partition], one.added());
        let admits = |wave: &mut Wave<'m>| {
            let has_slot = wave.per_topic.get(&*partition.topic) < Some(&THROTTLED_PER_TOPIC);
            !is_throttled || has_slot && wave.budget.admit(model, partition, &added)
        };
        let at = waves.iter_mut().position(admits).unwrap_or_else(|| {
            let mut wave = Wave::default();
            admits(&mut wave);
            waves.push(wave);
            waves.len() - 1
        });
        *waves[at].per_topic.entry(&partition.topic).or_default() += 1;
        waves[at].moves.push(one);
    }
    waves
}

/// Cancels the moves to `leaving` brokers for which the plan has no other target. Their sources
/// still have the replicas, so that needs no room. Returns whether there were any.
pub(super) async fn cancel_without_target(
    cluster: &mut Cluster,
    seen: &Observation,
    plan: &Plan,
    leaving: &[i32],
) -> Result<bool, String> {
    let ids = Vec::from_iter(seen.partitions.keys());
    let unplaced = plan.shortfalls.iter().flat_map(|one| match one {
        Shortfall::NoRoom(all) | Shortfall::Blocked(Obstacle::Throttle, all) => &all[..],
        _ => &[],
    });
    let hopeless = unplaced.map(|at| ids[*at]).filter(|id| {
        seen.moving
            .get(id)
            .is_some_and(|[_, adding, _]| adding.iter().any(|to| leaving.contains(to)))
    });
    let count = alter(cluster, hopeless.map(|id| (id.clone(), None))).await?;
    if count > 0 {
        print_note(&format!("cancelled {count} reassignments to a broker that --without names"));
    }
    Ok(count > 0)
}

/// Runs the moves, and waits for them and for those in progress. Returns false if they are outdated.
pub(super) async fn execute(
    cluster: &mut Cluster,
    seen: &Observation,
    model: &balancer::Cluster,
    plan: &Plan,
    rate: Option<u64>,
) -> Result<bool, String> {
    let (waves, marks) = (waves(seen, model, plan, rate.is_some()), &mut RateMarks::default());
    let planned: BTreeSet<_> =
        waves.iter().flat_map(|wave| &wave.moves).map(|one| &one.id).collect();
    let in_progress = seen.active_moves().filter(|(id, _)| !planned.contains(id));
    let in_progress: Vec<Move> = in_progress
        .map(|(id, [replicas, _, removing])| {
            Move::new(seen, id.clone(), without(replicas, removing))
        })
        .collect();
    if let Some(rate) = rate.filter(|_| !in_progress.is_empty()) {
        // The moves of an interrupted run get the new rate.
        let throttles = Throttles::read(cluster).await?;
        let own = in_progress.iter().filter(|one| throttles.is_own(&one.id, &one.added()));
        throttles::begin(cluster, &own.cloned().collect::<Vec<_>>(), rate, marks).await?;
    }
    let directories = directory_moves::of(model, plan);
    directory_moves::start(cluster, &directories).await?;
    for wave in &waves {
        if !moves::start(cluster, seen, &wave.moves, rate, marks, || true).await? {
            return Ok(false);
        }
        let finished = finish(cluster, &wave.moves, true).await;
        finished.and(moves::release_throttles(cluster, seen, marks).await)?;
    }
    if !in_progress.is_empty() {
        finish(cluster, &in_progress, false).await?;
    }
    // An interrupted run may have left throttles, also of moves that have completed since.
    if waves.is_empty() && !seen.disks.is_empty() || !in_progress.is_empty() {
        moves::release_throttles(cluster, seen, marks).await?;
    }
    if !directories.is_empty() || seen.future_replicas().next().is_some() {
        directory_moves::finish(cluster, &directories).await?;
    }
    Ok(true)
}

/// Names the moves that are stuck, and cancels those of this run that have met corrupt records.
async fn diagnose(
    cluster: &mut Cluster,
    history: &mut History,
    moves: &[Move],
    is_own: bool,
) -> Result<(), String> {
    let ids: BTreeSet<_> = moves.iter().map(|one| &one.id).collect();
    let (mut running, _) = status::observe(cluster, history).await?;
    running.retain(|one| ids.contains(&one.id));
    status::problems(running.iter()).iter().for_each(|problem| remark(problem));
    let hopeless =
        running.into_iter().filter(|one| is_own && one.problem == Some(Problem::Corrupt));
    let hopeless: BTreeSet<_> = hopeless.map(|one| one.id).collect();
    alter(cluster, hopeless.into_iter().map(|id| (id, None))).await.map(drop)
}

/// Waits for these moves, and checks that every partition that still exists has its target replicas.
async fn finish(cluster: &mut Cluster, moves: &[Move], is_own: bool) -> Result<(), String> {
    let (plan, mut history) =
        (Vec::from_iter(moves.iter().map(Move::assignment)), History::default());
    let diagnose = async |cluster: &mut Cluster| {
        if let Err(why) = diagnose(cluster, &mut history, moves, is_own).await {
            print_note(&format!("cannot check whether a move is stuck: {why}"));
        }
    };
    wait_for_reassignments(cluster, Some(&plan), diagnose).await?;
    let now = current_assignments(cluster, &plan, &BTreeMap::new()).await?;
    let (mut deleted, mut failures) = (BTreeSet::new(), Vec::new());
    for Move { id: id @ (topic, index), target, .. } in moves {
        match now.get(id) {
            Some(replicas) if replicas == target => {}
            Some(_) => failures.push(format!("{topic}-{index} did not reach its target replicas")),
            None => _ = deleted.insert(topic),
        }
    }
    for topic in deleted {
        print_note(&format!(
            "topic {topic} was deleted, or is hidden by the ACLs; its moves are not checked"
        ));
    }
    join_failures(failures)
}
