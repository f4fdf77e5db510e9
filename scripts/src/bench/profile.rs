//! Profiles the broker under load, and writes a flame graph and its most expensive functions.

use crate::support::steps::{self, Done, top, works};
use crate::support::weir;
use crate::tools::install;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::{Command, Process};

/// A named loadgen workload and its broker arguments.
struct Scenario {
    name: &'static str,
    load: &'static str,
    broker: &'static [&'static str],
}

const SCENARIOS: [Scenario; 5] = [
    Scenario {
        name: "bulk",
        load: "--rate 300k --partitions 12 --producers 2 --consumers 0 --acks 1 --batch-size 131072 --linger-ms 20",
        broker: &[],
    },
    Scenario {
        name: "tail",
        load: "--rate 150k --partitions 12 --producers 1 --consumers 2 --acks 1 --batch-size 131072 --linger-ms 20",
        broker: &[],
    },
    Scenario {
        name: "small",
        load: "--rate 100k --record-size 100 --partitions 12 --producers 2 --consumers 0 --acks 1 --linger-ms 0",
        broker: &[],
    },
    Scenario {
        name: "many",
        load: "--rate 50k --record-size 100 --partitions 1000 --producers 1 --consumers 0 --acks 1 --linger-ms 5 --partitioner round-robin",
        broker: &[],
    },
    Scenario {
        name: "acks-all",
        load: "--rate 100k --partitions 12 --producers 2 --consumers 1 --acks all --linger-ms 5",
        broker: &[],
    },
];

pub(crate) const NAMES: [&str; SCENARIOS.len()] =
    [SCENARIOS[0].name, SCENARIOS[1].name, SCENARIOS[2].name, SCENARIOS[3].name, SCENARIOS[4].name];

/// The sampling rate, chosen so that it does not stay in phase with work that recurs every
/// millisecond.
const SAMPLES_HZ: &str = "1997";
const SHOWN: usize = 30;
const INFERNO_VERSION: &str = "0.12.8";

/// Returns the directory of inferno's programs, which draw flame graphs. The first call builds them.
pub(crate) fn inferno() -> Result<PathBuf, String> {
    let root = top().join("target/compat/inferno");
    install::once(&root, INFERNO_VERSION, || {
        let line = format!(
            "install inferno@{INFERNO_VERSION} --locked --quiet --debug --root . \
             --no-default-features --features cli --bin inferno-collapse-perf --bin inferno-flamegraph"
        );
        install::download(&root, "cargo", &line.split(' ').collect::<Vec<_>>())
    })?;
    Ok(root.join("bin"))
}

pub(crate) fn run(name: &str, seconds: u64) -> Done {
    if !works("perf", &["--version"]) {
        return Err("no perf: install linux-perf".into());
    }
    let scenario = SCENARIOS.iter().find(|scenario| scenario.name == name);
    let scenario = scenario.ok_or_else(|| format!("no scenario {name}"))?;
    // Build the broker with frame pointers, which make stack traces cheap. loadgen uses the normal
    // release build.
    let target = top().join("target/profile");
    steps::run("cargo", &["build", "--release", "--quiet", "-p", "loadgen"])?;
    let build = Command::new("cargo")
        .args(["build", "--release", "--quiet", "-p", "weir", "--target-dir"])
        .arg(&target)
        .env("RUSTFLAGS", "-C force-frame-pointers=yes")
        .current_dir(top())
        .status();
    if !build.is_ok_and(|status| status.success()) {
        return Err("the broker does not build with frame pointers".into());
    }
    let samples = target.join(format!("{name}.perf"));
    let broker = weir::start_fresh(&target.join("release/weir"), "bench", scenario.broker)?;
    let warm_up_s = 3;
    let load = Process::spawn(
        Command::new(steps::program("loadgen"))
            .args(scenario.load.split(' '))
            .args(["--warmup", "1s", "--quiet", "--duration"])
            .arg(format!("{}s", seconds + warm_up_s))
            .args(["--bootstrap-server", &broker.address, "--output"])
            .arg(broker.home().join("result"))
            .stdout(Stdio::null()),
    )?;
    std::thread::sleep(std::time::Duration::from_secs(warm_up_s));
    let (pid, seconds) = (broker.pid().to_string(), seconds.to_string());
    let path = samples.display().to_string();
    let record = ["record", "-q", "-g", "-F", SAMPLES_HZ, "-p", &pid, "-o", &path, "--"];
    steps::run("perf", &[&record[..], &["sleep", &seconds]].concat())?;
    drop((load, broker));
    draw(scenario, &samples, &target)
}

fn draw(scenario: &Scenario, samples: &Path, target: &Path) -> Done {
    let (name, inferno) = (scenario.name, inferno()?);
    let [folded, svg] =
        ["folded", "svg"].map(|extension| target.join(format!("{name}.{extension}")));
    let shell = |script: &str, paths: [&Path; 2]| {
        let [inferno, input, output] = [&inferno, paths[0], paths[1]].map(Path::to_string_lossy);
        steps::output("sh", &["-c", script, &inferno, &input, &output])
    };
    let collapse = r#"perf script --no-inline -i "$1" | "$0/inferno-collapse-perf" >"$2""#;
    shell(collapse, [samples, &folded])?;
    let stacks = steps::read(&folded)?;
    let mut own: BTreeMap<&str, u64> = BTreeMap::new();
    let mut total = 0;
    for (stack, count) in stacks.lines().filter_map(|line| line.rsplit_once(' ')) {
        let count: u64 = count.parse().unwrap_or(0);
        *own.entry(stack.rsplit(';').next().unwrap_or(stack)).or_default() += count;
        total += count;
    }
    if total == 0 {
        return Err("perf took no samples; is kernel.perf_event_paranoid above 1?".into());
    }
    let mut own: Vec<(&str, u64)> = own.into_iter().collect();
    own.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    println!("{total} samples; the functions they were taken in:");
    for (name, count) in own.iter().take(SHOWN) {
        println!("  {:>5.1} %  {name}", *count as f64 * 100.0 / total as f64);
    }
    let title = format!("weir, {name}: {}", scenario.load);
    shell(&format!(r#""$0/inferno-flamegraph" --title '{title}' "$1" >"$2""#), [&folded, &svg])?;
    let shown = svg.strip_prefix(top()).unwrap_or(&svg);
    println!("flame graph: {}", shown.display());
    Ok(())
}
