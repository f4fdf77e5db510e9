//! The state that the machines of a simulated world share: the clock, the network, and wake-ups
//! between threads.

use super::network::{CoreId, MachineId, Network};
use crate::nanos::Nanos;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;

/// The main future of a thread.
pub(crate) type Body = Pin<Box<dyn Future<Output = ()>>>;

/// A request to start a simulated thread.
pub(crate) struct ThreadSpawn {
    pub(crate) machine: MachineId,
    pub(crate) core: CoreId,
    /// Creates the main future. It is called on the new thread.
    pub(crate) make: Box<dyn FnOnce() -> Body>,
}

/// The number of recent log lines that are kept.
const LINES_KEPT: usize = 400;

/// The state that all machines of a simulated world share, including the clock and the network.
pub(crate) struct Shared {
    pub(crate) now: Rc<Cell<Nanos>>,
    pub(crate) network: RefCell<Network>,
    /// The simulated DNS. The lookup of a name without addresses fails.
    pub(crate) names: RefCell<BTreeMap<String, Vec<IpAddr>>>,
    /// The threads that other threads have woken.
    pub(crate) woken: RefCell<Vec<CoreId>>,
    pub(crate) pending_spawns: RefCell<Vec<ThreadSpawn>>,
    pub(crate) cores: Cell<CoreId>,
    /// The threads that are running or about to start.
    pub(crate) alive: RefCell<BTreeSet<CoreId>>,
    pub(crate) log_lines: RefCell<VecDeque<String>>,
}

impl Shared {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self {
            now: Rc::new(Cell::new(Nanos(1_000_000_000))),
            network: RefCell::new(Network::new(seed)),
            names: RefCell::default(),
            woken: RefCell::default(),
            pending_spawns: RefCell::default(),
            cores: Cell::new(0),
            alive: RefCell::default(),
            log_lines: RefCell::default(),
        })
    }

    pub(crate) fn next_core(&self) -> CoreId {
        self.cores.set(self.cores.get() + 1);
        self.alive.borrow_mut().insert(self.cores.get());
        self.cores.get()
    }

    pub(crate) fn log(&self, machine: MachineId, line: &str) {
        let mut log_lines = self.log_lines.borrow_mut();
        if log_lines.len() >= LINES_KEPT {
            log_lines.pop_front();
        }
        let ms = self.now.get().0 as f64 / 1e6;
        log_lines.push_back(format!("{ms:10.3} machine {machine}: {}", line.trim_end()));
    }
}

/// The offset and drift of a machine's clocks relative to the world's clock.
#[derive(Default)]
pub(crate) struct MachineClock {
    /// The offset that is added to the wall clock.
    pub(crate) offset_ms: Cell<i64>,
    /// The drift in parts per million. A positive value makes the clocks run fast.
    drift_ppm: Cell<i64>,
    /// The time at which the clock's drift last changed, on the simulation's global clock and on
    /// this machine's monotonic clock.
    since: Cell<(Nanos, Nanos)>,
}

const MILLION: i128 = 1_000_000;

impl MachineClock {
    /// Sets the drift of the machine's clocks in parts per million, starting at the time `now` on
    /// the simulation's global clock.
    pub(crate) fn set_drift(&self, now: Nanos, drift_ppm: i64) {
        self.since.set((now, self.local(now)));
        self.drift_ppm.set(drift_ppm);
    }

    /// Converts a time on the simulation's global clock to this machine's monotonic time.
    pub(crate) fn local(&self, world: Nanos) -> Nanos {
        let (since, local) = self.since.get();
        let passed = i128::from(world.since(since));
        let drift = passed * i128::from(self.drift_ppm.get()) / MILLION;
        Nanos((i128::from(local.0) + passed + drift) as u64)
    }

    /// The earliest time on the simulation's global clock at which this machine's monotonic clock
    /// reaches `local`.
    pub(crate) fn world(&self, local: Nanos) -> Nanos {
        let (since, from) = self.since.get();
        let rate = MILLION + i128::from(self.drift_ppm.get());
        let passed = (i128::from(local.since(from)) * MILLION / rate) as u64;
        let mut world = Nanos(since.0.saturating_add(passed));
        while self.local(world) < local && world.0 < u64::MAX {
            world.0 += 1;
        }
        world
    }
}

/// The location of a simulated thread: its world, machine and ID.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) shared: Rc<Shared>,
    pub(crate) machine: MachineId,
    pub(crate) core: CoreId,
    pub(crate) clock: Rc<MachineClock>,
}
