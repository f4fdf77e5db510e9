//! Starts a replica from the bucket: a new or lagging follower, or a leader after an unclean election.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::remote_log;
use crate::remote_storage::agreement;
use crate::replication::resync;
use crate::shard::routes::Traffic;
use crate::shard::shard::Shard;
use config::logging::{info, warning};
use model::{LeaderEpoch, Offset};
use partition::Producers;
use remote_storage::failure::Failure;
use remote_storage::{Head, Writer};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

/// Discards a replica that has records, unless it grows beyond `log_end_max` meanwhile. Its empty
/// successor gets the next round of maintenance.
async fn discard(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    epoch: LeaderEpoch,
    log_end_max: Offset,
) -> Result<(), Failure> {
    let precondition = resync::Precondition { epoch: Some(epoch), log_end_max };
    resync::renew(shard, hosted.id, Some(precondition)).await.map_err(Failure::Local)?;
    shard.membership.changed.notify();
    Ok(())
}

/// Makes an empty replica continue at the head's end, unless it has changed meanwhile.
async fn install(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    head: &Head,
    producers: &Producers,
    aborts_in: Option<LeaderEpoch>,
) -> Result<(), Failure> {
    let _route = shard.routes.enter(Traffic::Fetch).await;
    if hosted.role() != Role::Follows || hosted.is_closing() || hosted.log.log_end() > Offset::ZERO
    {
        return Err(Failure::Ended);
    }
    shard.reopen(hosted, remote_log::install(&hosted.log, head, producers, aborts_in)).await?;
    shard.node.remote.bootstraps.fetch_add(1, Relaxed);
    shard.membership.changed.notify();
    info!("The replica starts from the bucket.", partition = hosted.name, offset = head.end);
    Ok(())
}

/// Lets a follower outside the ISR skip the records that its leader would serve from the bucket. It does
/// so once in an epoch, so that a leader whose log contradicts the bucket cannot cause a loop.
pub(super) async fn follow(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    epoch: LeaderEpoch,
) -> Result<(), Failure> {
    if shard.remote.bootstrapped.borrow().get(&hosted.id) == Some(&epoch) {
        return Ok(());
    }
    let archive = shard.remote.readable().await?;
    let head = archive.head(hosted.id).await?.head;
    let is_usable = !head.is_closed && head.last_epoch() <= Some(epoch);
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
            shard.remote.bootstrapped.borrow_mut().insert(hosted.id, epoch);
            install(shard, hosted, &head, &producers, None).await
        }
        end if end < local_start => discard(shard, hosted, epoch, Offset(local_start.0 - 1)).await,
        _ => Ok(()),
    }
}

/// Fences the earlier leaders before an uncleanly elected one takes writes. If the bucket has records
/// that this replica lacks, the replica adopts them, so that no offset gets a second record.
pub(super) async fn reconcile(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    epoch: LeaderEpoch,
) -> Result<(), Failure> {
    let (archive, id) = (shard.remote.archive().await?, hosted.id);
    let writer = Writer { generation: archive.generation, epoch, token: shard.node.remote.token() };
    let stored = archive.head(id).await?;
    let mut head = Head::clone(&stored.head);
    let differs = match agreement::check(shard, hosted, &head).await {
        Err(Failure::Mismatch(_)) => head.end >= hosted.log.log_start(),
        other => other.map(|()| false)?,
    };
    let Some(last) = head.entries.last().filter(|_| differs) else {
        archive.swap(id, &stored, writer, head).await?;
        hosted.tier.compared_in.set(Some(epoch));
        if !hosted.is_closing() {
            shard.take_role(hosted);
        }
        return Ok(());
    };
    let producers = archive.producers(id, last).await?;
    // The markers of these transactions were in the records that the election has lost.
    for (_, aborted) in remote_log::open_transactions(&producers, head.end) {
        if !head.aborted.contains(&aborted) {
            head.aborted.push(aborted);
        }
    }
    let head = archive.swap(id, &stored, writer, head).await?.head;
    if hosted.log.log_end() == Offset::ZERO {
        return install(shard, hosted, &head, &producers, Some(epoch)).await;
    }
    warning!(
        "The uncleanly elected leader lacks records that the bucket has; it discards its log and \
         starts from the bucket.",
        partition = hosted.name,
        log_end_offset = hosted.log.log_end(),
        offset = head.end
    );
    discard(shard, hosted, epoch, hosted.log.log_end()).await
}
