//! Compares exact work counts with the committed baseline. Counts do not depend on the machine's
//! load; times do, so they are compared only within one run and never fail the check.

use crate::support::source_edits::{self, copy_checkout};
use crate::support::steps::{self, Done, capture, top};
use crate::tools::debian;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::Command;

const BASELINE: &str = "benches/baseline.toml";
const UPDATE: &str = "cargo xtask bench --update";
const SLOW_DOWNS: &str = "benches/slow_downs.toml";
/// The number of runs on unchanged code in which the check must report no regression.
const CLEAN_ROUNDS: usize = 10;
/// The number of times that each benchmarked hot-path operation runs under callgrind.
const ROUNDS: u64 = 100;

/// Measured counts by name.
type Counts = BTreeMap<String, f64>;

struct Measured {
    /// The toolchain and CPU features, on which instruction counts also depend.
    machine: String,
    /// The instruction count of one run of each benchmarked hot-path operation.
    instructions: Counts,
    /// The broker's operation counts per 1,000 records of each scripted load.
    broker: Counts,
}

/// Returns how far a count may exceed the baseline, as a fraction of the baseline plus an absolute
/// amount.
fn tolerance(name: &str) -> (f64, f64) {
    let what = name.rsplit(": ").next().unwrap_or(name);
    match what {
        "allocations" => (0.02, 0.5),
        // These counts depend on timing, because completions that arrive together are reaped
        // together.
        "enters" | "wake-ups" => (0.5, 0.5),
        "submissions" | "hops" | "writes" | "syncs" | "KB written" => (0.06, 0.5),
        // The kernel may evict a few pages, and the program's own code is read from disk too.
        "KB copied from files" | "KB read from disk" => (0.06, 20.0),
        _ => (0.03, 0.0),
    }
}

/// Compares the broker's counts of operations, writes and allocations with the baseline. They
/// depend on neither compiler flags nor the machine, so this reuses the test build.
pub(crate) fn check_counts() -> Done {
    println!("==> bench --check, without instructions");
    steps::build_programs(&["benches"])?;
    let now = broker_counts(&top().join("target/debug/benches"))?;
    fail_if_worse(compare("broker, per 1,000 records", &committed()?.broker, &now))
}

/// Compares the broker's counts and the instruction counts with the baseline.
pub(crate) fn check() -> Done {
    println!("==> bench --check");
    let measured = measure(&build(&top(), &top().join("target"))?)?;
    let committed = committed()?;
    let same_machine = committed.machine == measured.machine;
    let mut worse = compare("broker, per 1,000 records", &committed.broker, &measured.broker);
    let slower = compare("instructions", &committed.instructions, &measured.instructions);
    if same_machine {
        worse.extend(slower);
    } else {
        println!(
            "    instructions are shown, not judged: the baseline is of {:?}, this machine is {:?}",
            committed.machine, measured.machine
        );
    }
    fail_if_worse(worse)
}

fn fail_if_worse(worse: Vec<String>) -> Done {
    if worse.is_empty() {
        return Ok(());
    }
    Err(format!(
        "more work than {BASELINE} says: {}. If it is worth that, run {UPDATE} and say why in the \
         commit",
        worse.join("; ")
    ))
}

fn committed() -> Result<Measured, String> {
    let text = std::fs::read_to_string(top().join(BASELINE))
        .map_err(|error| format!("{BASELINE}: {error}; {UPDATE} writes it"))?;
    read(&text)
}

/// Rewrites the baseline, and prints the old and new counts.
pub(crate) fn update() -> Done {
    let measured = measure(&build(&top(), &top().join("target"))?)?;
    if let Ok(text) = std::fs::read_to_string(top().join(BASELINE)) {
        let committed = read(&text)?;
        compare("broker, per 1,000 records", &committed.broker, &measured.broker);
        compare("instructions", &committed.instructions, &measured.instructions);
    }
    let table = |counts: &Counts| -> String {
        counts.iter().map(|(name, count)| format!("{name:?} = {count:.3}\n")).collect()
    };
    let text = format!(
        "# What the hot steps and the broker's scripted loads cost. Written by `{UPDATE}`, read by\n\
         # `cargo xtask bench --check`, which fails if a count grew beyond its tolerance.\n\n\
         # Instruction counts are judged on such a machine, and shown on others.\n\
         machine = {:?}\n\n[instructions]\n{}\n[broker]\n{}",
        measured.machine,
        table(&measured.instructions),
        table(&measured.broker)
    );
    std::fs::write(top().join(BASELINE), text).map_err(|error| format!("{BASELINE}: {error}"))?;
    println!("    {BASELINE} written");
    Ok(())
}

fn read(text: &str) -> Result<Measured, String> {
    let table: toml::Table = text.parse().map_err(|error| format!("{BASELINE}: {error}"))?;
    let counts = |key: &str| -> Result<Counts, String> {
        let found = table.get(key).and_then(toml::Value::as_table);
        let found = found.ok_or_else(|| format!("{BASELINE}: no [{key}]"))?;
        let count =
            |(name, value): (&String, &toml::Value)| Some((name.clone(), value.as_float()?));
        found.iter().map(count).collect::<Option<_>>().ok_or(format!("{BASELINE}: not a number"))
    };
    let machine = table.get("machine").and_then(toml::Value::as_str).unwrap_or_default();
    Ok(Measured {
        machine: machine.to_owned(),
        instructions: counts("instructions")?,
        broker: counts("broker")?,
    })
}

/// Prints the baseline and measured counts, and returns a description of each regression.
fn compare(title: &str, committed: &Counts, measured: &Counts) -> Vec<String> {
    println!("    {title}: committed, now");
    for (name, now) in measured {
        let Some(before) = committed.get(name) else {
            println!("    {:>12} {now:>12.2}  {name}", "new");
            continue;
        };
        let verdict = match now - before {
            more if more > allowed(name, *before) => "WORSE",
            more if -more > allowed(name, *before) => "better",
            _ => "",
        };
        println!("    {before:>12.2} {now:>12.2}  {name} {verdict}");
    }
    worse(committed, measured)
}

/// Returns the amount by which a count may differ from its baseline.
fn allowed(name: &str, committed: f64) -> f64 {
    let (share, more) = tolerance(name);
    share * committed + more
}

/// Returns a description of each regression, starting with the name of the count.
fn worse(committed: &Counts, measured: &Counts) -> Vec<String> {
    let complaint = |(name, now): (&String, &f64)| match committed.get(name) {
        None => Some(format!("{name} is not in the baseline")),
        Some(before) if now - before > allowed(name, *before) => {
            Some(format!("{name}: {before:.2} became {now:.2}"))
        }
        Some(_) => None,
    };
    let mut worse: Vec<String> = measured.iter().filter_map(complaint).collect();
    for name in committed.keys().filter(|name| !measured.contains_key(*name)) {
        worse.push(format!("{name} is not measured any more"));
    }
    worse
}

/// Builds the programs `steps` and `benches`, and returns the path of `steps`.
fn build(tree: &Path, target: &Path) -> Result<PathBuf, String> {
    let mut cargo = Command::new("cargo");
    // Selecting loadgen gives the installed programs' cargo features, so their build is reused.
    cargo.args([
        "build",
        "--release",
        "--quiet",
        "-p",
        "benches",
        "-p",
        "loadgen",
        "--bin",
        "steps",
    ]);
    cargo.args(["--bin", "benches", "--target-dir"]).arg(target);
    capture(cargo.current_dir(tree))?;
    Ok(target.join("release/steps"))
}

/// Installs valgrind, which counts the instructions, if it is missing.
pub(crate) fn install_valgrind() -> Done {
    debian::ensure(&[("valgrind --version", "valgrind")])
}

/// Takes all measurements with the programs from `build`.
fn measure(program: &Path) -> Result<Measured, String> {
    install_valgrind()?;
    let broker = broker_counts(&program.with_file_name("benches"))?;
    let mut instructions = Counts::new();
    for name in capture(Command::new(program).arg("list"))?.0.lines() {
        instructions.insert(name.to_owned(), instructions_of(program, name)?);
    }
    if instructions.is_empty() {
        return Err("nothing was counted".into());
    }
    Ok(Measured { machine: machine()?, instructions, broker })
}

/// Runs `benches counts` and returns the broker's counts for each scripted load.
fn broker_counts(program: &Path) -> Result<Counts, String> {
    let mut broker = Counts::new();
    let output = capture(Command::new(program).arg("counts"))?.0;
    let is_on_epoll = output.contains("I/O back end: epoll");
    if is_on_epoll {
        println!("    skipped: counts of system calls and wake-ups: their baseline is io_uring's");
    }
    for line in output.lines() {
        let Some((name, count)) = line.split_once('\t') else { continue };
        broker.insert(name.to_owned(), count.parse().map_err(|_| format!("not a count: {line}"))?);
    }
    if is_on_epoll {
        let of_ring = |name: &str| name.ends_with(": enters") || name.ends_with(": wake-ups");
        broker.extend(committed()?.broker.into_iter().filter(|(name, _)| of_ring(name)));
    }
    if broker.is_empty() { Err("nothing was counted".into()) } else { Ok(broker) }
}

/// Reports the deliberate slowdowns in `benches/slow_downs.toml` that can no longer be applied,
/// because the source text that they replace does not occur exactly once.
pub(crate) fn stale() -> Result<Vec<String>, String> {
    source_edits::stale(SLOW_DOWNS, "slow_down")
}

/// Validates the regression check. It must report nothing in repeated runs on unchanged code, and
/// must detect each deliberate slowdown in a copy of the checkout.
pub(crate) fn prove() -> Done {
    let mut before = committed()?;
    let copy = copy_checkout("slow-downs")?;
    let mut slow_downs = Vec::new();
    for slow_down in source_edits::read(SLOW_DOWNS, "slow_down")? {
        slow_down.apply(&copy)?;
        let count = slow_down.text("noticed_in").unwrap_or_default().to_owned();
        if !before.broker.contains_key(&count) && !before.instructions.contains_key(&count) {
            let name = &slow_down.name;
            return Err(format!("{SLOW_DOWNS}: {name}: noticed_in {count:?} is not in {BASELINE}"));
        }
        slow_downs.push((slow_down.name, count));
    }
    let slowed = build(&copy, &top().join("target/slow-downs/target"))?;
    let ours = build(&top(), &top().join("target"))?;
    let mut false_alarms = 0;
    for round in 0..=CLEAN_ROUNDS {
        let now = measure(&ours)?;
        if round == 0 {
            if now.machine != before.machine {
                println!(
                    "    instructions: beside those of a first round, for this is another machine"
                );
                before.instructions = now.instructions;
            }
            continue;
        }
        let found = worse_of_all(&before, &now);
        println!("    unchanged, round {round:>2}: {}", shown(&found));
        false_alarms += usize::from(!found.is_empty());
    }
    // All slowdowns are applied together. Each affects a different count, and is checked only
    // against that count.
    let found = worse_of_all(&before, &measure(&slowed)?);
    let mut missed = 0;
    for (name, count) in &slow_downs {
        let noticed = found.iter().find(|found| found.starts_with(&format!("{count}: ")));
        missed += usize::from(noticed.is_none());
        let noticed = noticed.map_or("MISSED", String::as_str);
        println!("    {name}\n        {noticed}");
    }
    match (false_alarms, missed) {
        (0, 0) => Ok(()),
        _ => Err(format!("{false_alarms} false alarms, {missed} slow-downs missed")),
    }
}

fn worse_of_all(before: &Measured, now: &Measured) -> Vec<String> {
    let mut found = worse(&before.broker, &now.broker);
    found.extend(worse(&before.instructions, &now.instructions));
    found
}

fn shown(found: &[String]) -> String {
    if found.is_empty() { "nothing".to_owned() } else { found.join("; ") }
}

fn instructions_of(program: &Path, name: &str) -> Result<f64, String> {
    // The total covers two calls of `counted`: one with a single round and one with `ROUNDS`
    // rounds.
    let mut valgrind = Command::new("valgrind");
    valgrind
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null", "--toggle-collect=*counted*"])
        .arg(program)
        .args(["step", name, &ROUNDS.to_string()]);
    let (_, errors) = capture(&mut valgrind)?;
    let counted = errors.lines().find_map(|line| line.split_once("Collected : ")?.1.parse().ok());
    let counted: u64 = counted.ok_or_else(|| format!("callgrind counted nothing: {errors}"))?;
    Ok(counted as f64 / (ROUNDS + 1) as f64)
}

/// Describes the compiler, valgrind, libc, and the CPU features that select code paths.
fn machine() -> Result<String, String> {
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let flags = cpuinfo.lines().find(|line| line.starts_with("flags")).unwrap_or_default();
    let flags: Vec<&str> = flags.split_whitespace().collect();
    let known = ["avx2", "bmi2", "erms", "fsrm", "pclmulqdq", "vpclmulqdq"];
    let has: Vec<&str> = known.into_iter().filter(|flag| flags.contains(flag)).collect();
    let version = |program: &str, flag: &str| -> Result<String, String> {
        let text = capture(Command::new(program).arg(flag).current_dir(top()))?.0;
        Ok(text.lines().next().unwrap_or_default().trim().to_owned())
    };
    let libc = version("ldd", "--version").unwrap_or_default();
    let libc = libc.rsplit(' ').next().unwrap_or_default().to_owned();
    Ok(format!(
        "{}, {}, libc {libc}, {}",
        version("rustc", "--version")?,
        version("valgrind", "--version")?,
        has.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(pairs: &[(&str, f64)]) -> Counts {
        pairs.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn compare_reports_only_counts_beyond_tolerance() {
        let committed =
            counts(&[("validate", 1000.0), ("load: syncs", 10.0), ("load: enters", 40.0)]);
        let chance = counts(&[("validate", 1029.0), ("load: syncs", 10.4), ("load: enters", 46.0)]);
        assert_eq!(compare("chance", &committed, &chance), Vec::<String>::new());
        let less = counts(&[("validate", 500.0), ("load: syncs", 1.0), ("load: enters", 4.0)]);
        assert_eq!(compare("less", &committed, &less), Vec::<String>::new());
        for (name, count) in [("validate", 1031.0), ("load: syncs", 11.2), ("load: enters", 62.0)] {
            let mut worse = chance.clone();
            worse.insert(name.to_owned(), count);
            let reported = compare("worse", &committed, &worse);
            assert!(reported.len() == 1 && reported[0].starts_with(name), "{reported:?}");
        }
        let mut gone = chance.clone();
        gone.remove("validate");
        assert_eq!(compare("gone", &committed, &gone).len(), 1);
        gone.insert("new step".to_owned(), 1.0);
        assert_eq!(compare("gone and new", &committed, &gone).len(), 2);
    }
}
