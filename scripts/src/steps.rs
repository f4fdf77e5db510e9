//! Running commands and saying so.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Instant;

pub(crate) type Done = Result<(), String>;

/// The checkout's top.
pub(crate) fn top() -> PathBuf {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR"));
    scripts.parent().expect("scripts lies in the checkout").to_owned()
}

/// Runs a command at the checkout's top with its output shown.
pub(crate) fn run(program: &str, args: &[&str]) -> Done {
    let shown = format!("{program} {}", args.join(" "));
    println!("==> {shown}");
    let start = Instant::now();
    let status = Command::new(program)
        .args(args)
        .current_dir(top())
        .stdin(Stdio::null())
        .status()
        .map_err(|error| format!("{shown}: {error}"))?;
    if !status.success() {
        return Err(format!("{shown} failed: {status}"));
    }
    println!("    {:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// The tests of this check have built every program.
static PROGRAMS_ARE_BUILT: AtomicBool = AtomicBool::new(false);

/// Says that the tests have built every program just now.
pub(crate) fn keep_programs() {
    PROGRAMS_ARE_BUILT.store(true, Relaxed);
}

/// Builds the programs of these packages in target/debug. Not in a check, where they are there: for a few packages alone
/// cargo chooses other features of dependencies than for all, and would build the broker once more for each choice.
pub(crate) fn build_programs(packages: &[&str]) -> Done {
    if PROGRAMS_ARE_BUILT.load(Relaxed) {
        return Ok(());
    }
    let packages = packages.iter().flat_map(|package| ["-p", package]);
    run("cargo", &["build", "--quiet", "--bins"].into_iter().chain(packages).collect::<Vec<_>>())
}

/// Builds what is measured, and what measures, in target/release: always the same packages, for the same reason.
pub(crate) fn build_released() -> Done {
    let packages = ["-p", "weir", "-p", "loadgen", "-p", "benches"];
    run("cargo", &[&["build", "--release", "--quiet", "--bins"], &packages[..]].concat())
}

/// Lets a script be run.
pub(crate) fn make_executable(script: &Path) -> Done {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("{}: {error}", script.display()))
}

/// Installs one of Debian's packages, where that can be done.
pub(crate) fn install_debian(package: &str) -> bool {
    let install = format!("apt-get install -y {package}");
    works("sh", &["-c", &format!("{install} || {{ apt-get update && {install}; }}")])
}

/// Runs a command quietly; true if it succeeded.
pub(crate) fn works(program: &str, args: &[&str]) -> bool {
    let silent = Command::new(program)
        .args(args)
        .current_dir(top())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    silent.is_ok_and(|status| status.success())
}

/// The Rust files below a directory, in order.
pub(crate) fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() && name != "target" && !name.to_string_lossy().starts_with('.') {
            found.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Where a program that is started later can listen; another port each time. It is below those that the kernel gives to
/// connections, one of which could take it first.
pub(crate) fn free_address() -> Result<String, String> {
    const PORTS: std::ops::Range<u32> = 15_000..20_000;
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = || std::process::id() % 100 * 50 + TRIED.fetch_add(1, Relaxed);
    let any = |_| format!("127.0.0.1:{}", PORTS.start + next() % PORTS.len() as u32);
    let free = PORTS.map(any).find(|address| std::net::TcpListener::bind(address).is_ok());
    free.ok_or_else(|| format!("no port of {PORTS:?} is free"))
}
