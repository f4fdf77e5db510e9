//! Installs `weir` and `loadgen` in every documented way, and runs the README's loadgen command
//! with each installation, outside the checkout.

use crate::bench::measure::number;
use crate::release::deb_test;
use crate::release::dist::{self, PROGRAMS, text};
use crate::support::seccomp;
use crate::support::steps::{self, Done, top};
use crate::tools::install;
use std::path::Path;
use std::process::Stdio;
use testkit::Command;

/// The start of the README's main job, which loadgen's flags follow.
const CARGO_RUN: &str = "cargo run --release -p loadgen -- ";
/// The flags that shorten the main job for each installation.
const SHORTER: &str = "--duration 10s --quiet --output result";
/// The prefix into which `install_from_git` installs.
const FROM_GIT: &str = "target/compat/install-from-git";

pub(crate) fn run() -> Done {
    install_and_run(testkit::temp_dir().path())
}

fn install_and_run(home: &Path) -> Done {
    let (unpacked, installed) = (home.join("archive"), home.join("cargo"));
    std::fs::create_dir_all(&unpacked).map_err(|error| format!("{}: {error}", text(home)))?;
    let archive = text(&dist::run()?);
    steps::run("tar", &["-xzf", &archive, "--strip-components=1", "-C", &text(&unpacked)])?;
    for program in PROGRAMS {
        steps::read(&unpacked.join(format!("share/man/man1/{program}.1")))?;
    }
    deb_test::test_built(Path::new(&archive), &unpacked.join("bin"), "")?;
    let commit = steps::output("git", &["rev-parse", "HEAD"])?;
    steps::run("sh", &["-c", &main_job()?])?;
    install_from_the_clone(&installed)?;
    install_from_git()?;
    for prefix in [unpacked, installed, top().join(FROM_GIT)] {
        for program in PROGRAMS {
            let path = prefix.join("bin").join(program);
            // Profiles and backtraces need the symbol table.
            if !steps::output("readelf", &["--sections", &text(&path)])?.contains(".symtab") {
                return Err(format!("{} has no symbol table", text(&path)));
            }
            let version = steps::output(&text(&path), &["--version"])?;
            if !version.contains(&commit[..7]) {
                return Err(format!("{version:?} does not name the commit {commit}"));
            }
        }
        for denies_io_uring in [true, false] {
            run_main_job(&prefix, denies_io_uring)?;
        }
    }
    Ok(())
}

/// The lines of a page that begin with `start`, without their comments. There is at least one.
fn documented_commands(page: &str, start: &str) -> Result<Vec<String>, String> {
    let text = steps::read(&top().join(page))?;
    let lines = text.lines().filter(|line| line.starts_with(start));
    let commands: Vec<String> =
        lines.map(|line| line.split(" #").next().unwrap_or(line).trim().to_owned()).collect();
    if commands.is_empty() {
        return Err(format!("{page} has no line that starts with `{start}`"));
    }
    Ok(commands)
}

fn main_job() -> Result<String, String> {
    Ok(documented_commands("README.md", CARGO_RUN)?.remove(0))
}

/// Runs the README's install commands, and then the manual's, which cover both programs.
fn install_from_the_clone(prefix: &Path) -> Done {
    let install = |page, start| {
        let commands = documented_commands(page, start)?.join(" && ");
        steps::run_with_env("sh", &["-c", &commands], &[("CARGO_INSTALL_ROOT", prefix)])
    };
    install("README.md", "cargo install ")?;
    steps::run(&text(&prefix.join("bin/weir")), &["--version"])?;
    install("docs/operations/install.md", "cargo install --locked --path ")
}

/// Installs HEAD with `cargo install --git`, which does not work offline.
pub(crate) fn install_from_git() -> Done {
    let (commit, home) = (steps::output("git", &["rev-parse", "HEAD"])?, top().join(FROM_GIT));
    install::once(&home, &commit, || {
        let (url, root) = (format!("file://{}", text(&top())), text(&home));
        let install = ["install", "--quiet", "--locked", "--git", &url, "--rev", &commit];
        let places = ["--root", &root, "--target-dir", "build"];
        install::download(&home, "cargo", &[&install[..], &places, &PROGRAMS].concat())
    })
}

fn run_main_job(prefix: &Path, denies_io_uring: bool) -> Done {
    let _ = std::fs::remove_dir_all(prefix.join("result"));
    let mut loadgen = Command::new(prefix.join("bin/loadgen"));
    let flags = format!("{} {SHORTER}", main_job()?.trim_start_matches(CARGO_RUN));
    loadgen.args(flags.split_whitespace()).current_dir(prefix).stdout(Stdio::null());
    let mut child = match denies_io_uring {
        true => seccomp::spawn_without_io_uring(&mut loadgen)?,
        false => loadgen.spawn().map_err(|error| format!("loadgen: {error}"))?,
    };
    let status = child.wait().map_err(|error| format!("loadgen: {error}"))?;
    let result = std::fs::read_to_string(prefix.join("result/result.json"));
    let result = result.map_err(|_| format!("loadgen left no result: {status}"))?;
    let json: serde_json::Value = serde_json::from_str(&result).map_err(|e| e.to_string())?;
    let io = json["cluster"]["io"].as_str().unwrap_or_default();
    let offered = number(&result, "/throughput/offered_records")?;
    let consumed = number(&result, "/throughput/consumed_records")?;
    println!("    {}, {io}: {consumed} of {offered} records consumed, {status}", text(prefix));
    if !status.success() || consumed != offered || denies_io_uring && io != "epoll" {
        return Err(format!("the main job failed with the programs in {}", text(prefix)));
    }
    Ok(())
}
