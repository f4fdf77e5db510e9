//! A few seeds of each simulation; `cargo xtask sim` runs more.

mod compaction;
mod consumers;
mod disks;
mod groups;
mod node;
mod storage;
