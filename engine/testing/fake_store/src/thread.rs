//! A fake store on its own thread with real loopback sockets, for process tests.

use crate::state::{FakeStore, settings};
use runtime::{Io, Runtime, thread, timer};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

type Command = Box<dyn FnOnce(&FakeStore) + Send>;

/// A running fake store. Dropping it closes its port and ends its thread.
pub struct FakeThread {
    address: SocketAddr,
    running: Option<(Sender<Command>, JoinHandle<()>)>,
}

impl FakeThread {
    /// Starts an empty store on a free port of 127.0.0.1.
    ///
    /// # Panics
    /// The thread, its runtime or its socket cannot be created.
    #[must_use]
    pub fn start() -> Self {
        let ((commands, received), (report, reported)) = (channel(), channel());
        let run = move || {
            let runtime = Runtime::new(Io::Host).expect("the fake store gets a runtime");
            let served = runtime.block_on(async {
                let store = FakeStore::new();
                let address = store.start((Ipv4Addr::LOCALHOST, 0).into());
                let _ = report.send(address.expect("the fake store gets a port"));
                run_commands(&store, received).await;
            });
            served.expect("only a simulation stops");
        };
        let thread = thread::spawn("fake-store", None, run).expect("the fake store gets a thread");
        let address = reported.recv().expect("the fake store starts");
        Self { address, running: Some((commands, thread)) }
    }

    /// The address on which the store listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The broker settings for this store. The prefix may be empty.
    #[must_use]
    pub fn settings(&self, prefix: &str) -> Vec<(String, String)> {
        settings(self.address, prefix)
    }

    /// Runs `command` on the store's thread and waits for its result, as in
    /// `fake.with(|store| store.set_faults(|_| Some(Fault::Unavailable)))`.
    ///
    /// # Panics
    /// The store's thread has panicked.
    pub fn with<T: Send + 'static>(
        &self,
        command: impl FnOnce(&FakeStore) -> T + Send + 'static,
    ) -> T {
        let (reply, replied) = channel();
        let (commands, _) = self.running.as_ref().expect("the store runs until it is dropped");
        let _ = commands.send(Box::new(move |store| drop(reply.send(command(store)))));
        replied.recv().expect("the fake store is running")
    }
}

impl Drop for FakeThread {
    fn drop(&mut self) {
        if let Some((commands, thread)) = self.running.take() {
            drop(commands);
            let _ = thread.join();
        }
    }
}

async fn run_commands(store: &FakeStore, commands: Receiver<Command>) {
    loop {
        match commands.try_recv() {
            Ok(command) => command(store),
            Err(TryRecvError::Empty) => timer::sleep(POLL_INTERVAL).await,
            Err(TryRecvError::Disconnected) => return,
        }
    }
}
