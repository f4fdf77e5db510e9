//! The steps of a restore from the bucket: read the source cluster's state, fence that cluster, and
//! write the restored broker's data directory.

use crate::cut::Cut;
use crate::fencing::Takeover;
use crate::group_offsets::{self, Coordinator, Restored};
use crate::liveness;
use crate::plan::Plan;
use crate::report::{Loss, RestoreReport, RestoredPartition};
use crate::source::{Source, open_bucket};
use crate::survey::{CONCURRENCY, Extent, Survey};
use crate::target::{self, Target};
use config::Config;
use metadata::topic_settings::is_internal;
use model::{Offset, TopicPartition};
use remote_storage::Layout;
use remote_storage::commit_history::CommitHistory;
use remote_storage::concurrent::for_each;
use remote_storage::cut::history_key;
use remote_storage::failure::Failure;
use remote_storage::holdings::restore_key;
use remote_storage::snapshot_format::{ClusterEntry, MetadataEntry};
use remote_storage::snapshot_slot::{metadata_key, offsets_key};
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};

/// The choices of `weir remote restore`.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// The id of the source cluster. It may be omitted if the bucket has only one.
    pub source_cluster: Option<String>,
    /// The topics to leave out. Their objects stay in the bucket.
    pub skipped_topics: Vec<String>,
    /// The deleted topics to bring back, by name or id.
    pub undeleted_topics: Vec<String>,
    /// Whether to restore every uploaded record, instead of ending all partitions at a common time
    /// at which their transactions are consistent.
    pub latest: bool,
    /// What the restore may change.
    pub mode: RestoreMode,
    /// Decides whether the source cluster is fenced although the bucket has faults. Without it, the
    /// restore goes ahead.
    pub consent: Option<Consent>,
}

/// Fails unless the operator accepts these losses.
pub type Consent = fn(&[String]) -> Result<(), String>;

/// The kinds of losses that a repair of the bucket may avoid, but only before the restore.
const AVOIDABLE: [&str; 5] =
    ["missing_objects", "unreadable_offsets", "producer_state", "offsets_snapshots", "older_store"];

/// What a restore may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoreMode {
    /// The restore changes nothing, and only reports what it would do.
    DryRun,
    /// The restore writes the data directory of a broker that only reads the bucket. The source
    /// cluster is not fenced.
    Rehearse,
    /// The restore fences the source cluster, and fails instead if that cluster is running.
    #[default]
    IfStopped,
    /// The restore fences the source cluster, even if that cluster is running.
    Force,
}

type Extents = BTreeMap<TopicPartition, Extent>;

/// Writes the first log directory of `config` from the bucket, and fences the source cluster.
///
/// # Errors
/// One line with the cause, which also says if the source cluster may be fenced already.
pub async fn restore(config: &Config, options: &RestoreOptions) -> Result<RestoreReport, String> {
    let text = |failure: Failure| failure.to_string();
    let (bucket, store) = open_bucket(config)?;
    if config.shadow.is_some() {
        return Err("a restored broker cannot be a shadow; remove weir.shadow.of".to_owned());
    }
    target::check_empty(config).map_err(|error| error.to_string())?;
    let source = Source::find(bucket, options.source_cluster.as_deref()).await;
    let source = source.map_err(|failure| match failure {
        Failure::Corrupt(key) => {
            format!("{key} is missing or corrupt; recover an earlier version of the object")
        }
        failure => text(failure),
    })?;
    let source = Source { allows_late: options.latest, ..source };
    check_new_cluster_id(config, &source).await.map_err(text)?;
    source.archive.identity().await.map_err(|failure| match failure {
        Failure::Corrupt(key) => format!(
            "{key} is corrupt; run `weir remote repair --source-cluster {} --store-id {} --execute`",
            source.owner.cluster_id,
            remote_storage::Identity::random_id()
        ),
        failure => text(failure),
    })?;
    let survey = Survey::take(&source, &options.skipped_topics, &options.undeleted_topics)
        .await
        .map_err(text)?;
    let mut report = RestoreReport {
        dry_run: options.mode == RestoreMode::DryRun,
        rehearsal: options.mode == RestoreMode::Rehearse,
        store,
        source_cluster_id: source.owner.cluster_id.clone(),
        cluster_id: config.cluster_id.clone(),
        generation: source.owner.generation.saturating_add(1),
        directory: config.data_dirs[0].display().to_string(),
        metadata_age_ms: clock::unix_ms().saturating_sub(survey.taken_ms).max(0),
        ..RestoreReport::default()
    };
    let plan = Plan::of(&survey, &config.set, &mut report)?;
    let cut = match options.latest {
        true => Cut::default(),
        false => Cut::read(&source, &plan).await.map_err(text)?,
    };
    // Computing the offset ranges now also finds errors that would stop the restore halfway.
    let extents = extents_at(&source, &survey, &plan, &cut).await.map_err(text)?;
    if report.dry_run {
        describe((&source, &survey, &cut), &plan, &extents, &mut report);
    } else {
        if !report.rehearsal {
            let losses = || avoidable_losses((&source, &survey, &cut), &plan, &extents);
            options.consent.map_or(Ok(()), |consent| consent(&losses()))?;
            source.archive.bucket.probe("probe/").await.map_err(|error| error.to_string())?;
        }
        if options.mode == RestoreMode::IfStopped {
            liveness::check_stopped(&source).await.map_err(text)?;
        }
        let target = Target::create(config).await.map_err(|error| error.to_string())?;
        report.cluster_id = Some(target.cluster_id().to_owned());
        let executed = Box::pin(execute((&source, &survey, cut), plan, target, &mut report)).await;
        executed.map_err(|failure| match report.rehearsal {
            true => format!("{failure}; the bucket is unchanged, so run the rehearsal again"),
            false => format!(
                "{failure}; cluster {} may be fenced already, so run the restore again",
                source.owner.cluster_id
            ),
        })?;
    }
    add_general_losses(config, options, survey, &mut report);
    Ok(report)
}

/// One line for each loss that a fault of the bucket would cause.
fn avoidable_losses(
    state: (&Source, &Survey, &Cut),
    plan: &Plan,
    extents: &Extents,
) -> Vec<String> {
    let mut preview = RestoreReport::default();
    describe(state, plan, extents, &mut preview);
    let line = |Loss { message, names, .. }: &Loss| match &names[..] {
        [] => (*message).to_owned(),
        [only] => format!("{message} ({only})"),
        [first, rest @ ..] => {
            format!("{message} ({first}, and {} more that --dry-run lists)", rest.len())
        }
    };
    preview.not_restored.iter().filter(|loss| AVOIDABLE.contains(&loss.kind)).map(line).collect()
}

/// Fails if the bucket already knows the configured cluster id, unless an interrupted restore into
/// this directory used it. Two clusters with one id would both treat the bucket as their own.
async fn check_new_cluster_id(config: &Config, source: &Source) -> Result<(), Failure> {
    let Some(id) = &config.cluster_id else { return Ok(()) };
    let is_used = *id == source.owner.cluster_id
        || source.archive.bucket.get(&Layout::of(id).owner()).await?.is_some();
    if is_used && target::interrupted_cluster_id(config).await.as_ref() != Some(id) {
        return Err(Failure::Mismatch(format!(
            "weir.cluster.id (CLUSTER_ID) is {id}, which the bucket already knows; a restored \
             cluster needs a new id, so change or remove the setting"
        )));
    }
    Ok(())
}

/// The offset range of each tiered partition at the restore point (the time as of which
/// transactions are restored).
async fn extents_at(
    source: &Source,
    survey: &Survey,
    plan: &Plan,
    cut: &Cut,
) -> Result<Extents, Failure> {
    let tiered = survey.extents.iter().filter(|(id, _)| plan.tiered.contains(&id.topic_id));
    let at_cut = async |(id, extent): (TopicPartition, Extent)| {
        let mut extent = extent;
        if extent.has_objects && cut.ms.is_some() {
            let head = match extent.rebuilt.take() {
                Some((_, head)) => head.into(),
                None => source.archive.head(id).await?.head,
            };
            cut.point(&source.archive, (id, &head), &mut extent).await?;
        }
        Ok((id, extent))
    };
    let tiered = tiered.map(|(id, extent)| (*id, extent.clone()));
    Ok(for_each(tiered, CONCURRENCY, at_cut).await?.into_iter().collect())
}

async fn execute(
    (source, survey, mut cut): (&Source, &Survey, Cut),
    plan: Plan,
    target: Target,
    report: &mut RestoreReport,
) -> Result<(), Failure> {
    let rehearsal = report.rehearsal.then(|| target.rehearsal_store()).transpose()?;
    let takeover = Takeover::start(source, (target.cluster_id(), plan.epoch), rehearsal).await?;
    while !takeover.store_cut(&cut).await? {
        cut = Cut::read(source, &plan).await?;
    }
    target.record_store(takeover.identity().await?).await?;
    let layout = &source.archive.layout;
    // The restored cluster's snapshots will lack a skipped topic, which may have no description yet.
    let restored = BTreeSet::from_iter(plan.catalog.topics.iter().map(|topic| topic.id));
    for (id, topic) in source.metadata.topics().filter(|(_, topic)| topic.is_tiered) {
        if !restored.contains(&id) && !source.metadata.deleted.contains(&id) {
            let entries = topic.clone().description(&survey.cluster);
            takeover.replace_snapshot(&layout.description(id), survey.taken_ms, &entries).await?;
        }
    }
    // The snapshot records the restore's leader epoch, so that a later restore starts above it.
    let cluster = ClusterEntry { leader_epoch: plan.epoch.0, ..survey.cluster.clone() };
    let entries = [&survey.entries[..], &[MetadataEntry::Cluster(cluster)]].concat();
    takeover.replace_snapshot(&metadata_key(layout), survey.taken_ms, &entries).await?;
    let is_tiered = |id: &TopicPartition| plan.tiered.contains(&id.topic_id);
    let rebuilt =
        survey.extents.iter().filter_map(|(id, one)| Some((*id, &one.rebuilt.as_ref()?.1)));
    let rebuilt = BTreeMap::from_iter(rebuilt);
    for (generation, ranges) in source.holdings.amended(&rebuilt) {
        takeover
            .replace_snapshot(&restore_key(layout, generation), clock::unix_ms(), &ranges)
            .await?;
    }
    // A topic that is no longer tiered may still have manifests, which the source must not reuse.
    let claimed = plan.catalog.ids().filter(|id| is_tiered(id) || survey.extents.contains_key(id));
    let extents = for_each(claimed, CONCURRENCY, async |id: TopicPartition| {
        let (head, extent, producers) = takeover.claim(id, rebuilt.get(&id).copied(), &cut).await?;
        if is_tiered(&id) && head.end > Offset::ZERO {
            target.install(id, (&head, &producers), plan.epoch).await?;
        }
        Ok((id, extent))
    });
    let extents = extents.await?;
    let ranges = extents.iter().map(|(id, extent)| (id.to_string(), extent.start.0, extent.end.0));
    let (key, ranges) = (restore_key(layout, report.generation), Vec::from_iter(ranges));
    takeover.replace_snapshot(&key, clock::unix_ms(), &ranges).await?;
    let extents: Extents = extents.into_iter().filter(|(id, _)| is_tiered(id)).collect();
    let Restored { coordinators, share_states } =
        describe((source, survey, &cut), &plan, &extents, report);
    // New records reuse lost offsets, so a later restore must not find the old group offsets.
    for_each(coordinators, CONCURRENCY, async |coordinator: Coordinator| {
        let Coordinator { id, records, entries, taken_ms } = coordinator;
        takeover.replace_snapshot(&offsets_key(layout, id), taken_ms, &entries).await?;
        let empty = Vec::from_iter(CommitHistory::default().entries_to_store());
        takeover.replace_snapshot(&history_key(layout, id), taken_ms, &empty).await?;
        Ok(target.write_log(id, &records, plan.epoch).await?)
    })
    .await?;
    for (id, records) in share_states {
        target.write_log(id, &records, plan.epoch).await?;
    }
    takeover.confirm().await?;
    Ok(target.finish(plan.catalog, plan.epoch).await?)
}

/// Reports the partitions and the groups, and returns the groups' offsets.
fn describe(
    (source, survey, cut): (&Source, &Survey, &Cut),
    plan: &Plan,
    extents: &Extents,
    report: &mut RestoreReport,
) -> Restored {
    let (mut empty, mut aborted, absent) = (Vec::new(), Vec::new(), Extent::default());
    for topic in plan.catalog.topics.iter().filter(|topic| !is_internal(&topic.name)) {
        let tiered = plan.tiered.contains(&topic.id);
        empty.extend((!tiered).then(|| topic.name.to_string()));
        for id in topic.ids() {
            let extent = extents.get(&id).unwrap_or(&absent);
            if extent.open_transactions > 0 {
                aborted.push(format!("{}-{}", topic.name, id.partition));
            }
            report.partitions.push(RestoredPartition {
                topic: topic.name.to_string(),
                partition: id.partition.0,
                tiered,
                start_offset: extent.start.0,
                end_offset: extent.log_end().0,
                aborted_transactions: extent.open_transactions,
                offsets_after_cut: extent.after_cut,
            });
        }
    }
    let message = "These topics are not tiered, so they are empty.";
    report.not_restored.extend(Loss::of("local_topics", message, empty));
    let message = "The transactions that were open at the end of these partitions are aborted.";
    report.not_restored.extend(Loss::of("open_transactions", message, aborted));
    let message = "The producer state in these objects is unreadable, so a transaction at their \
                   end may be visible in part. Run `weir remote check --deep`.";
    let unreadable = extents.values().filter_map(|extent| extent.unreadable.clone());
    report.not_restored.extend(Loss::of("producer_state", message, unreadable.collect()));
    let message = "These offsets were uploaded, but their objects are missing. Recover the objects \
                   before the restore, because new records reuse the offsets.";
    let lost = survey.extents.values().filter_map(|extent| extent.lost_tail.clone());
    report.not_restored.extend(Loss::of("missing_objects", message, lost.collect()));
    let message = "The objects of these offsets are missing or truncated, so consumers cannot get past \
                   them until you recover the objects or run `weir remote repair`.";
    let restored = survey.extents.iter().filter(|(id, _)| extents.contains_key(id));
    let unreadable = restored.flat_map(|(_, extent)| extent.unreadable_offsets.clone());
    report.not_restored.extend(Loss::of("unreadable_offsets", message, unreadable.collect()));
    let message = "The heads of these partitions lacked objects, which are attached.";
    let rebuilt = survey.extents.values().filter_map(|one| Some(one.rebuilt.as_ref()?.0.clone()));
    report.changed.extend(Loss::of("attached_objects", message, rebuilt.collect()));
    let message = "The metadata snapshot lacks these topics, and no deletion is recorded. They are \
                   restored from their descriptions, unless --skip-topic names them. A topic that \
                   was skipped before may have parts of transactions that were dropped then.";
    let attached =
        plan.catalog.topics.iter().filter_map(|one| source.metadata.attached.get(&one.id));
    report.changed.extend(Loss::of("attached_topics", message, attached.cloned().collect()));
    let message =
        "The cluster has used a newer copy of this store. Restore from that one if it exists.";
    report
        .not_restored
        .extend(source.holdings.is_behind.then(|| Loss::general("older_store", message)));
    cut.describe(report);
    let (layout, topics) = (&source.archive.layout, &plan.catalog.topics[..]);
    group_offsets::restore((survey, layout, cut), (topics, extents), clock::unix_ms(), report)
}

fn add_general_losses(
    config: &Config,
    options: &RestoreOptions,
    survey: Survey,
    report: &mut RestoreReport,
) {
    let lost = &mut report.not_restored;
    let message = "The snapshot has no credentials for these SCRAM users. Create them again with \
                   --add-scram or `weir user set`.";
    lost.extend(Loss::of("scram_credentials", message, survey.cluster.omitted_users));
    let message = "These topics were deleted after the snapshot, and stay deleted.";
    lost.extend(Loss::of("deleted_topics", message, survey.deleted));
    let message =
        "These topics were skipped. Their objects stay in the bucket for a later restore.";
    lost.extend(Loss::of("skipped_topics", message, options.skipped_topics.clone()));
    let message = "Nothing describes the topics of these prefixes. Their objects stay in the bucket, \
                   and --undelete-topic with the topic id restores them.";
    lost.extend(Loss::of("unknown_prefixes", message, survey.unknown_prefixes));
    let message = "Records from the end offsets on, and changes after the snapshots, are lost.";
    lost.push(Loss::general("recent_changes", message));
    let message = "The bucket still keeps these deleted topics. --undelete-topic brings one back.";
    lost.extend(Loss::of("restorable_topics", message, survey.restorable));
    let message = "These deleted topics are restored.";
    report.changed.extend(Loss::of(
        "undeleted_topics",
        message,
        survey.undeleted.into_values().collect(),
    ));
    if report.acls > 0 && config.authorizer.is_none() {
        let message = "The cluster has ACLs, so the broker starts only with \
                       authorizer.class.name=StandardAuthorizer.";
        report.changed.push(Loss::general("authorizer", message));
    }
}
