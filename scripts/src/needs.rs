//! Lists the tools that each xtask subcommand installs before it enters a network namespace that
//! has only loopback.

use crate::bench::comparison::suites::Suite;
use crate::bench::regressions::instructions::install_valgrind;
use crate::bench::{profile, scenarios};
use crate::check::{self, javascript_lint, python_lint};
use crate::compat::operations::{LAST_RELEASE, RELEASES, client_library};
use crate::compat::{
    alerts, connect, franz_go, java_suites, mixed_cluster, replicas, suite_sources, suites, tiered,
};
use crate::release::{arm64, image, install_test};
use crate::support::kafka;
use crate::support::steps::Done;
use crate::tools::install::{self, Tool, tool};
use crate::tools::{cargo_plugins, crates, debian, engines, kubernetes, node, python};
use crate::verbs::{Verb, Xtask};
use clap::Parser as _;

/// Returns the tools to install for a subcommand that runs tests, simulations or benchmarks.
/// Returns `None` for the other subcommands, which run without network isolation.
pub(crate) fn of(verb: &Verb) -> Option<Vec<Tool>> {
    let clients = || python::CLIENTS.tool();
    let kafka_if = |is_needed: bool| is_needed.then(newest_kafka);
    let mut tools = match verb {
        Verb::DenyIoUring { .. } | Verb::Dist { .. } | Verb::ImageLicences | Verb::Tidy => {
            return None;
        }
        Verb::Audit => vec![tool(cargo_plugins::deny)],
        Verb::Isolated { .. }
        | Verb::Attack
        | Verb::Sim { .. }
        | Verb::Kill { .. }
        | Verb::PowerCut { .. }
        | Verb::Overload { .. }
        | Verb::Mutants { .. }
        | Verb::Soak { .. } => Vec::new(),
        Verb::Fuzz { .. } => vec![tool(check::fuzz::install)],
        Verb::Check(options) => return Some(of_check(options)),
        Verb::ImageTest { .. } => of_image_test(),
        Verb::Kubernetes { .. } => of_kubernetes(),
        Verb::DebTest { .. } => vec![tool(image::download_packages), tool(cargo_plugins::deb)],
        Verb::InstallTest => of_install_test(),
        Verb::Arm64 => vec![tool(arm64::install)],
        Verb::Compat { suite: None, .. } => {
            let old =
                [python::KAFKA_PYTHON_2_0, python::KAFKA_PYTHON_2_3].map(python::Python::tool);
            [clients(), tool(node::modules)].into_iter().chain(old).collect()
        }
        Verb::Compat { suite: Some(suite), .. } => of_suite(suite),
        Verb::Procedures { client: Some(language), .. } => of_client_example(language.clone()),
        Verb::Procedures { .. } | Verb::ExactlyOnce { .. } => vec![clients()],
        Verb::Configurations { kafka: is_needed, .. }
        | Verb::Balancing { kafka: is_needed, .. }
        | Verb::Fidelity { java: is_needed } => {
            kafka_if(*is_needed).into_iter().chain([clients()]).collect()
        }
        Verb::Alerts { .. } => vec![clients(), tool(alerts::install_prometheus)],
        Verb::Quotas { .. } | Verb::Mixed { .. } => vec![clients(), newest_kafka()],
        Verb::Tiered { .. } => vec![clients(), tool(tiered::seaweedfs)],
        Verb::Releases { .. } => {
            let sources = RELEASES.map(|commit| tool(move || crates::of_commit(commit)));
            sources.into_iter().chain([clients()]).collect()
        }
        Verb::Zookeeper { .. } => vec![tool(|| kafka::libs_of(kafka::LAST_WITH_ZOOKEEPER))],
        Verb::Differential { .. } => vec![newest_kafka()],
        Verb::Chaos { .. } => {
            vec![clients(), tool(|| franz_go::build_witness(&suites::franz_go()?))]
        }
        Verb::Bench { counts: true, .. } | Verb::Bench { update: true, .. } => Vec::new(),
        Verb::Bench { instructions: true, .. } => {
            vec![tool(install_valgrind), tool(|| crates::of_commit(LAST_RELEASE))]
        }
        Verb::Bench { compare: Some(commit), .. } => {
            let commit = commit.clone();
            vec![tool(move || crates::of_commit(&commit))]
        }
        Verb::Bench { scenario: None, .. } => vec![tool(install_valgrind)],
        Verb::Bench { scenario: Some(name), options, .. } => of_scenario(name, options),
        Verb::Profile { .. } => vec![tool(profile::inferno), tool(install_perf)],
        Verb::Results(options) => {
            let python = options.selects("bucket-topics").then(|| python::CLIENTS.tool());
            let features = options.selects("features").then(of_features).into_iter().flatten();
            kafka_if(options.needs_kafka()).into_iter().chain(python).chain(features).collect()
        }
    };
    tools.push(tool(crates::of_checkout));
    Some(tools)
}

fn of_install_test() -> Vec<Tool> {
    vec![
        tool(image::download_packages),
        tool(install_test::install_from_git),
        tool(cargo_plugins::deb),
    ]
}

fn of_scenario(name: &str, options: &scenarios::Options) -> Vec<Tool> {
    match name {
        "bucket-topics" => vec![python::CLIENTS.tool()],
        "features" => of_features(),
        "disks" if !options.no_kafka => vec![newest_kafka()],
        _ => Suite::named(name).map(|_| newest_kafka()).into_iter().collect(),
    }
}

/// The requests are encoded from the message definitions in Kafka's jar, also with --no-kafka.
fn of_features() -> Vec<Tool> {
    vec![python::CLIENTS.tool(), newest_kafka(), tool(install_kcat)]
}

fn of_client_example(language: String) -> Vec<Tool> {
    vec![python::CLIENTS.tool(), tool(move || client_library(&language))]
}

fn of_image_test() -> Vec<Tool> {
    let own = [python::CLIENTS.tool(), tool(image::download_packages), tool(tiered::seaweedfs)];
    engines::tools().into_iter().chain(own).collect()
}

fn of_kubernetes() -> Vec<Tool> {
    let source = tool(|| crates::of_commit(LAST_RELEASE));
    let own = [source, python::CLIENTS.tool(), tool(image::download_packages)];
    own.into_iter().chain(kubernetes::tools()).collect()
}

fn install_perf() -> Done {
    debian::ensure(&[("perf --version", "linux-perf")])
}

fn install_kcat() -> Done {
    debian::ensure(&[("command -v kcat", "kcat")])
}

fn newest_kafka() -> Tool {
    tool(|| kafka::libs_of(kafka::NEWEST))
}

fn of_suite(suite: &str) -> Vec<Tool> {
    let (clients, name) = (python::CLIENTS.tool(), suite.to_owned());
    let source = tool(move || suite_sources::of(&name));
    match suite {
        "admission" | "oauth" | "shadow" | "mixed" | "controllers" | "quorum" => {
            vec![clients, newest_kafka()]
        }
        "tiered" => vec![clients, tool(mixed_cluster::tiered_classes)],
        "java-groups" => vec![newest_kafka()],
        "console" | "secure" => vec![tool(kafka::libs)],
        "java-tools" => vec![newest_kafka()],
        "streams-smoke" => vec![tool(|| java_suites::classes(kafka::NEWEST))],
        "log-compaction-tester" => vec![tool(|| java_suites::classes(kafka::VERSION))],
        "connect" => vec![tool(connect::fetched), tool(kafka::libs)],
        "replicas" => vec![clients, tool(node::modules), tool(replicas::kafka_go)],
        "serializers" => vec![python::SERIALIZERS.tool()],
        "kafka-python" => vec![source, python::PYTEST.tool()],
        "librdkafka" | "librdkafka-consumer" => vec![source, tool(kafka::libs)],
        _ => vec![source],
    }
}

/// Returns the tools to install for `cargo xtask check` itself, and for each subcommand that it
/// runs.
fn of_check(options: &check::Options) -> Vec<Tool> {
    let options = options.clone();
    vec![tool(move || {
        // The Debian packages come first, because other installers need them, such as npm, and
        // because they decide which subcommands can run.
        install::all(options.runs_all_tests().then(|| tool(debian::of_tests)).as_slice());
        let mut tools = vec![tool(crates::of_checkout), tool(cargo_plugins::nextest)];
        tools.extend(options.lints().then(|| tool(python_lint::install)));
        tools.extend(options.lints().then(|| tool(javascript_lint::install)));
        for line in options.verbs() {
            let parsed = Xtask::parse_from(["xtask"].iter().chain(line));
            tools.extend(of(&parsed.verb).into_iter().flatten());
        }
        install::all(&tools);
        Ok(())
    })]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_that_a_check_runs_parses_and_gets_network_isolation() {
        for check in ["check", "check --quick", "check --long"] {
            let verb = Xtask::parse_from(["xtask"].into_iter().chain(check.split(' '))).verb;
            assert!(of(&verb).is_some());
            let Verb::Check(options) = verb else { panic!("{check}") };
            for line in options.verbs() {
                let parsed = Xtask::try_parse_from(["xtask"].iter().chain(line));
                assert!(parsed.is_ok_and(|parsed| of(&parsed.verb).is_some()), "{line:?}");
            }
        }
    }

    /// The subcommands that check nothing: they build, measure or wrap another command.
    const NOT_CHECKS: [&str; 6] =
        ["deny-io-uring", "dist", "image-licences", "isolated", "profile", "results"];
    /// The subcommands whose tests run without that subcommand: `check` calls `tidy` and `mutants`,
    /// its part `seeds` runs the tests of `sim`, and `install-test` those of `deb-test`.
    const RUN_INDIRECTLY: [&str; 4] = ["tidy", "mutants", "sim", "deb-test"];

    #[test]
    fn every_subcommand_that_checks_something_is_scheduled() {
        let scheduled = check::scheduled_verbs();
        for verb in <Xtask as clap::CommandFactory>::command().get_subcommands() {
            let name = verb.get_name();
            let is_run = name == "check" || scheduled.iter().any(|line| line[0] == name);
            let is_exempt = NOT_CHECKS.contains(&name) || RUN_INDIRECTLY.contains(&name);
            assert!(is_run != is_exempt, "`{name}` must be either in a check or in a list above");
        }
        for guard in ["limits", "wide", "--instructions", "--compare"] {
            assert!(scheduled.iter().any(|line| line.starts_with(&["bench", guard])), "{guard}");
        }
        for proof in crate::bench::regressions::proof::CHECKS {
            assert!(scheduled.contains(&&["bench", "--prove", proof][..]), "{proof}");
        }
        for line in scheduled {
            assert!(Xtask::try_parse_from(["xtask"].iter().chain(line)).is_ok(), "{line:?}");
        }
    }
}
