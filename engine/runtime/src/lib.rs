//! One event loop per thread, on io_uring, epoll or a simulated back end: tasks, timers, buffers,
//! files, sockets, name resolution and mailboxes.
//!
//! In: submissions. Out: completions, wake-ups, time, random numbers. Never: Kafka concepts.
//!
//! A future, file or socket never leaves its thread. Only the immutable `buffer::SharedBytes` and
//! `page_cache::FileRange`, and `mailbox` messages, cross threads.

pub mod allocations;
pub mod answers;
pub mod arguments;
mod atomics;
pub mod blocking;
pub mod budget;
pub mod buffer;
pub mod busy_time;
pub mod child;
pub mod clock;
pub mod confinement;
mod copy_count;
mod counters;
mod descriptor;
pub mod disk_probe;
mod doorbell;
mod epoll;
pub mod file;
mod file_call;
pub mod fs;
mod generator;
pub mod io_backend;
pub mod lasting;
pub mod left_memory;
pub mod mailbox;
pub mod names;
mod nanos;
pub mod notify;
mod op;
mod open_options;
pub mod pacer;
pub mod page_cache;
mod pages;
mod pipe;
pub mod process;
pub mod random;
mod reactor;
pub mod receive_buffer;
pub mod reserve_file;
mod ring;
mod send_file;
pub mod simulated;
mod slice;
mod sockaddr;
pub mod socket;
pub mod spare_chunks;
mod submit;
pub mod thread;
mod thread_core;
pub mod threads;
pub mod timer;
mod timers;
pub mod topology;
pub mod turns;
mod uring_denial;
pub mod volume;
pub mod watch;
pub mod world;

pub use pages::prefer_huge_pages;
pub use simulated::Stopped;
pub use slice::Slice;

pub use copy_count::copied_bytes;
pub use counters::{Counters, process_io_counters};

pub use io_backend::RuntimeError;
pub use reactor::{Io, Runtime, all, both, check_uring, io_counters, race, spawn, yield_now};
