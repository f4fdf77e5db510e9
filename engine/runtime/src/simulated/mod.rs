//! The simulated runtime: the same operations on an in-memory disk, with virtual time and seeded
//! faults.
//!
//! A `Simulation` is one thread of one machine, and its socket calls return ENOSYS. A `World` has
//! multi-threaded machines and a network between them.

mod backend;
mod disk;
mod network;
mod shared;
mod speed;

pub(crate) use backend::SimulatedBackend;
pub use backend::{Simulation, Stopped};
pub use disk::{Disk, Fault, SavedFile, Verb};
pub use network::Link;
pub(crate) use network::{CoreId, MachineId};
pub(crate) use shared::{Body, MachineClock, Place, Shared, ThreadSpawn};
pub use speed::Speed;
