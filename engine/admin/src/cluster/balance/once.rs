//! One run of `weir cluster balance`, and the plan of `weir cluster reassign plan`.

use super::flags::{Balance, Factor};
use super::history::History;
use super::lease;
use super::moves;
use super::observation::Observation;
use super::partition_move::Move;
use super::report::{Report, some_of};
use super::throttles::{self, Throttles};
use crate::cluster::elections;
use crate::cluster::evidence::Evidence;
use crate::cluster::known::{print_note, quorum};
use crate::cluster::plan_file::PartitionAssignment;
use crate::cluster::reassignments::{finish_plan, without};
use crate::view::{Format, print_json, print_line, warn};
use balancer::{Mobility, Role, Shortfall};
use client::Cluster;
use runtime::{clock, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time over which one run measures traffic.
const SAMPLE: Duration = Duration::from_secs(2);
/// The throttled moves of one topic that run at once. More would not fit into its replica lists.
const THROTTLED_PER_TOPIC: usize = 100;
/// The number of outdated plans after which the command fails.
const OUTDATED_MAX: usize = 5;

/// Observes the cluster twice, for the rates.
async fn observe(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<(Observation, History), String> {
    let (mut seen, mut history) = (Observation::take(cluster, topics).await?, History::default());
    if seen.disks.is_empty() {
        warn(
            "the plan knows neither sizes nor free space, which need the Describe permission on the cluster",
        );
    } else if seen.brokers.len() > 1 && seen.sizes().any(|(_, bytes)| bytes > 0) {
        history.record(clock::now(), seen.sizes());
        timer::sleep(SAMPLE).await;
        seen = Observation::take(cluster, topics).await?;
        history.record(clock::now(), seen.sizes());
    }
    let unknown: Vec<_> = seen.disks.iter().filter(|(_, disks)| disks.space.is_none()).collect();
    if !unknown.is_empty() {
        let ids = some_of(unknown.iter().map(|(id, _)| id));
        warn(&format!("broker {ids} does not report its free space, so the plan cannot check it"));
    }
    let shadowed = seen.moving.len() - seen.active_moves().count();
    if shadowed > 0 {
        print_note(&format!(
            "{shadowed} partitions are left out because they are being reassigned to a shadow or a \
             fenced broker; cancel those reassignments to move them"
        ));
    }
    Ok((seen, history))
}

/// Applies `--replication-factor`, and checks that `brokers` are enough for every partition.
/// Internal topics keep a higher factor if the brokers are enough for it.
fn set_factors(
    model: &mut balancer::Cluster,
    mut factor: Factor,
    brokers: usize,
) -> Result<(), String> {
    let too_few = |factor| format!("replication factor {factor} exceeds the {brokers} brokers");
    match factor.replication_factor {
        Some(0) => return Err("the replication factor must be at least 1".to_owned()),
        Some(new) if new > brokers => return Err(format!("{}; list more brokers", too_few(new))),
        _ => {}
    }
    let mut kept = BTreeSet::new();
    let cannot_stay = |one: &balancer::Partition| {
        one.topic.starts_with("__")
            && one.mobility != Mobility::Pinned
            && one.replication_factor > brokers
    };
    if let Some(new) = factor.replication_factor.filter(|_| !factor.lower_internal)
        && model.partitions.iter().any(cannot_stay)
    {
        factor.lower_internal = true;
        warn(&format!(
            "the plan also lowers the replication factor of internal topics to {new}, because only \
             {brokers} brokers remain; add --lower-internal to say so"
        ));
    }
    for one in model.partitions.iter_mut().filter(|one| one.mobility != Mobility::Pinned) {
        let new = factor.replication_factor.unwrap_or(one.replication_factor);
        let is_kept =
            new < one.replication_factor && one.topic.starts_with("__") && !factor.lower_internal;
        if is_kept {
            kept.insert(one.topic.clone());
        } else {
            one.replication_factor = new;
        }
        if one.replication_factor > brokers {
            return Err(format!(
                "{}: {}; list more brokers, or lower it with --replication-factor",
                one.topic,
                too_few(one.replication_factor)
            ));
        }
    }
    if !kept.is_empty() {
        print_note(&format!(
            "internal topics keep their replication factor unless you add --lower-internal: {}",
            some_of(kept.iter())
        ));
    }
    Ok(())
}

/// Fails if a plan cannot see every replica of the brokers that it drains. Other hidden replicas
/// only make the plan less even.
fn check_visible(evidence: &Evidence, is_leaving: impl Fn(i32) -> bool) -> Result<(), String> {
    evidence.check_permissions(is_leaving)?;
    evidence.check_permissions(|_| true).unwrap_or_else(|why| warn(&why));
    Ok(())
}

/// Warns of the partitions that a plan must leave on a drained broker, because they have no leader.
/// Returns whether there are any.
fn warn_of_offline(seen: &Observation, is_leaving: impl Fn(i32) -> bool) -> bool {
    let offline = seen.partitions.iter().filter(|(_, one)| one.leader_id < 0);
    let stuck = offline.filter(|(_, one)| one.replica_nodes.iter().any(|id| is_leaving(*id)));
    let names = Vec::from_iter(stuck.map(|((topic, index), _)| format!("{topic}-{index}")));
    if !names.is_empty() {
        warn(&format!("the plan cannot drain these offline partitions: {}", some_of(names.iter())));
    }
    !names.is_empty()
}

/// The assignments that balance these topics, or all, over the brokers in `ids`.
pub(crate) async fn plan_for_brokers(
    cluster: &mut Cluster,
    ids: &[i32],
    topics: &[String],
    mut factor: Factor,
) -> Result<Vec<PartitionAssignment>, String> {
    let (seen, history) = observe(cluster, topics).await?;
    if let Some(id) = ids.iter().find(|id| !seen.is_unfenced(**id)) {
        return Err(format!("broker {id} does not exist or is fenced"));
    }
    if let Some(id) = ids.iter().find(|id| seen.is_cordoned(**id)) {
        return Err(format!(
            "broker {id} is cordoned; leave it out of --brokers, or unset its cordoned.log.dirs"
        ));
    }
    if topics.is_empty() {
        check_visible(&Evidence::gather(cluster).await?, |id| !ids.contains(&id))?;
    }
    let mut model = seen
        .model(&history, |id| if ids.contains(&id) { Role::Open } else { seen.leaving_role(id) });
    // Naming a topic is asking for it.
    factor.lower_internal |= !topics.is_empty();
    set_factors(&mut model, factor, ids.iter().collect::<BTreeSet<_>>().len())?;
    let plan = balancer::plan(&model, None);
    let report = Report { cluster: &model, plan: &plan, rate: None };
    if let Some(no_room) = plan.shortfalls.iter().find(|one| matches!(one, Shortfall::NoRoom(_))) {
        return Err(report.describe(no_room));
    }
    warn_of_offline(&seen, |id| !ids.contains(&id));
    report.warnings().iter().for_each(|warning| warn(warning));
    print_note(&report.summary(!seen.disks.is_empty()));
    Ok(Move::of(&seen, &model, &plan).iter().map(Move::assignment).collect())
}

fn model_for(
    seen: &Observation,
    history: &History,
    args: &Balance,
) -> Result<balancer::Cluster, String> {
    let missing = seen.missing_brokers();
    let is_known =
        |id: &&i32| missing.contains(id) || seen.brokers.iter().any(|one| one.broker_id == **id);
    if let Some(id) = args.without.iter().find(|id| !is_known(id)) {
        return Err(format!("broker {id} does not exist"));
    }
    // A fenced broker may only be restarting. Draining it by accident would force all its data to
    // be replicated again.
    if let Some(id) = missing.iter().find(|id| !args.without.contains(id)) {
        return Err(format!("broker {id} is fenced; start it, or drain it with --without {id}"));
    }
    let role =
        |id| if args.without.contains(&id) { seen.leaving_role(id) } else { seen.default_role(id) };
    let mut model = seen.model(history, role);
    // A cordoned broker that cannot be drained keeps its replicas, and the plan says so.
    let staying = model
        .brokers
        .iter()
        .filter(|one| seen.is_unfenced(one.id) && !args.without.contains(&one.id));
    let staying = staying.count();
    set_factors(&mut model, args.factor, staying)?;
    Ok(model)
}

/// Prints a line of text, on standard error if standard output carries JSON.
fn say(format: Format, line: &str) {
    if format == Format::Json { print_note(line) } else { print_line(line) }
}

fn show(report: &Report<'_>, seen: &Observation, format: Format) {
    match format {
        Format::Table => report.tables().lines().for_each(print_line),
        Format::Json => print_json(&report.json()),
    }
    report.warnings().iter().for_each(|warning| warn(warning));
    print_note(&report.summary(!seen.disks.is_empty()));
}

pub(crate) async fn run(
    cluster: &mut Cluster,
    args: Balance,
    format: Format,
) -> Result<(), String> {
    let (mut outdated, mut has_moved) = (0, false);
    loop {
        let (seen, history) = observe(cluster, &[]).await?;
        let model = model_for(&seen, &history, &args)?;
        let plan = balancer::plan(&model, None);
        let report = Report { cluster: &model, plan: &plan, rate: args.throttle };
        if !(has_moved && plan.changes.is_empty()) {
            show(&report, &seen, format);
        }
        let in_progress = seen.active_moves().count();
        if !args.execute {
            let evidence = Evidence::gather(cluster).await?;
            check_visible(&evidence, |id| args.without.contains(&id) || seen.is_cordoned(id))?;
            let is_stuck = warn_of_offline(&seen, |id| args.without.contains(&id));
            if is_stuck || plan.changes.is_empty() && in_progress == 0 && !args.without.is_empty() {
                evidence.check_drained(&args.without)?;
            }
            say(
                format,
                &match in_progress {
                    _ if !plan.changes.is_empty() => {
                        "add --execute to start the reassignment".to_owned()
                    }
                    0 => "no partition needs to move".to_owned(),
                    moving => format!(
                        "{moving} partitions are being reassigned; --execute waits for them"
                    ),
                },
            );
            return Ok(());
        }

        if !has_moved && outdated == 0 && seen.has_groups() && lease::is_watched(cluster).await {
            warn(
                "a watcher balances this cluster, and fills a drained broker again unless it is cordoned",
            );
        }
        let moves = Move::of(&seen, &model, &plan);
        let is_idle = moves.is_empty() && in_progress == 0;
        if !execute(cluster, &seen, moves, args.throttle).await? {
            outdated += 1;
            if outdated == OUTDATED_MAX {
                return Err(
                    "the assignments keep changing; wait for other reassignments, and try again"
                        .to_owned(),
                );
            }
            print_note("the assignments have changed meanwhile, so a new plan follows");
            continue;
        }
        has_moved |= !is_idle;
        // Completed moves free space, and make their partitions movable again.
        let lacks_room = plan.shortfalls.iter().any(|one| matches!(one, Shortfall::NoRoom(_)));
        if is_idle || !(lacks_room || in_progress > 0) {
            let unmet = plan.shortfalls.iter().find(|one| matches!(one, Shortfall::NoRoom(_)));
            return conclude(cluster, &args, &seen, has_moved, format)
                .await
                .and_then(|()| unmet.map_or(Ok(()), |no_room| Err(report.describe(no_room))));
        }
    }
}

/// Runs the moves, and waits for them and for those in progress. Returns false if they are outdated.
async fn execute(
    cluster: &mut Cluster,
    seen: &Observation,
    moves: Vec<Move>,
    rate: Option<u64>,
) -> Result<bool, String> {
    let planned: BTreeSet<_> = moves.iter().map(|one| &one.id).collect();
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
        throttles::begin(cluster, &own.cloned().collect::<Vec<_>>(), rate).await?;
    }
    let mut waves: BTreeMap<usize, Vec<Move>> = BTreeMap::new();
    for topic in moves.chunk_by(|a, b| a.id.0 == b.id.0) {
        let size = if rate.is_some() { THROTTLED_PER_TOPIC } else { topic.len() };
        for (wave, some) in topic.chunks(size).enumerate() {
            waves.entry(wave).or_default().extend_from_slice(some);
        }
    }
    let assignments = |moves: &[Move]| moves.iter().map(Move::assignment).collect::<Vec<_>>();
    for wave in waves.values() {
        if !moves::start(cluster, seen, wave, rate, || true).await? {
            return Ok(false);
        }
        let finished = finish_plan(cluster, &assignments(wave)).await;
        finished.and(moves::release_throttles(cluster, seen).await)?;
    }
    if !in_progress.is_empty() {
        finish_plan(cluster, &assignments(&in_progress)).await?;
    }
    // An interrupted run may have left throttles, also of moves that have completed since.
    if waves.is_empty() && !seen.disks.is_empty() || !in_progress.is_empty() {
        moves::release_throttles(cluster, seen).await?;
    }
    Ok(true)
}

/// Elects the preferred leaders, and checks that the drained brokers are empty.
async fn conclude(
    cluster: &mut Cluster,
    args: &Balance,
    seen: &Observation,
    has_moved: bool,
    format: Format,
) -> Result<(), String> {
    let (evidence, mut elected) = (Evidence::gather(cluster).await?, Ok(()));
    if has_moved {
        let count = elections::elect_preferred(cluster, &evidence.partitions, |_| true).await;
        elected = count.map(|count| say(format, &format!("{count} partitions have a new leader")));
    }
    check_visible(&evidence, |id| args.without.contains(&id) || seen.is_cordoned(id))?;
    for broker in seen.brokers.iter().map(|one| one.broker_id) {
        say(format, &format!("broker {broker}: {} replicas", evidence.replicas_on(broker)));
    }
    if !args.without.is_empty() {
        evidence.check_drained(&args.without)?;
    }
    let voters = quorum(cluster).await?.map_or(Vec::new(), |quorum| quorum.current_voters);
    for id in args.without.iter().filter(|id| voters.iter().any(|one| one.replica_id == **id)) {
        print_note(&format!(
            "controller {id} is still a voter; run `weir cluster remove-controller {id}` before \
             you decommission it"
        ));
    }
    elected.map_err(|why| {
        format!("the replicas have moved, but run `weir cluster elect-leaders` again: {why}")
    })
}
