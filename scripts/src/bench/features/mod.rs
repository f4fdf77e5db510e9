//! `bench features`: the CPU time of each feature at two sizes, beside Apache Kafka or kcat.
//!
//! In: built programs. Out: a table, with the worst ratio first. Never: a verdict on a time.
//!
//! `runner.py` measures the features that the other modules declare. It is a script, so that xtask
//! needs neither a Kafka client nor unsafe code to read the CPU clock of another process.

use crate::bench::measure::python_path;
use crate::compat::security::certificates;
use crate::support::kafka;
use crate::support::steps::{self, Done, program, top};
use crate::tools::python;
use std::path::PathBuf;

/// The options that only this scenario accepts.
#[derive(clap::Args)]
#[group(id = "features")]
pub(crate) struct Options {
    /// With features, multiply every input size by this factor [default: 1]
    #[arg(long, value_name = "FACTOR", requires = "scenario")]
    scale: Option<f64>,
    /// With features, the longest warm-up of Kafka for each feature at its larger size [default: 3]
    #[arg(long, value_name = "SECONDS", requires = "scenario")]
    warm_up: Option<u16>,
}

impl Options {
    pub(crate) fn is_any_set(&self) -> bool {
        self.scale.is_some() || self.warm_up.is_some()
    }
}

/// Measures the features and suites in `only`, or all features if it is empty.
pub(crate) fn run(only: &[String], with_kafka: bool, is_trial: bool, options: &Options) -> Done {
    let (scale, warm_up) = if is_trial { (0.02, 0) } else { (1.0, 3) };
    let (scale, warm_up) = (options.scale.unwrap_or(scale), options.warm_up.unwrap_or(warm_up));
    if !scale.is_finite() || scale <= 0.0 {
        return Err("--scale must be a positive number".to_owned());
    }
    steps::build_released()?;
    let home = top().join("target/bench-features");
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    certificates(&home)?;
    let mut args = vec![
        "-Bu".to_owned(),
        "scripts/src/bench/features/runner.py".to_owned(),
        format!("--home={}", home.display()),
        format!("--programs={}", program("").display()),
        format!("--fake-store={}", fake_store().display()),
        format!("--kafka-jars={}", kafka::libs_of(kafka::NEWEST)?.display()),
        format!("--jvm-flags={}", kafka::JVM_FLAGS),
        format!("--scale={scale}"),
        format!("--warm-up={warm_up}"),
    ];
    args.extend(only.iter().map(|name| format!("--only={name}")));
    args.extend((!with_kafka).then(|| "--no-kafka".to_owned()));
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    steps::run_with_env(&python::CLIENTS.interpreter()?, &args, &[("PYTHONPATH", &python_path())])
}

/// The program with the fake store. Its CPU time does not count, so that of the test build serves
/// if the directory of programs has only `weir` and `loadgen`.
fn fake_store() -> PathBuf {
    let built = [program("benches"), top().join("target/debug/benches")];
    built.into_iter().find(|path| path.exists()).unwrap_or_else(|| program("benches"))
}
