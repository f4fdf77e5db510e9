//! Runs one hot-path step at a time under callgrind, which counts the instructions in `counted`.
//! This is a separate program, so that unrelated code does not affect the counts.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

mod hot;

use clap::Parser;
use hot::Step;
use std::hint::black_box;

#[derive(Parser)]
enum Args {
    /// The names of the steps
    List,
    /// Runs one step repeatedly, for callgrind
    Step {
        name: String,
        #[arg(default_value_t = 100)]
        rounds: u64,
    },
}

fn main() {
    match Args::parse() {
        Args::List => hot::steps().iter().for_each(|(name, _)| println!("{name}")),
        Args::Step { name, rounds } => {
            let mut step = named(&name);
            // Run the step once first, because allocations at first use are not part of its
            // steady-state cost.
            let check = counted(&mut *step, 1);
            println!("check {}", check.wrapping_add(counted(&mut *step, rounds)));
        }
    }
}

fn named(name: &str) -> Step {
    let found = hot::steps().into_iter().find(|(known, _)| *known == name);
    found.unwrap_or_else(|| panic!("no step {name:?}; see `steps list`")).1
}

/// Runs the step `rounds` times. callgrind collects from this function's entry to its exit. Returns
/// a check value that depends on the work.
#[inline(never)]
fn counted(step: &mut dyn FnMut() -> u64, rounds: u64) -> u64 {
    (0..rounds)
        .fold(0, |check: u64, _| check.wrapping_mul(31).wrapping_add(black_box(&mut *step)()))
}
