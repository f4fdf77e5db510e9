//! An in-memory S3 server with faults, for tests and the simulator.
//!
//! It speaks HTTP/1.1 over `runtime` sockets, has the one bucket [`BUCKET`], and verifies
//! signatures and checksums. Its keys are whole: they include the prefix of the client's URL.
//!
//! - In a runtime or a simulated machine, create a [`FakeStore`] and call [`FakeStore::start`] or
//!   [`FakeStore::serve`]. Its clones share the objects, which outlive a simulated machine.
//! - In a process test, start a [`FakeThread`] and reach its store with [`FakeThread::with`].
//! - Configure the client with [`settings`] or [`config`].
#![forbid(unsafe_code)]

mod fault;
mod operations;
mod server;
mod state;
mod thread;

pub use fault::{Fault, Operation, Request};
pub use state::{ACCESS_KEY_ID, BUCKET, FakeStore, REGION, SECRET_ACCESS_KEY, config, settings};
pub use thread::FakeThread;
