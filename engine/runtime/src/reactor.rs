//! The loop of a thread: run ready tasks, fire timers, submit once, wait, reap.
//!
//! One turn runs everything that is ready before it enters the kernel once, so work that arrives
//! together is answered together. Completions are only recorded while reaping; the code that
//! waits for them runs afterwards, from the task queue, never inside the reap.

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

/// What carries out the operations of a thread.
pub enum Io {
    /// The back end that this process has chosen; see `io_backend::choose`.
    Host,
    /// The kernel's io_uring.
    Uring,
    /// epoll, with worker threads for files.
    Epoll,
    /// The simulated twin: virtual time, a disk in memory, seeded faults.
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

/// Checks that this process can set up a ring.
///
/// # Errors
/// The cause and the remedy.
pub fn check_uring() -> Result<(), RuntimeError> {
    Ring::new().map(drop)
}

/// Tasks of a turn at most, and between two looks at the clock.
const TASKS_A_TURN: usize = 4096;
const TASKS_A_LOOK: usize = 16;
/// After so long the kernel is asked what else has come, also while tasks are ready.
const TURN: Duration = Duration::from_millis(1);

/// What a thread in a world was given to run.
pub(crate) enum Main {
    /// To be made within it.
    Made(Option<Box<dyn FnOnce() -> Body>>),
    Begun(Body),
}

/// How a turn of a thread in a world ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// There is more to do at once.
    Ready,
    /// It waits for an operation, a timer or another thread.
    Waits,
    /// What it was given is done.
    Over,
}

/// One thread's executor, reactor and clock.
pub struct Runtime {
    core: Rc<Core>,
}

impl Runtime {
    /// Makes the runtime of the calling thread.
    ///
    /// # Errors
    /// When the back end cannot be set up; the error's text names the remedy.
    pub fn new(io: Io) -> Result<Self, RuntimeError> {
        if !matches!(io, Io::Simulated(_)) {
            // The probe forks, which is cheap only before the process has filled its caches.
            crate::uring_denial::filter_kills_mincore();
        }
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

    /// Runs `future` and whatever it spawns until `future` is done.
    ///
    /// # Errors
    /// `Stopped` when a simulated power cut came first; never on a real machine.
    ///
    /// # Panics
    /// When called inside another runtime, or when the ring breaks (a bug or a dead kernel).
    pub fn block_on<F: Future>(&self, future: F) -> Result<F::Output, Stopped> {
        let before = replace_core(Some(Rc::clone(&self.core)));
        assert!(before.is_none(), "runtimes do not nest");
        let output = self.run(future);
        replace_core(None);
        output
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
            let parked = self.lie_down(mesh.as_deref());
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

    /// Runs what is ready, and what becomes ready meanwhile, up to a bound that keeps I/O going. The output of `main` if
    /// it is done.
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
        for number in 1..=TASKS_A_TURN {
            let Some(index) = core.ready.borrow_mut().pop_front() else { break };
            core.run_task(index);
            if number % TASKS_A_LOOK == 0 && crate::clock::now() >= began + TURN {
                break;
            }
        }
        None
    }

    /// Sends what is to be sent to other threads; whether this one has nothing to do and may wait.
    fn lie_down(&self, mesh: Option<&dyn MeshEnd>) -> bool {
        let core = &*self.core;
        if let Some(mesh) = mesh {
            mesh.deliver();
        }
        let idle = core.ready.borrow().is_empty() && !core.main_ready.get();
        idle && mesh.is_none_or(MeshEnd::park)
    }

    /// One turn of a thread in a world: what is due is done, then what is ready runs.
    pub(crate) fn turn(&self, main: &mut Main) -> Turn {
        let before = replace_core(Some(Rc::clone(&self.core)));
        assert!(before.is_none(), "runtimes do not nest");
        let core = &*self.core;
        let mesh = core.mesh.borrow().clone();
        if let Some(mesh) = &mesh {
            mesh.unpark();
        }
        let mut wake = Vec::new();
        if let Backend::Simulated(twin) = &mut *core.backend.borrow_mut() {
            twin.complete_due(&mut core.slots.borrow_mut(), &mut wake);
        }
        wake.drain(..).for_each(Waker::wake);
        let began = crate::clock::now();
        core.timers.borrow_mut().fire(began);
        let body = match main {
            Main::Begun(body) => body,
            Main::Made(make) => {
                let make = make.take().expect("made once");
                *main = Main::Begun(make());
                let Main::Begun(body) = main else { unreachable!("set just now") };
                body
            }
        };
        let is_over = self.run_ready(body.as_mut(), &self.main_waker(), began).is_some();
        let mesh = core.mesh.borrow().clone();
        let waits = self.lie_down(mesh.as_deref());
        let turn = match (is_over, waits) {
            (true, _) => Turn::Over,
            (false, false) => Turn::Ready,
            (false, true) => Turn::Waits,
        };
        replace_core(None);
        turn
    }

    /// When a thread that waits has something to do, by the world's clock.
    pub(crate) fn next_at(&self) -> Option<Nanos> {
        let timer = self.core.timers.borrow_mut().next_at();
        match &*self.core.backend.borrow() {
            Backend::Ring(_) | Backend::Epoll(_) => None,
            Backend::Simulated(twin) => {
                let timer = timer.map(|at| twin.world_time(at));
                [timer, twin.next_event()].into_iter().flatten().min()
            }
        }
    }

    /// The twin's end of a thread in a world.
    pub(crate) fn with_own_twin<T>(&self, f: impl FnOnce(&mut SimulatedBackend) -> T) -> T {
        match &mut *self.core.backend.borrow_mut() {
            Backend::Ring(_) | Backend::Epoll(_) => unreachable!("worlds are simulated"),
            Backend::Simulated(twin) => f(twin),
        }
    }

    /// Drops what a thread in a world runs, as its own.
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
        // In the twin the clock is inside the backend, so it is read before the backend is borrowed.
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
            Backend::Simulated(twin) => {
                twin.step(wait, next_timer, &mut core.slots.borrow_mut(), wake)
            }
        }
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        // Futures first (they orphan their slots), then the ring, then the slots.
        replace_core(Some(Rc::clone(&self.core)));
        let tasks = std::mem::take(&mut *self.core.tasks.borrow_mut());
        drop(tasks);
        replace_core(None);
        *self.core.mesh.borrow_mut() = None;
        match &mut *self.core.backend.borrow_mut() {
            Backend::Ring(ring) => ring.drain(&mut self.core.slots.borrow_mut()),
            Backend::Epoll(epoll) => epoll.drain(&mut self.core.slots.borrow_mut()),
            Backend::Simulated(_) => {}
        }
    }
}

/// Runs `future` on this thread, beside everything else.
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

/// Runs two futures side by side to their ends.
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

/// Runs two futures side by side until one is done; the other is dropped.
pub async fn race<T>(a: impl Future<Output = T>, b: impl Future<Output = T>) -> T {
    let (mut a, mut b) = (pin!(a), pin!(b));
    std::future::poll_fn(|cx| match a.as_mut().poll(cx) {
        Poll::Pending => b.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Runs futures side by side to their ends. Each wake polls all that are left: for a few dozen.
pub async fn all<F: Future<Output = ()>>(futures: Vec<F>) {
    let mut left: Vec<_> = futures.into_iter().map(Box::pin).collect();
    std::future::poll_fn(|cx| {
        left.retain_mut(|future| future.as_mut().poll(cx).is_pending());
        if left.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// What this thread's back end did so far; zeroes in the twin.
#[must_use]
pub fn io_counters() -> Counters {
    with_core(|core| core.backend.borrow().counters().map(IoCounters::read).unwrap_or_default())
}
