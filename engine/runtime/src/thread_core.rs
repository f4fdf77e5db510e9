//! The per-thread state of the runtime: tasks, operations in flight, timers and the I/O back end.

use crate::counters::IoCounters;
use crate::descriptor::Descriptor;
use crate::epoll::Epoll;
use crate::op::{Op, Slots};
use crate::pipe::Pipes;
use crate::ring::Ring;
use crate::simulated::SimulatedBackend;
use crate::thread;
use crate::timers::Timers;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// The hooks through which the event loop drives a thread's mailbox in each turn.
pub(crate) trait MeshEnd {
    /// Sends the messages that overflowed a queue, and wakes the receiving task if a message has
    /// arrived.
    fn deliver(&self);
    /// Announces that the thread is about to sleep. Returns false if it has messages to receive or
    /// can send again.
    fn park(&self) -> bool;
    /// Announces that the thread is running again.
    fn unpark(&self);
}

pub(crate) enum Backend {
    Ring(Ring),
    Epoll(Epoll),
    Simulated(SimulatedBackend),
}

impl Backend {
    /// The counters of a real back end.
    pub(crate) fn counters(&self) -> Option<&IoCounters> {
        match self {
            Self::Ring(ring) => Some(&ring.counters),
            Self::Epoll(epoll) => Some(&epoll.counters),
            Self::Simulated(_) => None,
        }
    }
}

pub(crate) struct Core {
    pub(crate) id: u64,
    pub(crate) tasks: RefCell<Vec<Option<Task>>>,
    pub(crate) free_tasks: RefCell<Vec<usize>>,
    pub(crate) ready: RefCell<VecDeque<usize>>,
    pub(crate) main_ready: Cell<bool>,
    pub(crate) slots: RefCell<Slots>,
    pub(crate) timers: RefCell<Timers>,
    pub(crate) backend: RefCell<Backend>,
    pub(crate) mesh: RefCell<Option<Rc<dyn MeshEnd>>>,
    /// The last successful result of `names::resolve` for each `HOST:PORT`.
    pub(crate) resolved_names: RefCell<BTreeMap<String, Vec<SocketAddr>>>,
    pub(crate) pipes: Pipes,
}

pub(crate) struct Task {
    /// The future and its waker. They are taken out while the task runs, because a spawn may
    /// reallocate the task list.
    idle: Option<(Pin<Box<dyn Future<Output = ()>>>, Waker)>,
    state: Arc<TaskWaker>,
}

/// The task index of the thread's main future.
pub(crate) const MAIN: usize = usize::MAX;

/// Wakes a task of one thread. Sending it to another thread is sound, but waking from there is a
/// bug and panics, because threads communicate through mailboxes.
pub(crate) struct TaskWaker {
    pub(crate) core: u64,
    pub(crate) index: usize,
    pub(crate) queued: AtomicBool,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        try_with_core(|core| {
            assert_eq!(core.id, self.core, "a task is woken from its own thread");
            if self.index == MAIN {
                core.main_ready.set(true);
            } else if !self.queued.load(Ordering::Relaxed) {
                // A plain store avoids a locked swap. Only this thread writes the flag, as asserted
                // above.
                self.queued.store(true, Ordering::Relaxed);
                core.ready.borrow_mut().push_back(self.index);
            }
        });
    }
}

thread_local! {
    static CORE: RefCell<Option<Rc<Core>>> = const { RefCell::new(None) };
}

pub(crate) fn with_core<T>(f: impl FnOnce(&Core) -> T) -> T {
    try_with_core(f).expect("called outside of Runtime::block_on")
}

pub(crate) fn try_with_core<T>(f: impl FnOnce(&Core) -> T) -> Option<T> {
    CORE.try_with(|core| core.try_borrow().ok()?.as_deref().map(f)).ok().flatten()
}

impl Core {
    pub(crate) fn submit(&self, descriptor: Option<&Arc<Descriptor>>, op: Op) -> u32 {
        let mut slots = self.slots.borrow_mut();
        let index = slots.insert(op);
        match &mut *self.backend.borrow_mut() {
            Backend::Ring(ring) => ring.push(index, slots.get(index), descriptor),
            Backend::Epoll(epoll) => epoll.push(index, slots.get(index), descriptor),
            Backend::Simulated(simulation) => {
                assert!(descriptor.is_none(), "a simulation used a real socket or file");
                simulation.push(index, slots.get(index));
            }
        }
        index
    }

    pub(crate) fn spawn(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        let mut tasks = self.tasks.borrow_mut();
        let index = self.free_tasks.borrow_mut().pop().unwrap_or_else(|| {
            tasks.push(None);
            tasks.len() - 1
        });
        let state = Arc::new(TaskWaker { core: self.id, index, queued: AtomicBool::new(true) });
        let waker = Waker::from(Arc::clone(&state));
        tasks[index] = Some(Task { idle: Some((future, waker)), state });
        self.ready.borrow_mut().push_back(index);
    }

    pub(crate) fn run_task(&self, index: usize) {
        let (mut future, waker) = {
            let mut tasks = self.tasks.borrow_mut();
            let Some(task) = tasks[index].as_mut() else { return };
            task.state.queued.store(false, Ordering::Relaxed);
            let Some(idle) = task.idle.take() else { return };
            idle
        };
        let finished = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        if finished {
            // The future is dropped with no borrow held, because its destructor may spawn or wake
            // tasks.
            drop(future);
            self.tasks.borrow_mut()[index] = None;
            self.free_tasks.borrow_mut().push(index);
        } else if let Some(task) = self.tasks.borrow_mut()[index].as_mut() {
            task.idle = Some((future, waker));
        }
    }
}

/// Replaces the calling thread's current `Core`, and returns the previous one.
pub(crate) fn replace_core(core: Option<Rc<Core>>) -> Option<Rc<Core>> {
    let is_simulated = |core: &Rc<Core>| matches!(*core.backend.borrow(), Backend::Simulated(_));
    thread::IS_SIMULATED.set(core.as_ref().is_some_and(is_simulated));
    CORE.with(|current| current.replace(core))
}

/// Calls `f` with the simulated back end. Returns `None` on a real back end and outside any
/// runtime.
pub(crate) fn with_simulation<T>(f: impl FnOnce(&mut SimulatedBackend) -> T) -> Option<T> {
    try_with_core(|core| match &mut *core.backend.borrow_mut() {
        Backend::Ring(_) | Backend::Epoll(_) => None,
        Backend::Simulated(simulation) => Some(f(simulation)),
    })
    .flatten()
}
