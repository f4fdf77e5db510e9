//! The `weir` program: its command line, `doctor` and the offline tools.
//!
//! In: arguments. Out: text and an exit code. Never: broker logic.
#![forbid(unsafe_code)]

pub mod cli;
mod doctor;
mod node_label;
mod recovery;
mod remote;
mod tools;
