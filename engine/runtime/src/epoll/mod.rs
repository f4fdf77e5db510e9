//! The I/O back end for machines that deny io_uring: epoll for sockets, worker threads for files.

mod event_loop;
mod poller;
mod socket_call;
mod sockets;
mod wake_event;
mod workers;

pub(crate) use event_loop::Epoll;
pub(crate) use wake_event::WakeEvent;
