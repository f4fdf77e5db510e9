//! The `weir cluster reassign` command, which generates, executes, verifies and cancels partition
//! reassignments.
//!
//! Plans use the JSON format of `kafka-reassign-partitions`.

use super::known::{TIMEOUT_MS, all_partitions, print_note, registered};
use super::plan_dirs;
use super::plan_file::{LogDirs, Plan};
use super::progress::Progress;
use super::spread::{Brokers, PartitionAssignment, spread};
use super::throttle;
use crate::failures::{format_error, join_failures};
use crate::offsets::Partition;
use crate::sizes::{self, Sizes};
use crate::units;
use crate::view::{Format, View, print_json_text, print_line};
use clap::{Args, Subcommand};
use client::{Cluster, within};
use model::ErrorCode;
use runtime::{clock, timer};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, DescribeClusterBroker,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of Metadata polls while a broker has not yet applied a completed
/// reassignment.
const POLLS_MAX: usize = 6;
/// A progress line omits the sizes if the brokers take longer than this to report them.
const SIZES_WITHIN: Duration = Duration::from_secs(2);

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Generate a balanced, rack-aware reassignment plan that moves few replicas
    Plan {
        /// Target brokers; omit a broker to drain it, or include a new one to fill it
        #[arg(long, required = true, value_delimiter = ',', value_name = "ID[,...]")]
        brokers: Vec<i32>,
        /// Topic to reassign; may be repeated (default: all topics)
        #[arg(long)]
        topic: Vec<String>,
        /// New replication factor (default: unchanged)
        #[arg(long)]
        replication_factor: Option<usize>,
        /// Write the plan to this file (default: standard output)
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Start the reassignments of a plan; the partitions stay available
    Execute {
        /// Reassignment plan in JSON
        plan: PathBuf,
        /// Write a rollback plan to this file; a file with a different plan is never overwritten
        #[arg(long, value_name = "FILE")]
        undo: Option<PathBuf>,
        /// Limit reassignment traffic from and to each broker to this rate, such as 50MB; `verify`
        /// removes the throttle
        #[arg(long, value_name = "BYTES/S", value_parser = units::rate)]
        throttle: Option<u64>,
    },
    /// Show reassignments in progress, check a plan, and remove its throttle once it is complete
    Verify {
        /// Reassignment plan in JSON
        plan: Option<PathBuf>,
        /// Wait until the reassignments finish
        #[arg(long)]
        wait: bool,
    },
    /// Cancel reassignments in progress and restore the original replicas
    Cancel(Which),
}

#[derive(Args)]
pub(crate) struct Which {
    /// Cancel only the reassignments in this plan
    plan: Option<PathBuf>,
}

pub(super) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::Plan { brokers, topic, replication_factor, out } => {
            let plan =
                Plan::from(generate_plan(cluster, &brokers, topic, replication_factor).await?);
            match out {
                Some(path) => plan.write(&path),
                None => {
                    print_json_text(&plan.text());
                    Ok(())
                }
            }
        }
        Verb::Execute { plan, undo, throttle } => {
            let done = execute(cluster, &Plan::read(&plan)?, undo.as_deref(), throttle).await?;
            print_line(&format!(
                "{done} partitions are being reassigned; see `weir cluster reassign verify {}`",
                plan.display()
            ));
            Ok(())
        }
        Verb::Verify { plan, wait } => {
            let plan = plan.map(|plan| Plan::read(&plan)).transpose()?;
            verify(cluster, plan.as_ref(), wait, format).await
        }
        Verb::Cancel(Which { plan }) => {
            let plan = plan.map(|plan| Plan::read(&plan)).transpose()?;
            cancel(cluster, plan.as_ref().map(|plan| &*plan.partitions)).await
        }
    }
}

/// Computes the reassignments that balance replicas over the brokers in `ids`, and prints an
/// estimate of the data to move.
pub(super) async fn generate_plan(
    cluster: &mut Cluster,
    ids: &[i32],
    topics: Vec<String>,
    replication_factor: Option<usize>,
) -> Result<Vec<PartitionAssignment>, String> {
    let (_, known) = registered(cluster).await?;
    let mut brokers = Brokers::new();
    for id in ids {
        let found = known.iter().find(|broker| broker.broker_id == *id && !broker.is_fenced);
        let found = found.ok_or_else(|| format!("broker {id} does not exist or is fenced"))?;
        brokers.insert(*id, found.rack.clone());
    }
    let all = all_partitions(cluster, topics).await?;
    let moving = ongoing(cluster).await?;
    // A reassignment to a shadow replica never completes, so its partition is left out of the plan.
    let (waiting, all): (Vec<_>, Vec<_>) = all.iter().partition(|(id, _)| {
        moving.get(*id).is_some_and(|one| !shadows_of(one, &known).is_empty())
    });
    if !waiting.is_empty() {
        print_note(&format!(
            "{} partitions are left out because they are being reassigned to a shadow or a fenced \
             broker; cancel those reassignments to move them",
            waiting.len()
        ));
    }
    let placed = all.into_iter().map(|(id, one)| PartitionAssignment {
        topic: id.0.clone(),
        partition: id.1,
        // Start from the target of a reassignment in progress, so that its data is not moved twice.
        replicas: match moving.get(id) {
            Some([replicas, _, going]) => without(replicas, going),
            None => one.replica_nodes.clone(),
        },
    });
    let placed: Vec<PartitionAssignment> = placed.collect();
    let most = replication_factor
        .or_else(|| placed.iter().map(|one| one.replicas.len()).max())
        .unwrap_or(1);
    if replication_factor == Some(0) || most > brokers.len() {
        return Err(format!(
            "replication factor {most} exceeds the {} brokers; list more brokers",
            brokers.len()
        ));
    }
    let wanted = spread(&placed, &brokers, replication_factor);
    changes_of(cluster, &placed, wanted).await
}

/// The assignments in `wanted` that differ from `placed`. It prints an estimate of the data to move.
async fn changes_of(
    cluster: &mut Cluster,
    placed: &[PartitionAssignment],
    wanted: Vec<PartitionAssignment>,
) -> Result<Vec<PartitionAssignment>, String> {
    let targets = placed
        .iter()
        .zip(&wanted)
        .flat_map(|(before, after)| without(&after.replicas, &before.replicas));
    plan_dirs::check_cordons(cluster, &targets.collect()).await?;
    let (sizes, failures) = sizes::by_broker(cluster).await;
    join_failures(failures)?;
    let (mut moved, mut new, mut bytes) = (Vec::new(), 0, Some(0));
    for (before, after) in placed.iter().zip(wanted) {
        let added = after.replicas.iter().filter(|id| !before.replicas.contains(id)).count();
        let key = (before.topic.clone(), before.partition);
        let size = if added > 0 { sizes::largest(&sizes, &key) } else { Some(0) };
        (new, bytes) = (new + added, bytes.zip(size).map(|(sum, size)| sum + added as i64 * size));
        if after != *before {
            moved.push(after);
        }
    }
    print_note(&format!(
        "{} of {} partitions change; {new} replicas are added, {}",
        moved.len(),
        placed.len(),
        bytes.map_or("of unknown size".to_owned(), |bytes| format!(
            "about {} MB",
            bytes / 1_000_000
        ))
    ));
    Ok(moved)
}

/// The maximum number of reassignments per request. Each request becomes one batch in the metadata
/// log.
const MOVES_AT_ONCE: usize = 5_000;

/// Submits these reassignments and returns the number accepted. `None` as the replica list cancels
/// a reassignment.
async fn alter(
    cluster: &mut Cluster,
    moves: impl Iterator<Item = (Partition, Option<Vec<i32>>)>,
) -> Result<usize, String> {
    let (mut moves, mut done, mut failures) = (moves.peekable(), 0, Vec::new());
    while moves.peek().is_some() {
        match alter_some(cluster, moves.by_ref().take(MOVES_AT_ONCE), &mut failures).await {
            Ok(more) => done += more,
            Err(why) if done == 0 && failures.is_empty() => return Err(why),
            Err(why) => {
                failures.push(format!(
                    "the request failed after it was applied to {done} partitions: {why}"
                ));
                break;
            }
        }
    }
    join_failures(failures).map(|()| done)
}

/// Sends one request. Returns the number of accepted reassignments and adds the rejected ones to
/// `failures`.
async fn alter_some(
    cluster: &mut Cluster,
    moves: impl Iterator<Item = (Partition, Option<Vec<i32>>)>,
    failures: &mut Vec<String>,
) -> Result<usize, String> {
    let mut topics: BTreeMap<String, Vec<ReassignablePartition>> = BTreeMap::new();
    for ((topic, partition_index), replicas) in moves {
        let partition = ReassignablePartition { partition_index, replicas };
        topics.entry(topic).or_default().push(partition);
    }
    let topic = |(name, partitions)| ReassignableTopic { name, partitions };
    let topics = topics.into_iter().map(topic).collect();
    let request =
        AlterPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics, ..Default::default() };
    let response: AlterPartitionReassignmentsResponse =
        cluster.request_controller(&request).await?;
    if response.error_code != 0 {
        return Err(format_error(
            "reassign",
            response.error_code,
            response.error_message.as_deref(),
        ));
    }
    let mut done = 0;
    for topic in response.responses {
        for one in topic.partitions {
            let name = format!("{}-{}", topic.name, one.partition_index);
            match ErrorCode::from_code(one.error_code) {
                ErrorCode::None => done += 1,
                ErrorCode::NoReassignmentInProgress => {}
                _ => {
                    failures.push(format_error(&name, one.error_code, one.error_message.as_deref()))
                }
            }
        }
    }
    Ok(done)
}

pub(super) async fn execute(
    cluster: &mut Cluster,
    Plan { partitions: plan, log_dirs }: &Plan,
    undo: Option<&Path>,
    rate: Option<u64>,
) -> Result<usize, String> {
    let topics: BTreeSet<&String> = plan.iter().map(|one| &one.topic).collect();
    let topics: Vec<String> = topics.into_iter().cloned().collect();
    let now =
        if topics.is_empty() { BTreeMap::new() } else { all_partitions(cluster, topics).await? };
    let (moving, (_, brokers)) = (ongoing(cluster).await?, registered(cluster).await?);
    let mut before = Vec::new();
    for one in plan {
        let known = now.get(&(one.topic.clone(), one.partition));
        // A shadow broker is permanently fenced. A plan may add a replica on it, but must not
        // replace another replica with it.
        let only_adds =
            known.is_some_and(|known| without(&known.replica_nodes, &one.replicas).is_empty());
        let serves =
            |id: &&i32| brokers.iter().any(|b| b.broker_id == **id && (only_adds || !b.is_fenced));
        if let Some(away) = one.replicas.iter().find(|id| !serves(id)) {
            return Err(format!(
                "the plan assigns {}-{} to broker {away}, which is fenced or unknown; no \
                 reassignment was started",
                one.topic, one.partition
            ));
        }
        let known = known.ok_or_else(|| {
            format!("{}-{}: the partition does not exist", one.topic, one.partition)
        })?;
        let replicas = match moving.get(&(one.topic.clone(), one.partition)) {
            // Replicas that are still being added are incomplete, so they are neither a replication
            // source nor a rollback target.
            Some([replicas, coming, _]) => without(replicas, coming),
            None => known.replica_nodes.clone(),
        };
        before.push(PartitionAssignment { replicas, ..one.clone() });
    }
    let dirs_before = plan_dirs::check(cluster, log_dirs).await;
    let dirs_before = dirs_before.map_err(|why| format!("{why}; no reassignment was started"))?;
    if let Some(path) = undo {
        Plan { partitions: before.clone(), log_dirs: dirs_before }.write_undo(path)?;
    }
    let begun = submit(cluster, &before, plan, rate, &moving).await?;
    plan_dirs::apply(cluster, log_dirs).await.map(|()| begun)
}

/// Sets the throttle and starts the reassignments. After a failure, it undoes both.
async fn submit<T>(
    cluster: &mut Cluster,
    before: &[PartitionAssignment],
    plan: &[PartitionAssignment],
    rate: Option<u64>,
    moving: &BTreeMap<Partition, T>,
) -> Result<usize, String> {
    let moves =
        plan.iter().map(|one| ((one.topic.clone(), one.partition), Some(one.replicas.clone())));
    let begin = async {
        if let Some(rate) = rate {
            throttle::begin(cluster, before, plan, rate).await?;
        }
        alter(cluster, moves).await
    };
    let begun = begin.await;
    if begun.is_err() {
        cancel_started(cluster, plan, moving).await;
    }
    if begun.is_err()
        && rate.is_some()
        && let Err(why) = end_throttle(cluster, plan.iter().map(|one| &one.topic)).await
    {
        print_note(&format!(
            "a throttle may remain; remove it with `reassign verify PLAN`, or repeat the \
             `balance` command: {why}"
        ));
    }
    begun
}

/// Cancels the moves that a failed `execute` has started. Those that were `moving` before it stay.
async fn cancel_started<T>(
    cluster: &mut Cluster,
    plan: &[PartitionAssignment],
    moving: &BTreeMap<Partition, T>,
) {
    let ids = plan.iter().map(|one| (one.topic.clone(), one.partition));
    let cancelled = async {
        let started = ongoing(cluster).await?;
        let started = ids.filter(|id| started.contains_key(id) && !moving.contains_key(id));
        alter(cluster, started.map(|id| (id, None))).await
    };
    match cancelled.await {
        Ok(0) => {}
        Ok(count) => print_note(&format!("cancelled the {count} reassignments that had started")),
        Err(why) => print_note(&format!(
            "some reassignments may have started; see `reassign verify`: {why}"
        )),
    }
}

fn without(replicas: &[i32], others: &[i32]) -> Vec<i32> {
    replicas.iter().filter(|id| !others.contains(id)).copied().collect()
}

/// Returns the reassignments in progress, each as its replicas, adding replicas and removing
/// replicas.
pub(super) async fn ongoing(
    cluster: &mut Cluster,
) -> Result<BTreeMap<Partition, [Vec<i32>; 3]>, String> {
    let request = ListPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics: None };
    let response: ListPartitionReassignmentsResponse = cluster.request_controller(&request).await?;
    if response.error_code != 0 {
        return Err(format_error(
            "reassign",
            response.error_code,
            response.error_message.as_deref(),
        ));
    }
    let mut found = BTreeMap::new();
    for topic in response.topics {
        for one in topic.partitions {
            let id = (topic.name.clone(), one.partition_index);
            found.insert(id, [one.replicas, one.adding_replicas, one.removing_replicas]);
        }
    }
    Ok(found)
}

/// Returns the fenced brokers that a reassignment adds without removing any replica. They are
/// presumed to be shadow replicas, which the protocol does not identify.
fn shadows_of([_, coming, going]: &[Vec<i32>; 3], brokers: &[DescribeClusterBroker]) -> Vec<i32> {
    let is_fenced = |id: &&i32| brokers.iter().any(|one| one.broker_id == **id && one.is_fenced);
    coming.iter().filter(|id| going.is_empty() && is_fenced(id)).copied().collect()
}

/// Returns each partition that has shadow replicas, with those brokers.
pub(super) async fn shadow_replicas(
    cluster: &mut Cluster,
    brokers: &[DescribeClusterBroker],
) -> Result<BTreeMap<Partition, Vec<i32>>, String> {
    if brokers.iter().all(|one| !one.is_fenced) {
        return Ok(BTreeMap::new());
    }
    let all = ongoing(cluster).await?.into_iter().map(|(id, one)| (id, shadows_of(&one, brokers)));
    Ok(all.filter(|(_, shadows)| !shadows.is_empty()).collect())
}

/// Returns the target assignments of the reassignments in progress, except those to a shadow
/// replica, which never complete.
pub(super) async fn ongoing_targets(
    cluster: &mut Cluster,
    brokers: &[DescribeClusterBroker],
) -> Result<Vec<PartitionAssignment>, String> {
    let all = ongoing(cluster).await?.into_iter();
    let placed = |((topic, partition), [replicas, _, going]): (Partition, [Vec<i32>; 3])| {
        PartitionAssignment { topic, partition, replicas: without(&replicas, &going) }
    };
    Ok(all.filter(|(_, one)| shadows_of(one, brokers).is_empty()).map(placed).collect())
}

/// Returns the partitions in `moving` that the plan covers, or all of them if there is no plan.
fn of_plan<T>(
    moving: &BTreeMap<Partition, T>,
    plan: Option<&[PartitionAssignment]>,
) -> Vec<Partition> {
    let Some(plan) = plan else { return moving.keys().cloned().collect() };
    let all = plan.iter().map(|one| (one.topic.clone(), one.partition));
    all.filter(|id| moving.contains_key(id)).collect()
}

/// Removes the throttle of these topics, except for topics that still have a reassignment in
/// progress.
pub(super) async fn end_throttle<'t>(
    cluster: &mut Cluster,
    topics: impl Iterator<Item = &'t String>,
) -> Result<(), String> {
    let mut topics: BTreeSet<String> = topics.cloned().collect();
    ongoing(cluster).await?.keys().for_each(|(topic, _)| _ = topics.remove(topic));
    throttle::end(cluster, &topics).await
}

/// Waits until none of the plan's partitions is being reassigned. Other reassignments are ignored,
/// because some, such as those to a shadow replica, never complete.
async fn wait_for_reassignments(
    cluster: &mut Cluster,
    plan: Option<&[PartitionAssignment]>,
) -> Result<(), String> {
    let mut progress = Progress::default();
    loop {
        let all = ongoing(cluster).await?;
        let moving = of_plan(&all, plan);
        if moving.is_empty() {
            return Ok(());
        }
        if progress.is_due(clock::now()) {
            let sizes = within(SIZES_WITHIN, sizes::by_broker(cluster)).await;
            let sizes = sizes.filter(|(_, failures)| failures.is_empty()).map(|(sizes, _)| sizes);
            let left_in = |sizes: &Sizes| {
                let left = |id: &Partition| bytes_left(sizes, id, &all[id][1]);
                moving.iter().map(left).sum::<Option<i64>>()
            };
            let details = progress.describe(clock::now(), sizes.as_ref().and_then(left_in));
            print_note(&format!("{} partitions are being reassigned{details}", moving.len()));
        }
        timer::sleep(POLL_INTERVAL).await;
    }
}

/// The bytes by which the new replicas are smaller than the largest one, if any size is known.
fn bytes_left(sizes: &Sizes, id: &Partition, adding: &[i32]) -> Option<i64> {
    let full = sizes::largest(sizes, id)?;
    let copied = |broker: &i32| sizes.get(broker).and_then(|replicas| replicas.get(id)).copied();
    Some(adding.iter().map(|broker| full - copied(broker).unwrap_or(0)).sum())
}

/// Waits for a started plan to finish, removes its throttle, and checks that every partition has
/// its target replicas.
pub(super) async fn finish_plan(
    cluster: &mut Cluster,
    plan: &[PartitionAssignment],
) -> Result<(), String> {
    wait_for_reassignments(cluster, Some(plan)).await?;
    end_throttle(cluster, plan.iter().map(|one| &one.topic)).await?;
    let now = current_assignments(cluster, plan, &BTreeMap::new()).await?;
    let differs = |one: &&PartitionAssignment| {
        now.get(&(one.topic.clone(), one.partition)) != Some(&one.replicas)
    };
    let differ = plan.iter().filter(differs);
    let name = |one: &PartitionAssignment| {
        format!("{}-{} did not reach its target replicas", one.topic, one.partition)
    };
    join_failures(differ.map(name).collect())
}

async fn verify(
    cluster: &mut Cluster,
    whole: Option<&Plan>,
    wait: bool,
    format: Format,
) -> Result<(), String> {
    let (plan, none) = (whole.map(|plan| &*plan.partitions), LogDirs::new());
    let log_dirs = whole.map_or(&none, |plan| &plan.log_dirs);
    if wait {
        wait_for_reassignments(cluster, plan).await?;
        while plan_dirs::is_any_moving(cluster, log_dirs).await? {
            timer::sleep(POLL_INTERVAL).await;
        }
    }
    let moving = ongoing(cluster).await?;
    let mut view = View::new(&["TOPIC", "PARTITION", "STATE", "REPLICAS", "ADDING", "REMOVING"])
        .legacy_key("ADDING", "coming")
        .legacy_key("REMOVING", "going")
        .term("STATE", "moves", "in progress");
    let mut rest = Vec::new();
    for ((topic, partition), [replicas, coming, going]) in &moving {
        view.row(vec![
            json!(topic),
            json!(partition),
            json!("moves"),
            json!(replicas),
            json!(coming),
            json!(going),
        ]);
    }
    if let Some(plan) = plan {
        let all = current_assignments(cluster, plan, &moving).await?;
        for one in plan {
            let key = (one.topic.clone(), one.partition);
            if moving.contains_key(&key) {
                rest.push(format!("{}-{} is being reassigned", key.0, key.1));
                continue;
            }
            let replicas = all.get(&key);
            let state = if replicas == Some(&one.replicas) { "done" } else { "differs" };
            if state == "differs" {
                rest.push(format!("the replicas of {}-{} do not match the plan", key.0, key.1));
            }
            let none = Vec::<i32>::new();
            view.row(vec![
                json!(key.0),
                json!(key.1),
                json!(state),
                json!(replicas),
                json!(none),
                json!(none),
            ]);
        }
    }
    view.show(format);
    if let Some(plan) = plan {
        end_throttle(cluster, plan.iter().map(|one| &one.topic)).await?;
    }
    rest.extend(plan_dirs::misplaced(cluster, log_dirs).await?);
    join_failures(rest)
}

/// Returns the replicas of every partition. It retries briefly while they differ from the plan,
/// because the broker's metadata may lag the controller.
async fn current_assignments(
    cluster: &mut Cluster,
    plan: &[PartitionAssignment],
    moving: &BTreeMap<Partition, [Vec<i32>; 3]>,
) -> Result<BTreeMap<Partition, Vec<i32>>, String> {
    let mut looks = 1;
    loop {
        let all = all_partitions(cluster, Vec::new()).await?;
        let all: BTreeMap<Partition, Vec<i32>> =
            all.into_iter().map(|(id, known)| (id, known.replica_nodes)).collect();
        let is_as_planned = |one: &PartitionAssignment| {
            let id = (one.topic.clone(), one.partition);
            moving.contains_key(&id) || all.get(&id) == Some(&one.replicas)
        };
        if looks == POLLS_MAX || plan.iter().all(is_as_planned) {
            return Ok(all);
        }
        looks += 1;
        timer::sleep(POLL_INTERVAL).await;
    }
}

async fn cancel(cluster: &mut Cluster, plan: Option<&[PartitionAssignment]>) -> Result<(), String> {
    let stops = of_plan(&ongoing(cluster).await?, plan);
    let done = alter(cluster, stops.iter().map(|id| (id.clone(), None))).await?;
    // Also remove the throttles of planned reassignments that have completed or never started.
    let planned = plan.into_iter().flatten().map(|one| &one.topic);
    end_throttle(cluster, stops.iter().map(|(topic, _)| topic).chain(planned)).await?;
    print_line(&format!("cancelled the reassignment of {done} partitions"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_plan_ignores_reassignments_outside_the_plan() {
        let moving = BTreeMap::from([0, 1].map(|partition| (("a".to_owned(), partition), ())));
        let plan = [1, 2].map(|partition| PartitionAssignment {
            topic: "a".to_owned(),
            partition,
            replicas: vec![1],
        });
        assert_eq!(of_plan(&moving, Some(&plan)), [("a".to_owned(), 1)]);
        assert_eq!(of_plan(&moving, None).len(), 2);
    }
}
