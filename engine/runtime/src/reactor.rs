//! The event loop of a thread. Each turn runs the ready tasks, submits I/O once, waits, reaps
//! completions and fires timers.
//!
//! A turn runs the ready tasks before it enters the kernel, so requests that arrive together are
//! processed as a batch. Reaping only records completions. The tasks that wait for them run
//! afterwards from the task queue, never during the reap.

use crate::counters::{Counters, IoCounters};
use crate::epoll::Epoll;
use crate::io_backend::{self, IoBackend, RuntimeError};
use crate::nanos::{Deadline, Nanos};
use crate::pipe::Pipes;
use crate::ring::Ring;
use crate::simulated::{Body, SimulatedBackend, Stopped};
use crate::thread_core::{Backend, Core, MAIN, MeshEnd, TaskWaker, replace_core, with_core};
use crate::watch;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The I/O back end of a thread.
pub enum Io {
    /// The back end that this process has chosen; see `io_backend::choose`.
    Host,
    /// The kernel's io_uring.
    Uring,
    /// epoll, with worker threads for files.
    Epoll,
    /// The simulation, with virtual time, an in-memory disk and seeded faults.
    Simulated(crate::simulated::Simulation),
}

impl From<IoBackend> for Io {
    fn from(backend: IoBackend) -> Self {
        match backend {
            IoBackend::Uring => Self::Uring,
            IoBackend::Epoll => Self::Epoll,
        }
    }
}

/// Checks that this process can set up an io_uring instance.
///
/// # Errors
/// The error names the cause and the remedy.
pub fn check_uring() -> Result<(), RuntimeError> {
    Ring::new().map(drop)
}

/// The maximum number of tasks that run in one iteration of the event loop.
const TASKS_PER_TURN_MAX: usize = 4096;
const CLOCK_CHECK_TASKS: usize = 16;
/// After this time the loop polls for I/O, even if tasks are still ready.
const TURN_MAX: Duration = Duration::from_millis(1);

/// The main future of a thread in a simulated `World`.
pub(crate) enum Main {
    /// The thread has not run yet. The variant holds the function that creates its main future,
    /// which is called in the simulated thread's first event loop iteration.
    NotStarted(Option<Box<dyn FnOnce() -> Body>>),
    Started(Body),
}

/// The outcome of one event loop iteration of a thread in a simulated `World`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The thread has more work to do immediately.
    Ready,
    /// The thread waits for an operation, a timer or another thread.
    Waiting,
    /// The thread's main future has completed.
    Finished,
}

/// One thread's executor, reactor and clock.
pub struct Runtime {
    core: Rc<Core>,
}

impl Runtime {
    /// Creates the runtime for the calling thread.
    ///
    /// # Errors
    /// The back end cannot be set up. The error message includes the remedy.
    pub fn new(io: Io) -> Result<Self, RuntimeError> {
        let backend = match io {
            Io::Host => {
                return match Self::new(io_backend::selected().into()) {
                    Err(error) if io_backend::fall_back(&error) => Self::new(Io::Epoll),
                    created => created,
                };
            }
            Io::Uring => Backend::Ring(Ring::new()?),
            Io::Epoll => {
                let epoll = Epoll::new();
                Backend::Epoll(epoll.map_err(|error| RuntimeError::Setup(IoBackend::Epoll, error))?)
            }
            Io::Simulated(simulation) => Backend::Simulated(simulation.into_backend()),
        };
        Ok(Self::with_backend(backend))
    }

    pub(crate) fn with_backend(backend: Backend) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let core = Core {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            tasks: RefCell::default(),
            free_tasks: RefCell::default(),
            ready: RefCell::default(),
            main_ready: Cell::new(true),
            slots: RefCell::default(),
            timers: RefCell::default(),
            backend: RefCell::new(backend),
            mesh: RefCell::new(None),
            resolved_names: RefCell::default(),
            pipes: Pipes::default(),
        };
        Self { core: Rc::new(core) }
    }

    /// Runs `future` and the tasks that it spawns until `future` completes.
    ///
    /// # Errors
    /// `Stopped` if a simulated power cut comes first. A real back end never returns an error.
    ///
    /// # Panics
    /// If called inside another runtime, or if the back end fails (a bug or a kernel failure).
    pub fn block_on<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        let before = replace_core(Some(Rc::clone(&self.core)));
        assert!(before.is_none(), "runtimes do not nest");
        let output = self.run(future);
        replace_core(None);
        self.send_wake_ups();
        output
    }

    /// Wakes the threads to which the last turn sent messages. A turn only queues its wake-ups, and
    /// no other sender repeats them, because the receivers no longer appear to be asleep.
    fn send_wake_ups(&self) {
        match &mut *self.core.backend.borrow_mut() {
            Backend::Ring(ring) => ring.submit_all(),
            Backend::Epoll(epoll) => epoll.send_wake_ups(),
            Backend::Simulated(_) => {}
        }
    }

    fn run<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        let core = &*self.core;
        let mut future = pin!(future);
        let waker = self.main_waker();
        let mut wake = Vec::with_capacity(64);
        core.main_ready.set(true);
        let (mut began, mut watched) = (crate::clock::now(), watch::clock());
        loop {
            if let Some(output) = self.run_ready(future.as_mut(), &waker, began) {
                return Ok(output);
            }
            let mesh = core.mesh.borrow().clone();
            let parked = self.try_park(mesh.as_deref());
            let next_timer = core.timers.borrow_mut().next_at();
            watch::on_turn(watched, watch::clock());
            self.enter(parked, next_timer, &mut wake)?;
            crate::thread::deliver_shortage();
            if parked && let Some(mesh) = &mesh {
                mesh.unpark();
            }
            for waker in wake.drain(..) {
                waker.wake();
            }
            began = crate::clock::now();
            watched = if cfg!(debug_assertions) { watch::clock() } else { began };
            core.timers.borrow_mut().fire(began);
        }
    }

    fn main_waker(&self) -> Waker {
        let queued = AtomicBool::new(false);
        Waker::from(Arc::new(TaskWaker { core: self.core.id, index: MAIN, queued }))
    }

    /// Runs the ready tasks, including those that become ready meanwhile, up to a limit that
    /// prevents I/O from starving. Returns the output of `main` if it has completed.
    fn run_ready<F: Future + ?Sized>(
        &self,
        main: Pin<&mut F>,
        waker: &Waker,
        began: Nanos,
    ) -> Option<F::Output> {
        let core = &*self.core;
        if core.main_ready.replace(false)
            && let Poll::Ready(output) = main.poll(&mut Context::from_waker(waker))
        {
            return Some(output);
        }
        for number in 1..=TASKS_PER_TURN_MAX {
            let Some(index) = core.ready.borrow_mut().pop_front() else { break };
            core.run_task(index);
            if number % CLOCK_CHECK_TASKS == 0 && crate::clock::now() >= began + TURN_MAX {
                break;
            }
        }
        None
    }

    /// Flushes messages to other threads. Returns whether this thread is idle and may sleep.
    fn try_park(&self, mesh: Option<&dyn MeshEnd>) -> bool {
        let core = &*self.core;
        if let Some(mesh) = mesh {
            mesh.deliver();
        }
        let idle = core.ready.borrow().is_empty() && !core.main_ready.get();
        idle && mesh.is_none_or(MeshEnd::park)
    }

    /// Runs one turn of a thread in a simulated `World`: completes the operations and timers that
    /// are due, then runs the ready tasks.
    pub(crate) fn turn(&self, main: &mut Main) -> Turn {
        let before = replace_core(Some(Rc::clone(&self.core)));
        assert!(before.is_none(), "runtimes do not nest");
        let core = &*self.core;
        let mesh = core.mesh.borrow().clone();
        if let Some(mesh) = &mesh {
            mesh.unpark();
        }
        let mut wake = Vec::new();
        if let Backend::Simulated(simulation) = &mut *core.backend.borrow_mut() {
            simulation.complete_due(&mut core.slots.borrow_mut(), &mut wake);
        }
        wake.drain(..).for_each(Waker::wake);
        let began = crate::clock::now();
        core.timers.borrow_mut().fire(began);
        let body = match main {
            Main::Started(body) => body,
            Main::NotStarted(make) => {
                let make = make.take().expect("the main future is created once");
                *main = Main::Started(make());
                let Main::Started(body) = main else {
                    unreachable!("the main future was just started")
                };
                body
            }
        };
        let is_over = self.run_ready(body.as_mut(), &self.main_waker(), began).is_some();
        let mesh = core.mesh.borrow().clone();
        let waits = self.try_park(mesh.as_deref());
        let turn = match (is_over, waits) {
            (true, _) => Turn::Finished,
            (false, false) => Turn::Ready,
            (false, true) => Turn::Waiting,
        };
        replace_core(None);
        turn
    }

    /// The time of the simulated thread's next I/O completion or timer, on the global clock of the
    /// simulated `World`.
    pub(crate) fn next_at(&self) -> Option<Nanos> {
        let timer = self.core.timers.borrow_mut().next_at();
        match &*self.core.backend.borrow() {
            Backend::Ring(_) | Backend::Epoll(_) => None,
            Backend::Simulated(simulation) => {
                let timer = timer.map(|at| simulation.world_time(at));
                [timer, simulation.next_event()].into_iter().flatten().min()
            }
        }
    }

    /// Calls `f` with the simulated back end of this runtime.
    pub(crate) fn with_simulated_backend<T>(
        &self,
        f: impl FnOnce(&mut SimulatedBackend) -> T,
    ) -> T {
        match &mut *self.core.backend.borrow_mut() {
            Backend::Ring(_) | Backend::Epoll(_) => unreachable!("worlds are simulated"),
            Backend::Simulated(simulation) => f(simulation),
        }
    }

    /// Drops the main future of a simulated thread while that thread's runtime is current.
    pub(crate) fn end(self, main: Main) {
        replace_core(Some(Rc::clone(&self.core)));
        drop(main);
        replace_core(None);
    }

    fn enter(
        &self,
        wait: bool,
        next_timer: Option<Nanos>,
        wake: &mut Vec<Waker>,
    ) -> Result<(), Stopped> {
        let core = &*self.core;
        // Under simulation the clock is part of the back end, so it is read before the back end is
        // borrowed.
        let until = next_timer.map(|at| Deadline { at, left_ns: at.since(crate::clock::now()) });
        match &mut *core.backend.borrow_mut() {
            Backend::Ring(ring) => {
                ring.enter(wait, until).expect("io_uring_enter works once the ring is set up");
                ring.reap(&mut core.slots.borrow_mut(), wake);
                Ok(())
            }
            Backend::Epoll(epoll) => {
                let turned = epoll.turn(wait, until, &mut core.slots.borrow_mut(), wake);
                turned.expect("epoll_wait works once the instance is set up");
                Ok(())
            }
            Backend::Simulated(simulation) => {
                simulation.step(wait, next_timer, &mut core.slots.borrow_mut(), wake)
            }
        }
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        // Drop the futures first, which abandons their I/O operations. Then wait until the back end
        // has finished those operations, and only then free their buffers.
        replace_core(Some(Rc::clone(&self.core)));
        let tasks = std::mem::take(&mut *self.core.tasks.borrow_mut());
        drop(tasks);
        replace_core(None);
        *self.core.mesh.borrow_mut() = None;
        self.send_wake_ups();
        match &mut *self.core.backend.borrow_mut() {
            Backend::Ring(ring) => ring.drain(&mut self.core.slots.borrow_mut()),
            Backend::Epoll(epoll) => epoll.drain(&mut self.core.slots.borrow_mut()),
            Backend::Simulated(_) => {}
        }
    }
}

/// Runs `future` as a new task on this thread.
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    with_core(|core| core.spawn(Box::pin(future)));
}

/// Lets every other ready task of this thread run first.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs two futures concurrently until both complete.
pub async fn both<A: Future, B: Future>(a: A, b: B) -> (A::Output, B::Output) {
    let (mut a, mut b) = (pin!(a), pin!(b));
    let (mut a_output, mut b_output) = (None, None);
    std::future::poll_fn(|cx| {
        if a_output.is_none()
            && let Poll::Ready(output) = a.as_mut().poll(cx)
        {
            a_output = Some(output);
        }
        if b_output.is_none()
            && let Poll::Ready(output) = b.as_mut().poll(cx)
        {
            b_output = Some(output);
        }
        if a_output.is_some() && b_output.is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    (a_output.expect("ready"), b_output.expect("ready"))
}

/// Runs two futures concurrently until one completes, and drops the other.
pub async fn race<T>(a: impl Future<Output = T>, b: impl Future<Output = T>) -> T {
    let (mut a, mut b) = (pin!(a), pin!(b));
    std::future::poll_fn(|cx| match a.as_mut().poll(cx) {
        Poll::Pending => b.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Runs futures concurrently until all complete. Each wake-up polls every unfinished future, so
/// this suits a few dozen at most.
pub async fn all<F: Future<Output = ()>>(futures: Vec<F>) {
    let mut left: Vec<_> = futures.into_iter().map(Box::pin).collect();
    std::future::poll_fn(|cx| {
        left.retain_mut(|future| future.as_mut().poll(cx).is_pending());
        if left.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// The counters of this thread's back end, or zeroes under simulation.
#[must_use]
pub fn io_counters() -> Counters {
    with_core(|core| core.backend.borrow().counters().map(IoCounters::read).unwrap_or_default())
}
