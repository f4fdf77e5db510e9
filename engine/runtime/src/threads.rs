//! Starts threads that each have a runtime. In a simulated world, they are threads of the same
//! machine.

use crate::io_backend::{self, IoBackend, RuntimeError};
use crate::reactor::{Io, Runtime};
use crate::simulated::{Body, CoreId, Shared, ThreadSpawn};
use crate::thread_core::with_simulation;
use crate::{thread, timer};
use std::future::Future;
use std::rc::Rc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// A handle to a thread that runs one main future.
pub struct RunningThread(Kind);

enum Kind {
    Real(JoinHandle<()>),
    Simulated(Rc<Shared>, CoreId),
}

/// The work that is sent to a thread that was started in advance: a function that creates the
/// thread's main future.
type Work = Box<dyn FnOnce() -> Body + Send>;

/// A thread that has its runtime and waits for its work.
struct Reserved {
    name: String,
    work: Sender<Work>,
    thread: JoinHandle<()>,
}

impl Reserved {
    fn start(name: &str, cpu: Option<usize>, backend: IoBackend) -> Result<Self, RuntimeError> {
        let ((work, given), (report, reported)) = (channel::<Work>(), channel());
        let run = move || match Runtime::new(backend.into()) {
            Ok(runtime) => {
                let _ = report.send(Ok(()));
                let Ok(make) = given.recv() else { return };
                runtime.block_on(make()).expect("only a simulated runtime stops");
            }
            Err(error) => drop(report.send(Err(error))),
        };
        let thread = thread::spawn(name, cpu, run);
        let thread = thread.map_err(|error| RuntimeError::Thread(name.to_owned(), error))?;
        reported.recv().expect("the thread reports before it ends")?;
        Ok(Self { name: name.to_owned(), work, thread })
    }
}

/// The threads that a program will need, started in advance with their runtimes.
///
/// A program that reserves its threads first learns of a limit on threads, open files or locked
/// memory before it has changed anything, and all of its threads get the same back end.
#[derive(Default)]
pub struct Threads(Vec<Reserved>);

impl Threads {
    /// Creates the calling thread's runtime and one thread for each name. If one of them gets no
    /// ring and the process's choice is `Auto`, all of them use epoll.
    ///
    /// A thread with a CPU is pinned before it allocates anything, so that the kernel places its
    /// ring and its memory on the NUMA node of that CPU.
    ///
    /// # Errors
    /// A thread or a runtime could not be created.
    pub fn reserve(names: &[(String, Option<usize>)]) -> Result<(Runtime, Self), RuntimeError> {
        let runtime = Runtime::new(Io::Host)?;
        let mut threads = Self::default();
        for (name, cpu) in names {
            match Reserved::start(name, *cpu, io_backend::selected()) {
                Ok(reserved) => threads.0.push(reserved),
                Err(error) if io_backend::fall_back(&error) => {
                    drop((runtime, threads));
                    return Self::reserve(names);
                }
                Err(error) => return Err(error),
            }
        }
        Ok((runtime, threads))
    }

    /// Runs the future that `make` returns on the thread reserved as `name`, or else on a new one.
    ///
    /// # Errors
    /// The thread was not reserved and could not be created.
    pub fn start<F: Future<Output = ()> + 'static>(
        &mut self,
        name: &str,
        make: impl FnOnce() -> F + Send + 'static,
    ) -> Result<RunningThread, RuntimeError> {
        let make = Box::new(move || -> Body { Box::pin(make()) });
        let place = with_simulation(|simulation| simulation.place().cloned()).flatten();
        let Some(place) = place else {
            let reserved = match self.0.iter().position(|reserved| reserved.name == name) {
                Some(at) => self.0.swap_remove(at),
                None => Reserved::start(name, None, io_backend::selected())?,
            };
            assert!(reserved.work.send(make).is_ok(), "a reserved thread waits for work");
            return Ok(RunningThread(Kind::Real(reserved.thread)));
        };
        let core = place.shared.next_core();
        place.shared.pending_spawns.borrow_mut().push(ThreadSpawn {
            machine: place.machine,
            core,
            make,
        });
        Ok(RunningThread(Kind::Simulated(place.shared, core)))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for Reserved { work, thread, .. } in self.0.drain(..) {
            drop(work);
            let _ = thread.join();
        }
    }
}

impl RunningThread {
    /// Waits for the thread to exit. This blocks the calling thread, so it is meant for program
    /// exit.
    pub async fn join(self) {
        match self.0 {
            // If the thread panicked, the panic has already printed its message.
            Kind::Real(thread) => drop(thread.join()),
            Kind::Simulated(shared, core) => {
                while shared.alive.borrow().contains(&core) {
                    timer::sleep(Duration::from_micros(100)).await;
                }
            }
        }
    }
}
