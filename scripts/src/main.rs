//! `cargo xtask`, which has one subcommand per development task and runs from any directory of the
//! checkout.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

mod bench;
mod check;
mod compat;
mod needs;
mod release;
mod support;
mod tools;
mod verbs;

use crate::bench::regressions::{instructions, proof, step_times, work_counts};
use crate::bench::results::publish;
use crate::bench::{profile, scenarios};
use crate::check::{mutants, simulations, soak, tidy};
use crate::compat::{clients, differential, exactly_once, mixed_cluster, operations, suites};
use crate::release::{arm64, audit, deb_test, dist, image, install_test};
use crate::support::steps::{self, Done};
use crate::support::{isolation, seccomp};
use crate::tools::install;
use crate::verbs::{Verb, Xtask};
use clap::Parser;
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let verb = Xtask::parse().verb;
    let done = match needs::of(&verb).filter(|_| !isolation::is_entered()) {
        Some(tools) => {
            let started = Instant::now();
            install::all(&tools);
            Err(isolation::enter(started.elapsed()))
        }
        None => run(verb),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("xtask: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> Done {
    match verb {
        Verb::Check(options) => check::run(&options),
        Verb::DenyIoUring { command } => seccomp::run(&command),
        Verb::Dist { programs: None } => dist::run().map(drop),
        Verb::Dist { programs: Some(programs) } => dist::package(&programs).map(drop),
        Verb::ImageLicences => image::third_party_licences().map(|text| print!("{text}")),
        Verb::ImageTest { bench: true, programs, .. } => image::bench(programs.as_deref()),
        Verb::ImageTest { only, programs, .. } => image::test(&only, programs.as_deref()),
        Verb::Kubernetes { only } => image::test_on_kubernetes(&only),
        Verb::DebTest { only, programs } => deb_test::run(&only, programs.as_deref()),
        Verb::InstallTest => install_test::run(),
        Verb::Arm64 => arm64::run(),
        Verb::Isolated { command } => Err(steps::exec(&command)),
        Verb::Tidy => tidy::run(),
        Verb::Compat { suite: None, .. } => clients::run(),
        Verb::Compat { suite: Some(suite), only } => suites::run(&suite, &only),
        Verb::Procedures { only, client } => operations::procedures(&only, client.as_deref()),
        Verb::Configurations { only, kafka } => operations::configurations(&only, kafka),
        Verb::Balancing { only, kafka } => operations::balancing(&only, kafka),
        Verb::Alerts { only } => compat::alerts::run(&only),
        Verb::Fidelity { java } => compat::fidelity::run(java),
        Verb::Zookeeper { programs } => compat::zookeeper::run(programs.as_deref()),
        Verb::Quotas { programs } => compat::quotas::run(programs.as_deref()),
        Verb::Tiered { programs } => compat::tiered::run(programs.as_deref()),
        Verb::Fuzz { only, seconds } => check::fuzz::run(&only, seconds),
        Verb::Audit => audit::run(),
        Verb::Releases { only } => operations::releases(&only),
        Verb::Attack => simulations::attack(),
        Verb::Differential { seed, runs, only, acls } => differential::run(seed, runs, &only, acls),
        Verb::Sim { simulation, seed, runs } => simulations::sim(&simulation, seed, runs),
        Verb::Kill { cycles, seed } => {
            simulations::long_process_test("storage::kill_9", "WEIR_KILLS", cycles, seed)
        }
        Verb::Mixed { kills } => mixed_cluster::run_in_network_namespace(kills),
        Verb::Chaos { faults, seed } => suites::franz_go()
            .and_then(|franz_go| mixed_cluster::run_chaos(faults, seed, &franz_go)),
        Verb::ExactlyOnce { seconds, seed } => exactly_once::run(seconds, seed),
        Verb::Overload { connections } => {
            simulations::long_process_test("bounded", "WEIR_CONNECTIONS", connections, 1)
        }
        Verb::PowerCut { images, seed } => {
            simulations::long_process_test("power_cut::matrix", "WEIR_IMAGES", images, seed)
        }
        Verb::Mutants { only, runs, update, budget } => mutants::run(&only, runs, update, budget),
        Verb::Bench { counts: true, .. } => work_counts::check(),
        Verb::Bench { instructions: true, .. } => instructions::check(),
        Verb::Bench { update: true, .. } => work_counts::update(),
        Verb::Bench { prove: Some(only), rounds, .. } => proof::run(&only, rounds),
        Verb::Bench { compare: Some(commit), rounds, .. } => {
            step_times::compare_with(&commit, rounds)
        }
        Verb::Bench { scenario, rounds, options, .. } => {
            scenarios::run(&scenario.expect("clap demands it"), rounds, &options)
        }
        Verb::Soak { minutes } => soak::run(minutes).map(drop),
        Verb::Profile { scenario, seconds } => profile::run(&scenario, seconds),
        Verb::Results(options) => publish::run(&options),
    }
}
