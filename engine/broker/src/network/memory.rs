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

/// Requests up to this size, except Produce, have their own budget. Heartbeats therefore never wait
/// behind large requests.
const SMALL_BYTES_MAX: usize = 16 * 1024;
/// A longer wait for memory is logged.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// A fetch is charged this multiple of its request's size, because the results for its partitions
/// take up to this many times the bytes that name them.
const FETCH_EXPANSION: usize = 10;

/// The budgets for requests, from when they are read until their responses are encoded.
pub(crate) struct RequestBudgets<B> {
    /// For requests in progress that no other budget covers.
    working: B,
    /// For large fetches in progress. They may wait briefly, and must not delay producers.
    fetching: B,
    /// For small requests other than Produce.
    small: B,
    /// The budget for requests that are larger than one receive buffer, which they hold from the
    /// start of their receipt.
    pub(crate) receiving: B,
    /// For fetches that wait for records, for a time that the client chooses.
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

    /// Waits for the memory to process a request of `bytes`.
    pub(crate) async fn take(&self, key: ApiKey, bytes: usize) -> HeldBytes {
        match key {
            _ if key != ApiKey::Produce && bytes <= SMALL_BYTES_MAX => self.small.take(bytes).await,
            ApiKey::Fetch | ApiKey::ShareFetch => {
                Self::take_or_warn(&self.fetching, FETCH_EXPANSION * bytes).await
            }
            _ => Self::take_or_warn(&self.working, bytes).await,
        }
    }

    /// Waits for the memory to receive a large request.
    pub(crate) async fn take_to_receive(&self, bytes: usize) -> HeldBytes {
        Self::take_or_warn(&self.receiving, bytes).await
    }

    /// Takes the memory for a fetch to wait for records, if it is available now.
    pub(crate) fn take_to_wait(&self, bytes: usize) -> Option<HeldBytes> {
        self.waiting.try_take(FETCH_EXPANSION * bytes)
    }

    async fn take_or_warn(budget: &Rc<ShardBudget>, bytes: usize) -> HeldBytes {
        if let Some(held) = budget.take_at_once(bytes) {
            return held;
        }
        let mut taking = pin!(budget.take(bytes));
        if let Some(held) = timer::before(Some(clock::now() + WARN_AFTER), taking.as_mut()).await {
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

/// A large response fails if the budget stays exhausted for this time. Connections that read
/// nothing are closed sooner.
const LARGE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at which a queued response checks for that timeout.
const QUEUE_POLL_INTERVAL: Duration = Duration::from_secs(1);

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
    /// The time since which the budget has been exhausted, as far as this shard has seen.
    short_since: Cell<Option<Nanos>>,
    /// The budget's count of shortages when this shard last looked.
    shortages_seen: Cell<u64>,
    /// The FIFO queue of large responses, so that a client's next response cannot overtake those of
    /// other clients.
    turns: Rc<Budget>,
}

/// The capacity of `turns`, all of which the first response in the queue takes. A capacity of 1
/// would not exclude others, because a `Budget` admits a request if half of its capacity is free.
const TURN: usize = 2;

/// The bytes of the budget for unsent responses that one response or one connection holds. Dropping
/// it releases them.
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

    /// Whether a large response on any shard has waited for the budget since the last call.
    pub(crate) fn take_was_short(&self) -> bool {
        let shortages = self.budget.shortages.load(Relaxed);
        self.shortages_seen.replace(shortages) != shortages
    }

    /// Whether more than three quarters of the budget are held.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.budget.held.load(Relaxed) > self.budget.bytes_max / 4 * 3
    }

    /// Whether unsent responses exhaust the budget, or a large response is queued.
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

    /// Whether the budget has been exhausted for `LARGE_RESPONSE_TIMEOUT` since `queued_at`.
    fn is_short_since(&self, queued_at: Nanos) -> bool {
        self.note_shortage();
        let since = self.short_since.get();
        since.is_some_and(|since| clock::now() >= since.max(queued_at) + LARGE_RESPONSE_TIMEOUT)
    }

    /// Creates an empty share of the budget.
    pub(crate) fn hold(self: &Rc<Self>) -> HeldResponse {
        HeldResponse { memory: Rc::clone(self), bytes: Cell::new(0) }
    }
}

impl HeldResponse {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Waits in FIFO order until the budget for unsent responses has room, and then for one of the
    /// permits (`slots`) that limit how many large responses are built at once. Returns `None` if
    /// the budget stays exhausted for too long.
    pub(crate) async fn acquire_slot(&self, slots: &Rc<Budget>) -> Option<Held> {
        let queued_at = clock::now();
        let mut taking = pin!(self.memory.turns.take(TURN));
        let _turn = loop {
            let look_at = clock::now() + QUEUE_POLL_INTERVAL;
            match timer::before(Some(look_at), taking.as_mut()).await {
                Some(turn) => break turn,
                None if self.memory.is_short_since(queued_at) => return None,
                // The first response in the queue may be waiting for a permit to build, and not for
                // memory. That wait has no timeout.
                None => {}
            }
        };
        loop {
            while !self.memory.has_room() {
                self.memory.budget.shortages.fetch_add(1, Relaxed);
                if self.memory.is_short_since(queued_at) {
                    return None;
                }
                timer::sleep(BUDGET_POLL_INTERVAL).await;
            }
            // The permit to build a large response is released again if the budget is exhausted,
            // because other requests of the shard need it.
            let place = slots.take(1).await;
            if self.memory.has_room() {
                return Some(place);
            }
        }
    }

    /// Sets the number of bytes that this share holds.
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

    fn in_simulation<F: Future>(body: F) -> F::Output {
        let simulation = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        simulation.block_on(body).expect("no power cut")
    }

    /// Queues two large responses for a permit to be built. Returns whether each got one, in the
    /// order of completion.
    fn two_wait(
        memory: &Rc<ResponseMemory>,
        places: &Rc<Budget>,
    ) -> Rc<RefCell<Vec<(usize, bool)>>> {
        let got = Rc::new(RefCell::new(Vec::new()));
        for number in 0..2 {
            let (held, places, got) = (memory.hold(), Rc::clone(places), Rc::clone(&got));
            spawn(async move {
                let place = held.acquire_slot(&places).await;
                got.borrow_mut().push((number, place.is_some()));
            });
        }
        got
    }

    #[test]
    fn large_response_waiting_for_a_build_permit_does_not_time_out_while_memory_is_free() {
        in_simulation(async {
            let memory = ResponseMemory::new(ResponseBudget::new(1 << 20));
            let places = Budget::new(2);
            let taken = (places.take(1).await, places.take(1).await);
            let got = two_wait(&memory, &places);
            timer::sleep(3 * LARGE_RESPONSE_TIMEOUT).await;
            assert_eq!(*got.borrow(), []);
            drop(taken);
            timer::sleep(Duration::from_secs(1)).await;
            assert_eq!(*got.borrow(), [(0, true), (1, true)]);
            assert!(!memory.is_short());
        });
    }

    #[test]
    fn large_response_timeout_starts_when_the_budget_is_exhausted() {
        in_simulation(async {
            let memory = ResponseMemory::new(ResponseBudget::new(1 << 20));
            let places = Budget::new(2);
            let taken = (places.take(1).await, places.take(1).await);
            let got = two_wait(&memory, &places);
            timer::sleep(2 * LARGE_RESPONSE_TIMEOUT).await;
            let unread = memory.hold();
            unread.set(1 << 20);
            drop(taken);
            timer::sleep(LARGE_RESPONSE_TIMEOUT / 2).await;
            assert!(got.borrow().is_empty() && memory.take_was_short());
            unread.set(0);
            timer::sleep(Duration::from_secs(1)).await;
            assert_eq!(*got.borrow(), [(0, true), (1, true)]);
        });
    }

    #[test]
    fn large_responses_proceed_in_order_or_time_out_without_budget() {
        in_simulation(async {
            let memory = ResponseMemory::new(ResponseBudget::new(1 << 20));
            let places = Budget::new(2);
            let unread = memory.hold();
            unread.set(1 << 20);
            let got = two_wait(&memory, &places);
            timer::sleep(LARGE_RESPONSE_TIMEOUT / 2).await;
            assert!(got.borrow().is_empty() && memory.is_short());
            // A later response stays behind the two queued ones, even if it polls first.
            let (held, later) = (memory.hold(), Rc::clone(&places));
            let behind = Rc::clone(&got);
            spawn(async move {
                let place = held.acquire_slot(&later).await;
                behind.borrow_mut().push((2, place.is_some()));
            });
            unread.set(0);
            timer::sleep(Duration::from_secs(1)).await;
            assert_eq!(*got.borrow(), [(0, true), (1, true), (2, true)]);
            got.borrow_mut().clear();
            unread.set(1 << 20);
            let got = two_wait(&memory, &places);
            timer::sleep(LARGE_RESPONSE_TIMEOUT + 2 * QUEUE_POLL_INTERVAL).await;
            assert_eq!(*got.borrow(), [(0, false), (1, false)]);
            assert!(!memory.turns.is_used());
        });
    }
}
