//! Decides which downloads may start, so that the cache holds only what consumers will read next.
//!
//! A consumer *claims* each chunk that is downloaded for it, and the cache evicts no claimed chunk.
//! The claim ends when the consumer has read the chunk, has moved elsewhere or has left. Two limits
//! bound the claims of a consumer:
//!
//! - Its *window* follows what it reads, which bounds the bytes that it may leave unread.
//! - Its *share* is a multiple of the memory that no consumer claims, so that consumers converge
//!   on equal shares, and a new one finds memory. A consumer without claims always gets one.
//!
//! The partitions of a consumer take turns, whatever their order in its fetches.

use model::{Offset, TopicPartition};
use runtime::clock::Nanos;
use runtime::spare_chunks::{SPARE_CHUNK_BYTES, SpareChunks};
use siphasher::sip::SipHasher13;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher as _};
use std::time::Duration;

/// Each chunk counts as at least this size against the cache's memory limit, which bounds the
/// number of chunks.
const CHARGE_MIN: usize = 64 * 1024;
/// The window of a new consumer.
const WINDOW_BYTES_MIN: usize = 16 << 20;
/// A window grows by this multiple of the bytes for which its consumer has recently waited.
const WINDOW_GROWTH: usize = 3;
/// The shortest time in which that growth halves.
const HALF_LIFE_MIN: Duration = Duration::from_millis(250);
/// A window is at least the bytes that its consumer has read, divided by this number.
const CONSUMED_DIVISOR: usize = 16;
/// A consumer's share as a multiple of the unclaimed memory. Reading ahead gets only the multiple 1.
const SHARE: usize = 2;
/// A consumer is overdue after twice its longest pause between fetches, within these bounds.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
const PATIENCE_MAX: Duration = Duration::from_secs(30);
/// While no download waits for memory, a consumer keeps its claims this many times as long.
const PATIENCE_FACTOR: u32 = 10;
/// While a download waits for memory, a consumer must finish a chunk within this time.
const CHUNK_TIME_MAX: Duration = Duration::from_secs(60);
/// A partition that its consumer's fetches omit keeps its claims for this time.
const OMITTED_MAX: Duration = Duration::from_secs(30);
/// It loses them earlier if the consumer has received nothing for this time.
const STALL_MAX: Duration = Duration::from_secs(3);
/// The bounds of the wait of a fetch whose download is postponed.
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(500);

/// Identifies a reader across its fetches, such as a connection or a share group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsumerId(u64);

/// A fetch that requests records from the bucket.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    /// The reader that has sent it.
    pub consumer: ConsumerId,
    /// A number that differs from that of the consumer's previous fetch.
    pub number: u64,
    /// The size limit of its response.
    pub bytes_max: usize,
    /// The size limit for each partition.
    pub partition_bytes_max: usize,
}

/// The offsets and the size of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    pub(crate) end: Offset,
    pub(crate) base: Offset,
    pub(crate) bytes: usize,
}

/// What the cache knows of the chunk that a fetch requests.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    /// It is cached or being downloaded.
    Present(Extent),
    /// It needs a download of about this size.
    Missing(usize),
}

/// How far a read has taken its consumer in a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The consumer needs more of the chunk.
    Started,
    /// The read has reached the end, but exceeds a size limit, so the response may omit it.
    Offered,
    /// The consumer needs no more of the chunk.
    Finished,
}

/// A read of a cached chunk.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    pub(crate) bytes: usize,
    pub(crate) chunk_end: Offset,
    pub(crate) progress: Progress,
    /// The duration of the download, if the consumer has had to wait for it.
    pub(crate) awaited: Option<Duration>,
}

/// The claims of all consumers of a broker.
pub(crate) struct Admission {
    claims: Claims,
    consumers: BTreeMap<ConsumerId, Consumer>,
}

/// The claimed chunks, each with the number of its claims.
struct Claims {
    counts: BTreeMap<(TopicPartition, Extent), usize>,
    /// The memory of those chunks.
    charge: usize,
    capacity: usize,
}

/// One consumer's state. Invariant: `held` and `active_bytes` are sums over the claims in `partitions`.
#[derive(Default)]
struct Consumer {
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The active partitions whose downloads are postponed, by their turn.
    postponed: BTreeSet<(u64, TopicPartition)>,
    next_turn: u64,
    /// The memory of its claims, which its share limits.
    held: usize,
    /// The size of the claims of its active partitions, which its window limits.
    active_bytes: usize,
    active_count: usize,
    /// The size of the last chunk that it has claimed.
    chunk_bytes: usize,
    consumed_bytes: usize,
    awaited_bytes: usize,
    half_life: Duration,
    halved_at: Nanos,
    fetch: Option<Fetch>,
    fetched_at: Nanos,
    pause_max: Duration,
    /// The start of the first fetch after the last one that had records from the bucket.
    unserved_since: Option<Nanos>,
    /// When it last finished a chunk or had no claim.
    advanced_at: Nanos,
}

/// A consumer's state in one partition.
struct Partition {
    claims: Vec<Extent>,
    /// The partition with the lowest turn has waited longest since its last download.
    turn: u64,
    /// The number of fetches that have started since the last one that requested it. It is
    /// *active* while that is at most 1, because the current fetch may not have reached it yet.
    omissions: u8,
    requested_at: Nanos,
    /// The end of the last claimed chunk that was read to its end.
    finished: Offset,
}

/// The memory that a chunk of this size takes in the cache.
pub(crate) fn charge_for(chunk_bytes: usize) -> usize {
    SpareChunks::held_for(chunk_bytes).max(CHARGE_MIN)
}

fn elapsed(now: Nanos, since: Nanos) -> Duration {
    Duration::from_nanos(now.0.saturating_sub(since.0))
}

impl ConsumerId {
    /// The ID of the reader that this value names.
    pub fn of(name: &(impl Hash + ?Sized)) -> Self {
        let mut hasher = SipHasher13::new();
        name.hash(&mut hasher);
        Self(hasher.finish())
    }
}

impl Extent {
    fn covers(self, offset: Offset) -> bool {
        (self.base..self.end).contains(&offset)
    }
}

impl Partition {
    fn is_active(&self) -> bool {
        self.omissions <= 1
    }

    fn bytes(&self) -> usize {
        self.claims.iter().map(|claim| claim.bytes).sum()
    }
}

impl Claims {
    fn unclaimed(&self) -> usize {
        self.capacity.saturating_sub(self.charge)
    }

    fn add(&mut self, id: TopicPartition, extent: Extent) {
        let count = self.counts.entry((id, extent)).or_default();
        self.charge += if *count == 0 { charge_for(extent.bytes) } else { 0 };
        *count += 1;
    }

    fn remove(&mut self, id: TopicPartition, extent: Extent) {
        let count = self.counts.get_mut(&(id, extent)).expect("each claim is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&(id, extent));
            self.charge -= charge_for(extent.bytes);
        }
    }
}

impl Consumer {
    fn patience(&self) -> Duration {
        (2 * self.pause_max).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }

    fn window(&self) -> usize {
        // A fetch that takes several chunks of each partition needs them all at once.
        let large = self.fetch.map_or(0, |fetch| {
            let further = fetch.partition_bytes_max.saturating_sub(SPARE_CHUNK_BYTES);
            further.saturating_mul(self.active_count).min(fetch.bytes_max)
        });
        let grown = WINDOW_BYTES_MIN + WINDOW_GROWTH * self.awaited_bytes;
        grown.max(self.consumed_bytes / CONSUMED_DIVISOR).max(large)
    }

    /// The further memory that it may claim, if its share is `share` times the unclaimed memory.
    fn room(&self, claims: &Claims, share: usize) -> usize {
        (share * claims.unclaimed()).saturating_sub(self.held) / (share + 1)
    }

    /// Adds a claim to an active partition.
    fn claim(&mut self, claims: &mut Claims, id: TopicPartition, extent: Extent, now: Nanos) {
        let partition = self.partitions.get_mut(&id).expect("the partition is active");
        if self.held == 0 {
            self.advanced_at = now;
        }
        partition.claims.push(extent);
        claims.add(id, extent);
        self.held += charge_for(extent.bytes);
        self.active_bytes += extent.bytes;
    }

    /// Adds a claim, after which the other partitions go first.
    fn claim_in_turn(
        &mut self,
        claims: &mut Claims,
        id: TopicPartition,
        extent: Extent,
        now: Nanos,
    ) {
        self.claim(claims, id, extent, now);
        self.next_turn += 1;
        self.partitions.entry(id).and_modify(|partition| partition.turn = self.next_turn);
    }

    /// Ends the selected claims of a partition, and returns their size.
    fn release(
        &mut self,
        claims: &mut Claims,
        id: TopicPartition,
        is_selected: impl Fn(Extent) -> bool,
    ) -> usize {
        let Some(partition) = self.partitions.get_mut(&id) else { return 0 };
        let mut bytes = 0;
        for extent in partition.claims.extract_if(.., |claim| is_selected(*claim)) {
            claims.remove(id, extent);
            self.held -= charge_for(extent.bytes);
            bytes += extent.bytes;
        }
        self.active_bytes -= if partition.is_active() { bytes } else { 0 };
        bytes
    }

    /// Ends the claims of a partition that the consumer has read up to `end`.
    fn finish(&mut self, claims: &mut Claims, id: TopicPartition, end: Offset, now: Nanos) {
        let bytes = self.release(claims, id, |claim| claim.end <= end);
        if bytes > 0 {
            (self.consumed_bytes, self.advanced_at) = (self.consumed_bytes + bytes, now);
        }
    }

    fn release_all(&mut self, claims: &mut Claims) {
        for (id, partition) in std::mem::take(&mut self.partitions) {
            partition.claims.into_iter().for_each(|extent| claims.remove(id, extent));
        }
        self.postponed.clear();
        (self.held, self.active_bytes, self.active_count) = (0, 0, 0);
    }

    /// Updates the window, and the partitions that recent fetches have omitted.
    fn begin_fetch(&mut self, claims: &mut Claims, now: Nanos) {
        let half_life = self.half_life.max(HALF_LIFE_MIN);
        let halvings = elapsed(now, self.halved_at).as_nanos() / half_life.as_nanos();
        if halvings > 0 {
            self.awaited_bytes >>= halvings.min(u128::from(usize::BITS - 1));
            self.halved_at = now;
        }
        let is_stalled = now >= *self.unserved_since.get_or_insert(now) + STALL_MAX;
        let (mut left, mut dropped) = (Vec::new(), Vec::new());
        for (id, partition) in &mut self.partitions {
            let was_active = partition.is_active();
            partition.omissions = partition.omissions.saturating_add(1);
            if partition.is_active() {
                continue;
            }
            if was_active {
                self.active_bytes -= partition.bytes();
                self.active_count -= 1;
                self.postponed.remove(&(partition.turn, *id));
                left.push((*id, partition.finished));
            }
            let has_to_yield = is_stalled && !partition.claims.is_empty();
            if has_to_yield || now >= partition.requested_at + OMITTED_MAX {
                dropped.push(*id);
            }
        }
        // The consumer would have requested the offered records again, had it not received them.
        left.into_iter().for_each(|(id, end)| self.finish(claims, id, end, now));
        for id in dropped {
            self.release(claims, id, |_| true);
            self.partitions.remove(&id);
        }
    }

    /// Notes that the current fetch requests a partition, and returns the partition's turn.
    fn activate(&mut self, id: TopicPartition, now: Nanos) -> u64 {
        let partition = self.partitions.entry(id).or_insert_with(|| {
            self.next_turn += 1;
            let (claims, turn) = (Vec::new(), self.next_turn);
            Partition {
                claims,
                turn,
                omissions: u8::MAX,
                requested_at: now,
                finished: Offset::ZERO,
            }
        });
        if !partition.is_active() {
            self.active_bytes += partition.bytes();
            self.active_count += 1;
        }
        (partition.omissions, partition.requested_at) = (0, now);
        partition.turn
    }

    /// Whether the limits have room for this partition's download, after those with earlier turns.
    fn admits(&self, claims: &Claims, place: (u64, TopicPartition), bytes: usize) -> bool {
        let in_window = self.window().saturating_sub(self.active_bytes) / bytes.max(1);
        let in_window = in_window.max((self.active_bytes == 0).into());
        let in_share = (self.room(claims, SHARE) / charge_for(bytes)).max((self.held == 0).into());
        let room = in_window.min(in_share);
        room > 0 && self.postponed.range(..place).nth(room - 1).is_none()
    }
}

impl Admission {
    /// No claims on a cache of `capacity` bytes.
    pub(crate) fn new(capacity: usize) -> Self {
        let claims = Claims { counts: BTreeMap::new(), charge: 0, capacity };
        Self { claims, consumers: BTreeMap::new() }
    }

    /// Whether a consumer claims any of these offsets.
    pub(crate) fn is_claimed(&self, id: TopicPartition, extent: Extent) -> bool {
        let first = Extent { end: extent.base.plus(1), base: Offset(i64::MIN), bytes: 0 };
        let next = self.claims.counts.range((id, first)..).next();
        next.is_some_and(|((of, claim), _)| *of == id && claim.base < extent.end)
    }

    /// Notes that a fetch requests an offset, and claims its chunk if the limits allow.
    ///
    /// # Errors
    /// The download is postponed. The fetch should then wait at most for the returned time, because
    /// only a further fetch can take the chunks that stand in its way.
    pub(crate) fn request(
        &mut self,
        fetch: Fetch,
        (id, offset): (TopicPartition, Offset),
        wanted: Wanted,
        now: Nanos,
    ) -> Result<(), Duration> {
        let new = || Consumer { fetched_at: now, ..Consumer::default() };
        let (consumer, claims) =
            (self.consumers.entry(fetch.consumer).or_insert_with(new), &mut self.claims);
        consumer.pause_max = consumer.pause_max.max(elapsed(now, consumer.fetched_at));
        consumer.fetched_at = now;
        if consumer.fetch.replace(fetch).is_none_or(|before| before.number != fetch.number) {
            consumer.begin_fetch(claims, now);
        }
        let place = (consumer.activate(id, now), id);
        consumer.finish(claims, id, offset, now);
        let own = &consumer.partitions[&id].claims;
        match (own.iter().copied().find(|claim| claim.covers(offset)), wanted) {
            (Some(claim), Wanted::Present(extent)) if claim != extent => {
                consumer.release(claims, id, |claim| claim.covers(offset));
                consumer.claim(claims, id, extent, now);
                consumer.chunk_bytes = extent.bytes;
            }
            (Some(_), _) => {}
            // The previous response has had no room for what was read.
            (None, Wanted::Present(extent)) if extent.end <= consumer.partitions[&id].finished => {
                consumer.claim(claims, id, extent, now);
                consumer.consumed_bytes = consumer.consumed_bytes.saturating_sub(extent.bytes);
            }
            // Another reader's chunk can be read without a claim, so it need not delay a download.
            (None, Wanted::Present(extent)) => {
                if consumer.admits(claims, place, extent.bytes) {
                    consumer.claim_in_turn(claims, id, extent, now);
                }
            }
            (None, Wanted::Missing(bytes)) => {
                // What was read ahead is of no use after a seek.
                consumer.release(claims, id, |_| true);
                let bytes = bytes.max(consumer.chunk_bytes);
                if !consumer.admits(claims, place, bytes) {
                    consumer.postponed.insert(place);
                    let unserved = elapsed(now, consumer.unserved_since.unwrap_or(now));
                    return Err(unserved.clamp(RETRY_MIN, RETRY_MAX));
                }
                // The chunk's bounds are unknown until the footer has arrived.
                let extent = Extent { base: offset, end: offset.plus(1), bytes };
                consumer.claim_in_turn(claims, id, extent, now);
            }
        }
        consumer.postponed.remove(&place);
        Ok(())
    }

    /// Notes that a consumer has read from a chunk.
    pub(crate) fn on_read(&mut self, of: ConsumerId, id: TopicPartition, read: Read, now: Nanos) {
        let Some(consumer) = self.consumers.get_mut(&of) else { return };
        consumer.unserved_since = None;
        if let Some(duration) = read.awaited {
            consumer.awaited_bytes += read.bytes;
            consumer.half_life = 2 * duration;
        }
        let Some(partition) = consumer.partitions.get_mut(&id) else { return };
        let is_own = partition.claims.iter().any(|claim| claim.end <= read.chunk_end);
        if is_own && read.progress != Progress::Started {
            partition.finished = read.chunk_end;
        }
        if read.progress == Progress::Finished {
            consumer.finish(&mut self.claims, id, read.chunk_end, now);
        }
    }

    /// Ends a consumer's claims in a partition whose download has failed, so that the other
    /// partitions continue.
    pub(crate) fn on_failure(&mut self, of: ConsumerId, id: TopicPartition) {
        if let Some(consumer) = self.consumers.get_mut(&of) {
            consumer.release(&mut self.claims, id, |_| true);
        }
    }

    /// The number of chunks of this size that a consumer may read ahead in each of its partitions.
    pub(crate) fn read_ahead_max(&self, of: ConsumerId, bytes: usize) -> usize {
        self.consumers.get(&of).filter(|it| it.postponed.is_empty()).map_or(0, |consumer| {
            let share = usize::midpoint(self.claims.unclaimed(), consumer.held);
            let chunks = (consumer.window() / bytes.max(1)).min(share / charge_for(bytes));
            chunks / consumer.active_count.max(1)
        })
    }

    /// Claims all of these chunks that no fetch has requested yet, or none. Returns whether it has.
    pub(crate) fn claim_ahead(
        &mut self,
        of: ConsumerId,
        id: TopicPartition,
        extents: &[Extent],
        now: Nanos,
    ) -> bool {
        let Some(consumer) = self.consumers.get_mut(&of) else { return false };
        let Some(partition) = consumer.partitions.get(&id).filter(|it| it.is_active()) else {
            return false;
        };
        let is_new = |extent: &Extent| !partition.claims.iter().any(|it| extent.covers(it.base));
        let new: Vec<Extent> = extents.iter().copied().filter(is_new).collect();
        let bytes: usize = new.iter().map(|extent| extent.bytes).sum();
        let charge: usize = new.iter().map(|extent| charge_for(extent.bytes)).sum();
        let fits = consumer.postponed.is_empty()
            && consumer.active_bytes + bytes <= consumer.window()
            && charge <= consumer.room(&self.claims, 1);
        if fits {
            new.into_iter().for_each(|extent| consumer.claim(&mut self.claims, id, extent, now));
        }
        fits
    }

    /// Ends the claims of one overdue consumer, if the claims leave no room for a download that needs
    /// this memory. Returns whether it has.
    pub(crate) fn reclaim(&mut self, charge: usize, now: Nanos) -> bool {
        if self.claims.unclaimed() >= charge {
            return false;
        }
        let due_at =
            |it: &Consumer| (it.fetched_at + it.patience()).min(it.advanced_at + CHUNK_TIME_MAX);
        let overdue = self.consumers.values_mut().filter(|it| it.held > 0 && now >= due_at(it));
        overdue.min_by_key(|it| due_at(it)).map(|it| it.release_all(&mut self.claims)).is_some()
    }

    /// Forgets a consumer that has disconnected.
    pub(crate) fn on_closed(&mut self, of: ConsumerId) {
        self.consumers.remove(&of).iter_mut().for_each(|it| it.release_all(&mut self.claims));
    }

    /// Ends the claims of the consumers that have stopped fetching. Returns whether any consumer is
    /// still known.
    pub(crate) fn expire(&mut self, now: Nanos) -> bool {
        self.consumers.retain(|_, consumer| {
            let pause = elapsed(now, consumer.fetched_at);
            if pause >= PATIENCE_FACTOR * consumer.patience() {
                consumer.release_all(&mut self.claims);
            }
            pause < PATIENCE_FACTOR * PATIENCE_MAX
        });
        !self.consumers.is_empty()
    }
}
