//! Starts a replica from the bucket: a new or lagging follower, or a leader after an unclean
//! election or a repair.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::remote_log;
use crate::remote_storage::agreement;
use crate::remote_storage::eviction::{self, discard};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use config::logging::{info, warning};
use model::{LeaderEpoch, Marker, Offset, TopicPartition};
use partition::Producers;
use remote_storage::failure::{Failure, unless_lost};
use remote_storage::holdings::Holdings;
use remote_storage::objects::{Archive, StoredHead};
use remote_storage::rebuild::Inventory;
use remote_storage::{Head, Writer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

/// Makes a replica's log continue at the end offset of `head` (the partition's manifest in the
/// bucket), unless the log no longer ends at `log_end`.
async fn install(
    shard: &Rc<Shard>,
    (hosted, log_end): (&Rc<HostedPartition>, Offset),
    head: &Head,
    producers: &Producers,
) -> Result<(), Failure> {
    let _route = shard.routes.enter(Traffic::Fetch, Scope::Partition(hosted.id)).await;
    if hosted.role() != Role::Follower || hosted.is_closing() || hosted.log.log_end() != log_end {
        return Err(Failure::Ended);
    }
    shard.reopen(hosted, remote_log::install(&hosted.log, head, producers, None)).await?;
    shard.node.remote.bootstraps.fetch_add(1, Relaxed);
    shard.membership.changed.notify();
    info!("The replica starts from the bucket.", partition = hosted.name, offset = head.end);
    Ok(())
}

/// Lets a follower outside the ISR skip the records that its leader would serve from the bucket.
///
/// Within one leader epoch, it does so again only if the replica is empty and the bucket has grown,
/// so that a leader whose log contradicts the bucket cannot cause a loop.
pub(super) async fn follow(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    epoch: LeaderEpoch,
) -> Result<(), Failure> {
    let last_start = shard.remote.bootstrapped.borrow().get(&hosted.id).copied();
    let started_at = last_start.filter(|(then, _)| *then == epoch).map(|(_, offset)| offset);
    if started_at.is_some() && hosted.log.log_end() > Offset::ZERO {
        return Ok(());
    }
    // A follower fetches from its leader the records that `weir repair` has removed from its log.
    hosted.tier.forget_repair(&hosted.log).await?;
    let archive = shard.remote.readable().await?;
    let head = archive.head(hosted.id).await?.head;
    let has_grown = started_at.is_none_or(|offset| offset < head.end);
    let is_usable = has_grown && !head.is_closed && head.last_epoch() <= Some(epoch);
    let Some(last) = head.entries.last().filter(|_| is_usable) else { return Ok(()) };
    let (end, local_start) = (hosted.log.log_end(), head.local_start.min(head.end));
    if end > Offset::ZERO && end >= local_start {
        return Ok(());
    }
    let producers = archive.producers(hosted.id, last).await?;
    if hosted.is_closing() || !shard.is_spare_replica(hosted.id, epoch) {
        return Ok(());
    }
    match hosted.log.log_end() {
        Offset::ZERO => {
            shard.remote.bootstrapped.borrow_mut().insert(hosted.id, (epoch, head.end));
            install(shard, (hosted, Offset::ZERO), &head, &producers).await
        }
        end if end < local_start => discard(shard, hosted, epoch, Offset(local_start.0 - 1)).await,
        _ => Ok(()),
    }
}

/// Fences the earlier leaders before an uncleanly elected or repaired one takes writes. If the
/// bucket has records that this replica lacks, the replica adopts them, so that no offset gets a
/// second record.
pub(super) async fn reconcile(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    epoch: LeaderEpoch,
) -> Result<(), Failure> {
    let (archive, id, log_end) =
        (shard.remote.despite_pause().await?, hosted.id, hosted.log.log_end());
    let writer = Writer { generation: archive.generation, epoch, token: shard.node.remote.token() };
    let stored = Box::pin(complete_head(shard, &archive, id)).await?;
    let head = Head::clone(&stored.head);
    eviction::evict_gaps(&archive, hosted, &head).await?;
    let differs = match agreement::check(shard, hosted, &head).await {
        Err(Failure::Mismatch(_)) => head.end >= hosted.log.log_start(),
        other => other.map(|()| false)?,
    };
    // A log that is empty, or that a repair has truncated, is extended and need not be discarded.
    let is_prefix =
        log_end == Offset::ZERO || hosted.tier.recorded.get().was_repaired() && log_end < head.end;
    let adopts = differs && (is_prefix || is_unclean(shard, hosted));
    let Some(last) = head.entries.last().filter(|_| adopts) else {
        let markers =
            if differs { Vec::new() } else { lost_markers(&archive, hosted, &head).await? };
        archive.swap(id, &stored, writer, head).await?;
        return lead(shard, (hosted, log_end), epoch, &markers).await;
    };
    let producers = archive.producers(id, last).await?;
    let head = archive.swap(id, &stored, writer, head).await?.head;
    if is_prefix {
        return install(shard, (hosted, log_end), &head, &producers).await;
    }
    warning!(
        "The uncleanly elected leader lacks records that the bucket has; it discards its log and \
         starts from the bucket.",
        partition = hosted.name,
        log_end_offset = log_end,
        offset = head.end
    );
    discard(shard, hosted, epoch, log_end).await
}

/// Reads a head, and adds the objects that continue it. A leader with a short log cannot notice that
/// the head is older or lost, and would reuse their offsets.
async fn complete_head(
    shard: &Shard,
    archive: &Archive,
    id: TopicPartition,
) -> Result<StoredHead, Failure> {
    let (stored, listing) = (archive.head(id).await?, &archive.listing(id).await?);
    let head = &*stored.head;
    if listing.orphans(head).next().is_none() {
        return Ok(stored);
    }
    let holdings = &Holdings::read(archive).await?;
    let found = Inventory { id, head, listing, holdings, is_uploading: false, allows_late: false };
    let rebuilt = archive.rebuild(&found).await?;
    let Some(rebuilt) = rebuilt.filter(|rebuilt| rebuilt.head.end > head.end) else {
        return Ok(stored);
    };
    let is_compacted =
        shard.image().by_id.get(&id.topic_id).is_none_or(|one| one.compaction.is_some());
    match rebuilt.needs_repair() {
        // The first upload of a compacted log must become visible as a whole.
        None if !rebuilt.is_certain && is_compacted && head.entries.is_empty() => Ok(stored),
        None => Ok(StoredHead { head: Rc::new(rebuilt.head), ..stored }),
        Some(_) if !rebuilt.is_certain => Ok(stored),
        Some(_) => Err(Failure::Mismatch(
            "the head is lost or outdated, so the new leader takes no writes; run `weir remote repair`".to_owned(),
        )),
    }
}

fn is_unclean(shard: &Shard, hosted: &HostedPartition) -> bool {
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id);
    topic
        .and_then(|topic| topic.placed(hosted.id.partition.0))
        .is_some_and(|placed| placed.is_recovering)
}

/// The markers of the open transactions that start in the bucket. A leader uploads only decided
/// transactions, and a footer lists the aborted ones, unless compaction or a repair has written it.
async fn lost_markers(
    archive: &Archive,
    hosted: &HostedPartition,
    head: &Head,
) -> Result<Vec<Marker>, Failure> {
    let Some(last) = head.entries.last() else { return Ok(Vec::new()) };
    let Some(footer) = unless_lost(archive.footer(hosted.id, last).await)? else {
        return Ok(Vec::new());
    };
    let producers = unless_lost(archive.producers(hosted.id, last).await)?.unwrap_or_default();
    let local =
        BTreeMap::from_iter(hosted.producers.borrow().iter().map(|it| (it.producer.id, it)));
    let open = remote_log::open_transactions(&producers, head.end).into_iter();
    let open = open.filter_map(|(marker, span)| match local.get(&span.producer) {
        Some(one) => (one.open_since == Some(span.first))
            .then_some((Marker { producer: one.producer, ..marker }, span)),
        // Without its snapshot, a replica does not know the producers of evicted records.
        None => (hosted.log.log_start() > span.first).then_some((marker, span)),
    });
    let lists_all = !last.name.is_filler() && head.cleaned_to <= last.base();
    let decided = open.filter_map(|(marker, span)| {
        let mut aborted = footer.aborted.iter().chain(&head.aborted);
        let commit = !aborted.any(|one| one.producer == span.producer && one.last >= span.first);
        (lists_all || !commit).then_some(Marker { commit, ..marker })
    });
    Ok(decided.collect())
}

/// Appends `markers` and lets the replica lead, unless its log no longer ends at `log_end`.
async fn lead(
    shard: &Rc<Shard>,
    (hosted, log_end): (&Rc<HostedPartition>, Offset),
    epoch: LeaderEpoch,
    markers: &[Marker],
) -> Result<(), Failure> {
    let _route = shard.routes.enter(Traffic::Fetch, Scope::Partition(hosted.id)).await;
    if hosted.role() != Role::Follower || hosted.is_closing() || hosted.log.log_end() != log_end {
        return Err(Failure::Ended);
    }
    let epoch = match shard.node.is_in_cluster() {
        true => epoch,
        false => hosted.log.latest_epoch().unwrap_or_default(),
    };
    if markers.is_empty() && shard.node.is_in_cluster() {
        hosted.tier.forget_repair(&hosted.log).await?;
        hosted.tier.compared_in.set(Some(epoch));
        if !hosted.is_closing() {
            shard.take_role(hosted);
        }
        return Ok(());
    }
    let work = async {
        remote_log::append_markers(
            &hosted.log,
            markers,
            epoch.max(hosted.log.latest_epoch().unwrap_or(epoch)),
        )
        .await?;
        hosted.tier.forget_repair(&hosted.log).await
    };
    shard.reopen(hosted, work).await?;
    shard.membership.changed.notify();
    Ok(())
}
