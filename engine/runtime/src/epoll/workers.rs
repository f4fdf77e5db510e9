//! The worker threads that perform one event loop's file operations, for which epoll cannot wait.
//!
//! Operations are queued by device and by class, and each queue occupies a bounded number of
//! workers. A stalled disk therefore delays no other disk, and a burst of syncs delays no read or
//! write. Workers start on demand and end when they have been idle for a while.
#![allow(unsafe_code, clippy::disallowed_types)]

use crate::epoll::wake_event::WakeEvent;
use crate::file_call::FileCall;
use crate::thread;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

/// The maximum number of file operations that run at the same time for one device and one class
/// (reads, writes, or syncs and metadata changes).
const RUNNING_MAX: usize = 16;
const IDLE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Read,
    Write,
    SyncOrMetadata,
}

struct Queue {
    key: (u64, Class),
    /// The file operations that wait for a worker thread, each with the slot index that identifies
    /// it in the event loop.
    waiting: VecDeque<(u32, FileCall)>,
    running: usize,
}

#[derive(Default)]
struct State {
    queues: Vec<Queue>,
    /// The finished file operations that the event loop has not collected, each as its slot index
    /// and its result.
    finished: Vec<(u32, i32)>,
    threads: usize,
    /// Workers that wait and have not been signalled.
    idle: usize,
    /// The wake-ups that were sent to idle worker threads and that no worker has consumed yet.
    signals: usize,
    is_closed: bool,
}

struct Shared {
    state: Mutex<State>,
    work: Condvar,
    event: Arc<WakeEvent>,
}

/// The pool of worker threads that perform the file operations of one event loop.
pub(crate) struct Workers(Arc<Shared>);

impl Workers {
    /// Creates a pool without threads. Workers signal `event` when results are ready.
    pub(crate) fn new(event: Arc<WakeEvent>) -> Self {
        Self(Arc::new(Shared { state: Mutex::default(), work: Condvar::new(), event }))
    }

    /// Queues a blocking system call on a file of `device` for a worker thread. `index` identifies
    /// the slot that owns the operation's buffers.
    ///
    /// # Safety
    /// The slot and its descriptor stay valid until `collect` has returned the result.
    pub(crate) unsafe fn submit(&self, index: u32, device: u64, call: FileCall) {
        let mut state = self.0.lock();
        let queue = state.queue_for(device, &call);
        queue.waiting.push_back((index, call));
        if queue.running + queue.waiting.len() > RUNNING_MAX {
            // A worker of this queue takes the call when it has finished its own.
            return;
        }
        if state.idle > 0 {
            state.idle -= 1;
            state.signals += 1;
            drop(state);
            return self.0.work.notify_one();
        }
        state.threads += 1;
        drop(state);
        let shared = Arc::clone(&self.0);
        if thread::spawn("weir-file-io", None, move || shared.work()).is_err() {
            self.continue_without_thread();
        }
    }

    /// Handles the failure to start a worker thread. A limit on threads is no disk failure, so the
    /// other workers perform the queued file operations, or the calling thread does if there are
    /// none.
    fn continue_without_thread(&self) {
        thread::report_shortage();
        let mut state = self.0.lock();
        state.threads -= 1;
        if state.threads == 0 {
            drop(self.0.run_waiting(state));
        }
    }

    /// Moves the results that are ready into `results`.
    pub(crate) fn collect(&self, results: &mut Vec<(u32, i32)>) {
        results.append(&mut self.0.lock().finished);
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.queues.iter_mut().for_each(|queue| queue.waiting.clear());
        self.0.work.notify_all();
    }
}

impl State {
    fn queue_for(&mut self, device: u64, call: &FileCall) -> &mut Queue {
        let class = match call {
            FileCall::Read { .. } | FileCall::Splice { .. } => Class::Read,
            FileCall::Write { .. } => Class::Write,
            _ => Class::SyncOrMetadata,
        };
        let key = (device, class);
        let at = self.queues.iter().position(|queue| queue.key == key).unwrap_or_else(|| {
            self.queues.push(Queue { key, waiting: VecDeque::new(), running: 0 });
            self.queues.len() - 1
        });
        &mut self.queues[at]
    }

    /// Removes the next file operation from the queue with the fewest running operations. Returns
    /// the queue's position, the operation's slot index and its system call.
    fn take(&mut self) -> Option<(usize, u32, FileCall)> {
        let queues = self.queues.iter_mut().enumerate();
        let ready = queues.filter(|(_, q)| q.running < RUNNING_MAX && !q.waiting.is_empty());
        let (at, queue) = ready.min_by_key(|(_, queue)| queue.running)?;
        let (index, call) = queue.waiting.pop_front()?;
        queue.running += 1;
        Some((at, index, call))
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics while it holds the lock")
    }

    /// Performs queued file operations until none can start. The lock is released during each
    /// system call.
    fn run_waiting<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        while let Some((at, index, call)) = state.take() {
            drop(state);
            // SAFETY: the caller of `submit` keeps the slot valid until it has the result.
            let result = unsafe { call.run() };
            state = self.lock();
            state.queues[at].running -= 1;
            state.finished.push((index, result));
            // With earlier results in the list, the event loop has been signalled already.
            if state.finished.len() == 1 {
                drop(state);
                self.event.signal();
                state = self.lock();
            }
        }
        state
    }

    fn work(&self) {
        let mut state = self.lock();
        loop {
            state = self.run_waiting(state);
            state.idle += 1;
            let has_no_work = |state: &mut State| state.signals == 0 && !state.is_closed;
            let waited = self.work.wait_timeout_while(state, IDLE_MAX, has_no_work);
            state = waited.expect("no thread panics while it holds the lock").0;
            if state.signals == 0 {
                state.idle -= 1;
                state.threads -= 1;
                return;
            }
            state.signals -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::TemporaryDir;
    use std::ffi::CString;
    use std::os::unix::ffi::OsStrExt;

    fn wait_for(workers: &Workers, count: usize) -> Vec<(u32, i32)> {
        let mut results = Vec::new();
        for _ in 0..60_000 {
            workers.collect(&mut results);
            if results.len() >= count {
                break;
            }
            thread::pause(Duration::from_millis(1));
        }
        results
    }

    #[test]
    fn a_stalled_device_takes_a_bounded_number_of_workers_and_delays_no_other_device() {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-workers").unwrap();
        let fifo = CString::new(dir.path().join("fifo").as_os_str().as_bytes()).unwrap();
        // SAFETY: the path is terminated.
        assert_eq!(unsafe { libc::mkfifo(fifo.as_ptr(), 0o600) }, 0);
        let workers = Workers::new(WakeEvent::new().unwrap());
        // Opening a FIFO for reading blocks until a writer opens it.
        let open = |flags| FileCall::Open { path: fifo.as_ptr(), flags, mode: 0 };
        for index in 0..40 {
            // SAFETY: the path outlives all calls, whose results are awaited below.
            unsafe { workers.submit(index, 1, open(libc::O_RDONLY)) };
        }
        // SAFETY: the path is static.
        unsafe { workers.submit(99, 2, FileCall::Unlink { path: c"/nonexistent/file".as_ptr() }) };
        assert_eq!(wait_for(&workers, 1), [(99, -libc::ENOENT)]);
        assert_eq!(workers.0.lock().threads, RUNNING_MAX + 1);
        // SAFETY: the FIFO's path outlives the call, whose result is awaited below.
        unsafe { workers.submit(100, 2, open(libc::O_RDWR)) };
        let results = wait_for(&workers, 41);
        assert!(results.len() == 41 && results.iter().all(|(_, fd)| *fd >= 0), "{results:?}");
    }
}
