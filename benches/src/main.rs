//! The parts of `cargo xtask bench` that need the engine's crates. They are subcommands of one
//! program, because each further program would lengthen every test build.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

mod change_counts;
mod cost_ratio;
mod counts;
mod disk_reads;
mod fake_store;
mod instructions;
mod limits;
mod read_paths;
mod shard_counts;
mod sync_floor;

use clap::Parser;

#[derive(Parser)]
enum Subcommand {
    /// Count a broker's kernel operations and allocations under scripted loads
    Counts,
    /// Serve an in-memory S3 store, and run the commands on standard input
    FakeStore(fake_store::Args),
    /// Count the instructions of a broker process for produce and fetch requests
    Instructions(instructions::Args),
    /// Fill a running broker up to its limits
    Limits(limits::Args),
    /// Measure the CPU time of each way to send a segment
    ReadPaths(read_paths::Args),
    /// Measure the latency of durable appends without a broker
    SyncFloor(sync_floor::Args),
}

fn main() -> std::io::Result<()> {
    match Subcommand::parse() {
        Subcommand::Counts => counts::run(),
        Subcommand::FakeStore(args) => fake_store::run(&args)?,
        Subcommand::Instructions(args) => instructions::run(&args),
        Subcommand::Limits(args) => limits::run(&args),
        Subcommand::ReadPaths(args) => read_paths::run(args)?,
        Subcommand::SyncFloor(args) => sync_floor::run(args)?,
    }
    Ok(())
}
