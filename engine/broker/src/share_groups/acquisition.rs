//! Path: hot. Acquires and acknowledges records for share group members on the owning shard.
//!
//! An acknowledgement takes effect in memory immediately, and its response waits until the share
//! coordinator has persisted it. If that fails, the state is reloaded: records may be redelivered,
//! but none is lost.

use crate::cluster::peers::{self, leader_elsewhere};
use crate::coordinators::groups::partition_for_group;
use crate::coordinators::share_coordinator;
use crate::coordinators::state_log::{Here, step_at};
use crate::fetch::pending_requests::Token;
use crate::observe::partition_log::with_remedy;
use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::{lookup, reads};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::shared_partition::{Changed, Loading, SharedPartition};
use crate::share_groups::batch_scan::{cut, find};
use crate::share_groups::maintenance::{
    bury, key_of, limits_of, look_after, now_ms, rules_of, touched,
};
use config::logging::event;
use coordinator::{DeliveryBatch, GroupCoordinator, ShareState, ShareStateUpdate};
use metadata::group_settings::{ShareRules, ShareStart};
use model::ProducerId;
use model::{ErrorCode, Offset, TopicPartition};
use partition::Aborted;
use runtime::buffer::SharedBytes;
use runtime::clock;
use runtime::{spawn, timer};
use share_partition::{
    AcknowledgeType, AcknowledgedRecords, AcquiredRecords, DeliveryState, KeptState, MemberId,
    Refused, SharePartition, StateBatch, Wanted,
};
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use storage::Read;
use wire::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

/// A state that could not be read is tried again after so long.
const RETRY: Duration = Duration::from_secs(1);
/// A fetch waits no longer for coordinators to say whether states that are known here still hold.
const COMPARES_WITHIN: Duration = Duration::from_secs(1);

/// A member's request to acknowledge or acquire records in some partitions.
#[derive(Clone)]
pub(crate) struct Ask {
    pub(crate) group: String,
    pub(crate) member: String,
    /// Each with what is said of its records.
    pub(crate) partitions: Vec<(TopicPartition, Vec<AcknowledgedRecords>)>,
    /// Those of them that it takes nothing of, ascending: its session does not have them.
    pub(crate) left: Vec<TopicPartition>,
    /// How much it takes.
    pub(crate) take: Option<Take>,
    /// Some of them are new to its session, and there are other brokers.
    pub(crate) adds: bool,
    /// It gives back what it has.
    pub(crate) ends: bool,
}

/// The limits on the records that a member acquires.
#[derive(Clone, Copy)]
pub(crate) struct Take {
    pub(crate) wanted: Wanted,
    pub(crate) bytes_max: usize,
    /// Whom to tell when there may be more.
    pub(crate) token: Option<Token>,
}

impl Take {
    /// What is left to take behind this.
    fn less(&mut self, given: &Given) {
        for one in &given.acquired {
            self.wanted.records_max -= one.last.since(one.first) + 1;
            // Who has something does not wait.
            self.token = None;
        }
        let bytes = given.records.iter().map(|piece| piece.len()).sum();
        self.bytes_max = self.bytes_max.saturating_sub(bytes);
    }
}

/// One partition's result for a member's request.
pub(crate) struct Given {
    pub(crate) id: TopicPartition,
    pub(crate) error: ErrorCode,
    /// What became of the acknowledgements, if there were any.
    pub(crate) acknowledged: Option<ErrorCode>,
    pub(crate) records: Vec<SharedBytes>,
    pub(crate) acquired: Vec<AcquiredRecords>,
}

impl Given {
    pub(crate) fn nothing(id: TopicPartition, error: ErrorCode) -> Self {
        Self { id, error, acknowledged: None, records: Vec::new(), acquired: Vec::new() }
    }

    /// Whether the partition, or what was said of its records, is refused.
    pub(crate) fn is_refused(&self) -> bool {
        self.error != ErrorCode::None
            || self.acknowledged.is_some_and(|told| told != ErrorCode::None)
    }

    /// Whether there is anything to tell.
    pub(crate) fn is_news(&self) -> bool {
        self.error != ErrorCode::None || self.acknowledged.is_some() || !self.acquired.is_empty()
    }
}

/// The context of an operation on one share partition.
struct Work<'a> {
    owner: &'a Rc<Shard>,
    hosted: Rc<HostedPartition>,
    shared: Rc<SharedPartition>,
    rules: ShareRules,
}

/// Does what a member asks of partitions that this shard owns.
pub(crate) async fn serve(owner: Rc<Shard>, mut ask: Ask) -> Vec<Given> {
    let member = MemberId::from(ask.member.as_str());
    let rules = rules_of(&owner, &ask.group);
    let (mut all, mut owed) = (Vec::new(), Vec::new());
    let compares_until = ask.adds.then(|| clock::now() + COMPARES_WITHIN);
    for (id, acknowledged) in std::mem::take(&mut ask.partitions) {
        let is_known = || owner.shared.find(id, &ask.group).is_some();
        let mut given = Given::nothing(id, ErrorCode::None);
        if ask.take.is_none() && acknowledged.is_empty() && !is_known() {
            continue;
        }
        if compares_until.is_some_and(|at| clock::now() < at) {
            timer::before(compares_until, Box::pin(forget_if_reset(&owner, id, &ask.group))).await;
        }
        let work = match Work::open(&owner, id, &ask.group, rules).await {
            Ok(work) => work,
            Err(error) => {
                // That the state cannot be read yet is nothing that Java's consumer would get over: there are no records yet.
                given.error = if is_of_coordinator(error) { ErrorCode::None } else { error };
                given.acknowledged = (!acknowledged.is_empty()).then_some(error);
                all.push(given);
                continue;
            }
        };
        if !acknowledged.is_empty() {
            let change = work.acknowledge(&member, &acknowledged);
            given.acknowledged = Some(change.err().unwrap_or(ErrorCode::None));
            owed.extend(change.map(|change| (all.len(), Rc::clone(&work.shared), change)));
        }
        if ask.ends {
            work.release(&member);
        }
        if let Some(take) = ask.take.as_mut().filter(|_| ask.left.binary_search(&id).is_err()) {
            match work.take(&member, take).await {
                Ok(taken) => (given.records, given.acquired) = taken,
                Err(error) => given.error = error,
            }
            take.less(&given);
        }
        all.push(given);
    }
    for (at, shared, change) in owed {
        if let Err(error) = shared.until_kept(change).await {
            all[at].acknowledged = Some(error);
        }
    }
    all
}

/// Where a group begins is set while it has no members, at its coordinator: a leader on another broker is not told.
async fn forget_if_reset(owner: &Rc<Shard>, id: TopicPartition, group: &str) {
    let Some(known) = owner.shared.find(id, group) else { return };
    let (before, is_kept) = (known.last_change(), known.to_keep().is_none());
    if known.loading.get() != Loading::Loaded {
        return;
    }
    let Ok(state) = share_coordinator::summary(owner, &key_of(group, id)).await else { return };
    // One that was deleted counts its epochs anew.
    let is_calm = is_kept && known.last_change() == before;
    let is_same = state.is_some_and(|state| {
        state.state_epoch == known.state_epoch.get()
            && (!is_calm || state.start_offset == known.kept_start.get())
    });
    if !is_same && !known.is_forgotten_since(before) {
        owner.shared.remove(id, group);
    }
}

/// Whether a coordinator is on its way to another broker, or only just there.
fn is_of_coordinator(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
    )
}

impl<'a> Work<'a> {
    async fn open(
        owner: &'a Rc<Shard>,
        id: TopicPartition,
        group: &str,
        rules: ShareRules,
    ) -> Result<Self, ErrorCode> {
        loop {
            // It may have gone while its state was read.
            let hosted = owner.hosted(id).ok_or_else(|| owner.why_absent(id))?;
            if hosted.log.is_offline() {
                return Err(ErrorCode::KafkaStorageError);
            }
            let shared = owner.shared.of(id, group);
            match shared.loading.get() {
                Loading::Loaded => return Ok(Self { owner, hosted, shared, rules }),
                Loading::Runs => {
                    let over = || (shared.loading.get() != Loading::Runs).then_some(());
                    shared.changed.until(over).await;
                }
                Loading::Unloaded { retry_at } if clock::now() < retry_at => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                Loading::Unloaded { .. } => {
                    shared.loading.set(Loading::Runs);
                    let read = read_state(owner, &hosted, &shared).await;
                    match read {
                        // It was removed meanwhile, and may be led elsewhere.
                        _ if shared.loading.get() != Loading::Runs => {}
                        Ok((window, state_epoch)) => {
                            *shared.window.borrow_mut() = window;
                            shared.state_epoch.set(state_epoch);
                            shared.loading.set(Loading::Loaded);
                            shared.changed.notify();
                            bury(owner, &hosted, &shared);
                        }
                        Err(ErrorCode::GroupIdNotFound) => {
                            // Anybody can make up names.
                            owner.shared.remove(id, group);
                            return Err(ErrorCode::GroupIdNotFound);
                        }
                        Err(error) => {
                            shared.forget(clock::now() + RETRY);
                            return Err(error);
                        }
                    }
                }
            }
        }
    }

    fn acknowledge(
        &self,
        member: &MemberId,
        acknowledged: &[AcknowledgedRecords],
    ) -> Result<Changed, ErrorCode> {
        let renews =
            |records: &AcknowledgedRecords| records.types.contains(&AcknowledgeType::Renew);
        if !self.rules.renews && acknowledged.iter().any(renews) {
            return Err(ErrorCode::InvalidRequest);
        }
        let (now, limits) = (now_ms(), limits_of(&self.rules));
        let mut window = self.shared.window.borrow_mut();
        window.on_time(now, &limits);
        let said = window.acknowledge(now, &limits, member, acknowledged);
        drop(window);
        match said {
            Ok(_) => Ok(touched(self.owner, &self.hosted, &self.shared)),
            Err(Refused::Invalid) => Err(ErrorCode::InvalidRequest),
            Err(Refused::NotAcquired) => Err(ErrorCode::InvalidRecordState),
        }
    }

    fn release(&self, member: &MemberId) {
        if self.shared.window.borrow_mut().release(&limits_of(&self.rules), member) {
            touched(self.owner, &self.hosted, &self.shared);
        }
    }

    /// Reads batches. For records in the bucket, it also returns their aborted transactions.
    async fn read(
        &self,
        offsets: Range<Offset>,
        take: &Take,
        pieces: &mut Vec<SharedBytes>,
    ) -> Result<Option<Vec<Aborted>>, ErrorCode> {
        let (hosted, from, below) = (&self.hosted, offsets.start, offsets.end);
        if !hosted.is_remote(from)
            && hosted.log.read_cached(from, take.bytes_max, below, pieces) == Read::Miss
            && let Err(error) = hosted.log.read_shared(from, take.bytes_max, below, pieces).await
        {
            let why = with_remedy(&error);
            hosted.complain(&event!("Failed to read the log.", offset = from, error = why));
            return Err(ErrorCode::KafkaStorageError);
        }
        // An eviction during the read also drops the aborted transactions of its records.
        if !hosted.is_remote(from) {
            return Ok(None);
        }
        pieces.clear();
        reads::read_cached(self.owner, hosted.id, (from, below), take.bytes_max, pieces).map(Some)
    }

    fn is_aborted(
        &self,
        producer: ProducerId,
        offsets: Range<Offset>,
        remote: Option<&[Aborted]>,
    ) -> bool {
        let covers = |one: &Aborted| {
            one.producer == producer && one.first < offsets.end && one.last >= offsets.start
        };
        match remote {
            Some(aborted) => aborted.iter().any(covers),
            None => self
                .hosted
                .producers
                .borrow()
                .aborted(offsets.start, offsets.end)
                .any(|one| covers(&one)),
        }
    }

    /// Records that the member may work on, if there are any.
    async fn take(
        &self,
        member: &MemberId,
        take: &Take,
    ) -> Result<(Vec<SharedBytes>, Vec<AcquiredRecords>), ErrorCode> {
        let Self { hosted, shared, rules, .. } = self;
        let (limits, began) = (limits_of(rules), shared.last_change());
        loop {
            let below = hosted.visible_end(rules.read_committed);
            let log_start = hosted.leader.borrow().log_start();
            let (from, is_cut) = {
                let mut window = shared.window.borrow_mut();
                let is_cut = window.on_log_start(log_start);
                (window.next_offset(&limits).filter(|from| *from < below), is_cut)
            };
            if is_cut {
                touched(self.owner, &self.hosted, &self.shared);
            }
            let has_room = take.wanted.records_max > 0 && take.bytes_max > 0;
            let Some(from) = from.filter(|_| has_room) else {
                if let Some(token) = take.token {
                    hosted.wait_for_records(token);
                    // Else nothing that a member says leaves more to give.
                    if shared.window.borrow().start() < below {
                        shared.wait(token);
                    }
                }
                return Ok((Vec::new(), Vec::new()));
            };
            let sure_end = || hosted.producers.borrow().sure_end(from, below);
            let below = if rules.read_committed { sure_end()? } else { below };
            let mut pieces = Vec::new();
            let remote_aborted = self.read(from..below, take, &mut pieces).await?;
            if shared.is_forgotten_since(began) {
                // A state that was read anew may end before these records, and would pass over what is between.
                return Ok((Vec::new(), Vec::new()));
            }
            if remote_aborted.is_some() && pieces.is_empty() {
                // The end of the download wakes the member's fetch.
                take.token.into_iter().for_each(|token| hosted.wait_for_records(token));
                return Ok((Vec::new(), Vec::new()));
            }
            let found = find(&pieces, |producer, offsets| {
                rules.read_committed
                    && self.is_aborted(producer, offsets, remote_aborted.as_deref())
            });
            let batches: Vec<_> = found.iter().map(|found| found.batch).collect();
            let (acquired, is_stuck, is_passed) = {
                let mut window = shared.window.borrow_mut();
                let (before, start) = (window.next_offset(&limits), window.start());
                window.on_found(from, &batches);
                let acquired = window.acquire(now_ms(), &limits, member, &batches, take.wanted);
                let is_stuck = acquired.is_empty() && window.next_offset(&limits) == before;
                (acquired, is_stuck, window.start() != start)
            };
            if !acquired.is_empty() {
                look_after(self.owner, hosted, shared);
            }
            if is_passed {
                // A marker at the end is given to nobody, so nobody says that it is done with: the group's lag would stay.
                touched(self.owner, &self.hosted, &self.shared);
            }
            if !acquired.is_empty() || is_stuck {
                return Ok((cut(pieces, &found, &acquired), acquired));
            }
            // There were only markers, or others were faster.
            timer::next_turn().await;
        }
    }
}

/// What the share coordinator knows; where the group begins if it knows nothing yet, which it does from then on.
async fn read_state(
    owner: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    shared: &SharedPartition,
) -> Result<(SharePartition, i32), ErrorCode> {
    let (group, id) = (shared.group.to_string(), shared.id);
    // Who is in no group leaves nothing behind. With other brokers the group is elsewhere, perhaps: its coordinator says in
    // the state where it begins.
    let begins_with_all = match owner.image().has_peers() {
        true => false,
        false => {
            let step = step_at::<GroupCoordinator, _>(owner, &shared.group, move |_, groups, _| {
                groups.share_begins_with_all(&group, id.topic_id, id.partition.0)
            });
            step.await?.ok_or(ErrorCode::GroupIdNotFound)?
        }
    };
    let (key, leader_epoch) = (key_of(&shared.group, id), hosted.leader.borrow().epoch().0);
    let state = share_coordinator::read(owner, &key, leader_epoch).await?;
    if state.is_none() && owner.image().has_peers() {
        // The group may be older than the cluster.
        check_is_wanted(owner, &shared.group, id).await?;
    }
    let state = state.unwrap_or(ShareState { start_offset: -1, ..Default::default() });
    let rules = rules_of(owner, &shared.group);
    if state.start_offset >= 0 {
        let window = SharePartition::restore(&kept_of(&state), &limits_of(&rules));
        shared.kept_start.set(state.start_offset);
        return Ok((window, state.state_epoch));
    }
    let start = if begins_with_all { ShareStart::Earliest } else { rules.start };
    let start = first_offset(owner, hosted, start).await?;
    let update = ShareStateUpdate {
        state_epoch: state.state_epoch,
        leader_epoch,
        start_offset: start.0,
        completed: 0,
        batches: Vec::new(),
    };
    share_coordinator::keep(owner, &key, &update).await?;
    shared.kept_start.set(start.0);
    Ok((SharePartition::new(start), state.state_epoch))
}

/// Whether a member of such a share group wants this partition's topic, wherever its coordinator is: else nothing would ever
/// delete the state.
async fn check_is_wanted(
    owner: &Rc<Shard>,
    group: &str,
    id: TopicPartition,
) -> Result<(), ErrorCode> {
    let (home, name) = (partition_for_group(owner, group).await?, group.to_owned());
    let described = match leader_elsewhere(owner, home) {
        None => {
            let describe = move |here: Here<'_>, groups: &mut GroupCoordinator, _| {
                groups.describe_share_group(&name, &here.topics())
            };
            Some(step_at(owner, group, describe).await?)
        }
        Some(broker) => {
            let request = ShareGroupDescribeRequest { group_ids: vec![name], ..Default::default() };
            let answer = peers::ask::<_, ShareGroupDescribeResponse>(owner, broker, &request, 1);
            answer.await.ok().and_then(|mut answer| answer.groups.pop())
        }
    };
    let (described, image) = (described.ok_or(ErrorCode::CoordinatorNotAvailable)?, owner.image());
    let name = image.by_id.get(&id.topic_id).map(|topic| &*topic.name);
    let mut wanted = described.members.iter().flat_map(|member| &member.subscribed_topic_names);
    match ErrorCode::from_code(described.error_code) {
        ErrorCode::None if wanted.any(|topic| Some(topic.as_str()) == name) => Ok(()),
        ErrorCode::None => Err(ErrorCode::GroupIdNotFound),
        error => Err(error),
    }
}

/// Where a group begins with a partition.
async fn first_offset(
    owner: &Rc<Shard>,
    hosted: &HostedPartition,
    start: ShareStart,
) -> Result<Offset, ErrorCode> {
    let (log_start, end) = {
        let leader = hosted.leader.borrow();
        (leader.log_start(), leader.high_watermark())
    };
    let since = match start {
        ShareStart::Latest => return Ok(end),
        ShareStart::Earliest => return Ok(log_start),
        ShareStart::Since(ms) => clock::unix_ms().saturating_sub(ms),
    };
    let found = Box::pin(lookup::find_timestamp(owner, hosted, since, end)).await;
    let found = found.map_err(|_| ErrorCode::KafkaStorageError)?;
    Ok(found.map_or(end, |found| found.offset))
}

fn kept_of(state: &ShareState) -> KeptState {
    let batch = |batch: &DeliveryBatch| StateBatch {
        first: Offset(batch.first_offset),
        last: Offset(batch.last_offset),
        state: DeliveryState::from_code(batch.delivery_state),
        deliveries: batch.delivery_count,
    };
    let start = Offset(state.start_offset);
    KeptState { start, batches: state.batches.iter().map(batch).collect() }
}

/// A connection has ended: others may have the records that its members work on.
pub(crate) fn on_closed(shard: &Rc<Shard>, peer: SocketAddr) {
    for (member, partitions) in shard.share_sessions.on_closed(peer) {
        let ask = Ask {
            group: member.group,
            member: member.id,
            partitions: partitions.into_iter().map(|id| (id, Vec::new())).collect(),
            left: Vec::new(),
            take: None,
            adds: false,
            ends: true,
        };
        let shard = Rc::clone(shard);
        spawn(async move { drop(ask_owners(&shard, ask).await) });
    }
}

/// Asks the shards that own the partitions, one after the other: what one gives is left for the next to give.
pub(crate) async fn ask_owners(shard: &Rc<Shard>, mut ask: Ask) -> Vec<Given> {
    let scope = Scope::Partitions(ask.partitions.iter().map(|(id, _)| *id).collect());
    let _route = shard.routes.enter(Traffic::Call, scope).await;
    let mut given = Vec::new();
    let mut rest = std::mem::take(&mut ask.partitions);
    while let Some((first, _)) = rest.first() {
        let owner = shard.owner_of(*first);
        let (own, others) = rest.into_iter().partition(|(id, _)| shard.owner_of(*id) == owner);
        rest = others;
        let theirs = Ask { partitions: own, ..ask.clone() };
        let found = shard.call(owner, move |owner| serve(owner, theirs)).await;
        if let Some(take) = &mut ask.take {
            found.iter().for_each(|one| take.less(one));
        }
        given.extend(found);
    }
    given
}

/// A group without members begins elsewhere, or forgets the partition (`None`).
pub(crate) async fn begin_at(
    shard: &Rc<Shard>,
    group: &str,
    id: TopicPartition,
    start: Option<i64>,
) -> Result<(), ErrorCode> {
    let key = key_of(group, id);
    match start {
        Some(start) => share_coordinator::begin_at(shard, &key, start).await?,
        None => share_coordinator::forget(shard, &key).await?,
    }
    let group = group.to_owned();
    shard.call_owner(id, move |owner| async move { owner.shared.remove(id, &group) }).await;
    Ok(())
}
