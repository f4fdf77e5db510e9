//! The broker's memory for requests, and for unsent responses other than those of fetches.
//!
//! Beyond the limits, requests stay in their sockets, fetches do not wait for records, and large
//! responses are delayed.

use crate::network::shared_budget::{HeldBytes, ShardBudget, SharedBudget};
use config::logging::warning_of;
use runtime::budget::{Budget, Held};
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use wire::ApiKey;

/// A request of so many bytes at most, that is not a produce, never waits for a larger one: who only says that it lives
/// is heard whatever others send.
const SMALL_BYTES_MAX: usize = 16 * 1024;
/// Who waits for memory for so long is told of in the log.
const TOLD_AFTER: Duration = Duration::from_secs(1);

/// The results for a fetch's partitions take up to this many times the bytes that name them.
const FETCH_EXPANSION: usize = 10;

/// The budgets for requests, from when they are read until their responses are encoded.
pub(crate) struct RequestBudgets<B> {
    /// Of requests that are worked off.
    working: B,
    /// For large fetches in progress. They may wait briefly, and must not delay producers.
    fetching: B,
    /// Of small ones.
    small: B,
    /// Of those of more than a receive chunk, while they are received.
    pub(crate) receiving: B,
    /// Of fetches that wait for records: as long as their clients like.
    waiting: B,
}

/// One shard's access to the broker's request budgets.
pub(crate) type RequestMemory = RequestBudgets<Rc<ShardBudget>>;

impl RequestBudgets<Arc<SharedBudget>> {
    pub(crate) fn of_broker(bytes_max: usize, shards: usize) -> Self {
        let budget = |bytes| SharedBudget::new(bytes, shards);
        Self {
            working: budget(bytes_max),
            fetching: budget(bytes_max / 2),
            small: budget((bytes_max / 8).max(4 * SMALL_BYTES_MAX)),
            receiving: budget(bytes_max),
            waiting: budget(bytes_max),
        }
    }
}

impl RequestMemory {
    pub(crate) fn new(broker: &RequestBudgets<Arc<SharedBudget>>, shard: usize) -> Self {
        Self {
            working: broker.working.for_shard(shard),
            fetching: broker.fetching.for_shard(shard),
            small: broker.small.for_shard(shard),
            receiving: broker.receiving.for_shard(shard),
            waiting: broker.waiting.for_shard(shard),
        }
    }

    /// Waits for the memory of a request of `bytes`.
    pub(crate) async fn take(&self, key: ApiKey, bytes: usize) -> HeldBytes {
        match key {
            _ if key != ApiKey::Produce && bytes <= SMALL_BYTES_MAX => self.small.take(bytes).await,
            ApiKey::Fetch | ApiKey::ShareFetch => {
                Self::take_told(&self.fetching, FETCH_EXPANSION * bytes).await
            }
            _ => Self::take_told(&self.working, bytes).await,
        }
    }

    /// Waits for the memory in which a large request is received.
    pub(crate) async fn take_to_receive(&self, bytes: usize) -> HeldBytes {
        Self::take_told(&self.receiving, bytes).await
    }

    /// The memory of a fetch while it waits for records, if there is any.
    pub(crate) fn take_to_wait(&self, bytes: usize) -> Option<HeldBytes> {
        self.waiting.try_take(FETCH_EXPANSION * bytes)
    }

    async fn take_told(budget: &Rc<ShardBudget>, bytes: usize) -> HeldBytes {
        if let Some(held) = budget.take_at_once(bytes) {
            return held;
        }
        let mut taking = pin!(budget.take(bytes));
        if let Some(held) = timer::before(Some(clock::now() + TOLD_AFTER), taking.as_mut()).await {
            return held;
        }
        warning_of!(
            None,
            "A request has waited one second for memory; consider raising \
             queued.max.request.bytes.",
            request_bytes = bytes,
            used_bytes = budget.held()
        );
        taking.await
    }
}

/// A large answer waits so long for others to be read. (Those who read nothing are let go sooner.)
const LARGE_WAITS_MAX: Duration = Duration::from_secs(60);
const LARGE_LOOKS_EACH: Duration = Duration::from_millis(20);
/// As often it looks, while others are before it, whether there is room at all.
const TURN_LOOKS_EACH: Duration = Duration::from_secs(1);

/// The bytes of responses that are encoded and not yet sent, on all shards.
pub(crate) struct ResponseBudget {
    bytes_max: usize,
    held: AtomicUsize,
    /// How often a large response has found no room.
    shortages: AtomicU64,
}

impl ResponseBudget {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, held: AtomicUsize::new(0), shortages: AtomicU64::new(0) })
    }
}

/// One shard's access to the response budget. A large response waits for room.
pub(crate) struct ResponseMemory {
    budget: Arc<ResponseBudget>,
    /// Since when there is no room for a large answer.
    short_since: Cell<Option<Nanos>>,
    /// The budget's count of shortages when this shard last looked.
    shortages_seen: Cell<u64>,
    /// Large answers wait for it in the order in which they came: who has taken one and asks for the next is behind
    /// those who have none.
    turns: Rc<Budget>,
}

/// What whose turn it is takes of `turns`, and all there is of it. (One would not do: a budget lets everyone have a half.)
const TURN: usize = 2;

/// Bytes of one answer, or of a connection's; given back when dropped.
pub(crate) struct HeldResponse {
    memory: Rc<ResponseMemory>,
    bytes: Cell<usize>,
}

impl ResponseMemory {
    pub(crate) fn new(budget: Arc<ResponseBudget>) -> Rc<Self> {
        Rc::new(Self {
            budget,
            short_since: Cell::default(),
            shortages_seen: Cell::default(),
            turns: Budget::new(TURN),
        })
    }

    /// Whether a large answer had to wait since this was last asked: clients have left so much unread.
    pub(crate) fn take_was_short(&self) -> bool {
        let shortages = self.budget.shortages.load(Relaxed);
        self.shortages_seen.replace(shortages) != shortages
    }

    /// Whether answers that nobody has taken yet leave no room for a large one, or large ones wait for it.
    pub(crate) fn is_short(&self) -> bool {
        !self.has_room() || self.turns.is_used()
    }

    fn has_room(&self) -> bool {
        self.budget.held.load(Relaxed) < self.budget.bytes_max
    }

    fn note_shortage(&self) {
        let has_room = self.has_room();
        if has_room != self.short_since.get().is_none() {
            self.short_since.set((!has_room).then(clock::now));
        }
    }

    /// Whether there has been no room for too long since this was asked.
    fn is_short_since(&self, asked_at: Nanos) -> bool {
        self.note_shortage();
        let since = self.short_since.get();
        since.is_some_and(|since| clock::now() >= since.max(asked_at) + LARGE_WAITS_MAX)
    }

    /// A holder of nothing yet.
    pub(crate) fn hold(self: &Rc<Self>) -> HeldResponse {
        HeldResponse { memory: Rc::clone(self), bytes: Cell::new(0) }
    }
}

impl HeldResponse {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Waits, in the order in which others ask, for room and for a place among those that are made at a time. `None`:
    /// there was no room for too long.
    pub(crate) async fn place(&self, places: &Rc<Budget>) -> Option<Held> {
        let asked_at = clock::now();
        let mut taking = pin!(self.memory.turns.take(TURN));
        let _turn = loop {
            let look_at = clock::now() + TURN_LOOKS_EACH;
            match timer::before(Some(look_at), taking.as_mut()).await {
                Some(turn) => break turn,
                None if self.memory.is_short_since(asked_at) => return None,
                // Whoever is first may wait for a place instead.
                None => {}
            }
        };
        loop {
            while !self.memory.has_room() {
                self.memory.budget.shortages.fetch_add(1, Relaxed);
                if self.memory.is_short_since(asked_at) {
                    return None;
                }
                timer::sleep(LARGE_LOOKS_EACH).await;
            }
            // It is not kept while there is no memory: others of the shard need it for less.
            let place = places.take(1).await;
            if self.memory.has_room() {
                return Some(place);
            }
        }
    }

    /// Holds so many from now on.
    pub(crate) fn set(&self, bytes: usize) {
        let change = bytes.wrapping_sub(self.bytes.replace(bytes));
        if change != 0 {
            self.memory.budget.held.fetch_add(change, Relaxed);
            self.memory.note_shortage();
        }
    }
}

impl Drop for HeldResponse {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, spawn};
    use std::cell::RefCell;

    fn in_twin<F: Future>(body: F) -> F::Output {
        let twin = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        twin.block_on(body).expect("no power cut")
    }

    /// Two large answers wait, the second behind the first; what each got, and in which order.
    fn two_wait(
        memory: &Rc<ResponseMemory>,
        places: &Rc<Budget>,
    ) -> Rc<RefCell<Vec<(usize, bool)>>> {
        let got = Rc::new(RefCell::new(Vec::new()));
        for number in 0..2 {
            let (held, places, got) = (memory.hold(), Rc::clone(places), Rc::clone(&got));
            spawn(async move {
                let place = held.place(&places).await;
                got.borrow_mut().push((number, place.is_some()));
            });
        }
        got
    }

    #[test]
    fn large_answers_that_wait_for_a_place_do_not_give_up_while_there_is_room() {
        in_twin(async {
            let memory = ResponseMemory::new(ResponseBudget::new(1 << 20));
            let places = Budget::new(2);
            let taken = (places.take(1).await, places.take(1).await);
            let got = two_wait(&memory, &places);
            timer::sleep(3 * LARGE_WAITS_MAX).await;
            assert_eq!(*got.borrow(), []);
            drop(taken);
            timer::sleep(Duration::from_secs(1)).await;
            assert_eq!(*got.borrow(), [(0, true), (1, true)]);
            assert!(!memory.is_short());
        });
    }

    #[test]
    fn large_answers_that_waited_long_for_a_place_then_wait_for_room() {
        in_twin(async {
            let memory = ResponseMemory::new(ResponseBudget::new(1 << 20));
            let places = Budget::new(2);
            let taken = (places.take(1).await, places.take(1).await);
            let got = two_wait(&memory, &places);
            timer::sleep(2 * LARGE_WAITS_MAX).await;
            let unread = memory.hold();
            unread.set(1 << 20);
            drop(taken);
            timer::sleep(LARGE_WAITS_MAX / 2).await;
            assert!(got.borrow().is_empty() && memory.take_was_short());
            unread.set(0);
            timer::sleep(Duration::from_secs(1)).await;
            assert_eq!(*got.borrow(), [(0, true), (1, true)]);
        });
    }

    #[test]
    fn large_answers_give_up_where_there_is_no_room_and_get_it_in_order_where_there_is() {
        in_twin(async {
            let memory = ResponseMemory::new(ResponseBudget::new(1 << 20));
            let places = Budget::new(2);
            let unread = memory.hold();
            unread.set(1 << 20);
            let got = two_wait(&memory, &places);
            timer::sleep(LARGE_WAITS_MAX / 2).await;
            assert!(got.borrow().is_empty() && memory.is_short());
            // Whoever asks later is behind them, also where its look comes first.
            let (held, later) = (memory.hold(), Rc::clone(&places));
            let behind = Rc::clone(&got);
            spawn(async move {
                let place = held.place(&later).await;
                behind.borrow_mut().push((2, place.is_some()));
            });
            unread.set(0);
            timer::sleep(Duration::from_secs(1)).await;
            assert_eq!(*got.borrow(), [(0, true), (1, true), (2, true)]);
            got.borrow_mut().clear();
            unread.set(1 << 20);
            let got = two_wait(&memory, &places);
            timer::sleep(LARGE_WAITS_MAX + 2 * TURN_LOOKS_EACH).await;
            assert_eq!(*got.borrow(), [(0, false), (1, false)]);
            assert!(!memory.turns.is_used());
        });
    }
}
