//! Runs commands, reports their progress, and finds files.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;
use testkit::Command;

pub(crate) type Done = Result<(), String>;

/// The root directory of the checkout.
pub(crate) fn top() -> PathBuf {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR"));
    scripts.parent().expect("scripts lies in the checkout").to_owned()
}

/// Runs a command in the root of the checkout and shows its output.
pub(crate) fn run(program: &str, args: &[&str]) -> Done {
    run_with_env(program, args, &[])
}

/// Runs a command like [`run`], with additional environment variables.
pub(crate) fn run_with_env(program: &str, args: &[&str], env: &[(&str, &Path)]) -> Done {
    let shown = format!("{program} {}", args.join(" "));
    println!("==> {shown}");
    let start = Instant::now();
    let status = Command::new(program)
        .envs(env.iter().copied())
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

/// Whether the environment has `CI=true`.
pub(crate) fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

/// The last line of a subcommand that succeeds without having checked anything.
pub(crate) const NOTHING_CHECKED: &str = "    Nothing was checked.";

/// Ends a subcommand that cannot run any of its tests on this machine.
pub(crate) fn skip_all(reason: &str) -> Done {
    println!("    skipped: {reason}\n{NOTHING_CHECKED}");
    Ok(())
}

/// Replaces this process with a command line. Returns only on failure, with the error message.
pub(crate) fn exec(line: &[OsString]) -> String {
    let Some((program, args)) = line.split_first() else { return "name a command".to_owned() };
    format!("{}: {}", program.display(), Command::new(program).args(args).exec())
}

/// Set in the environment of a check's jobs: the test build has produced every program.
pub(crate) const PROGRAMS_ARE_BUILT: &str = "WEIR_PROGRAMS_ARE_BUILT";

/// Runs a command at the top of the checkout and returns its standard output, trimmed.
pub(crate) fn output(program: &str, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program);
    let output = command.args(args).current_dir(top()).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        let reported = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} {} failed: {}", args.join(" "), reported.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs a command that must succeed and returns its stdout and stderr.
pub(crate) fn capture(command: &mut Command) -> Result<(String, String), String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (out, errors) = (text(&output.stdout), text(&output.stderr));
    if output.status.success() { Ok((out, errors)) } else { Err(format!("{errors}{out}")) }
}

/// The directory that cargo builds in.
pub(crate) fn target_dir() -> Result<PathBuf, String> {
    let metadata = output("cargo", &["metadata", "--no-deps", "--format-version=1"])?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap_or_default();
    let dir = metadata["target_directory"].as_str().map(PathBuf::from);
    dir.ok_or_else(|| "cargo metadata names no target directory".to_owned())
}

/// Builds the programs of these packages in target/debug, unless a check has already built them.
/// For a subset of packages, cargo selects different dependency features than for the workspace,
/// and would rebuild the broker for each subset.
pub(crate) fn build_programs(packages: &[&str]) -> Done {
    if std::env::var_os(PROGRAMS_ARE_BUILT).is_some() {
        return Ok(());
    }
    let packages = packages.iter().flat_map(|package| ["-p", package]);
    run("cargo", &["build", "--quiet", "--bins"].into_iter().chain(packages).collect::<Vec<_>>())
}

/// Builds the broker and the benchmark tools in target/release. The package set is always the same,
/// so that cargo selects the same features.
pub(crate) fn build_released() -> Done {
    build_released_packages(&["weir", "loadgen", "benches"])
}

/// As `build_released`, for the programs of these packages.
pub(crate) fn build_released_packages(packages: &[&str]) -> Done {
    if std::env::var_os(BENCH_PROGRAMS).is_some() {
        return Ok(());
    }
    let packages: Vec<&str> = packages.iter().flat_map(|package| ["-p", package]).collect();
    run("cargo", &[&["build", "--release", "--quiet", "--bins"], &packages[..]].concat())
}

/// Names a directory with the programs that benchmarks run instead of a release build.
pub(crate) const BENCH_PROGRAMS: &str = "WEIR_BENCH_PROGRAMS";

/// The path of a program that benchmarks run.
pub(crate) fn program(name: &str) -> PathBuf {
    let dir = std::env::var_os(BENCH_PROGRAMS).unwrap_or_else(|| "target/release".into());
    top().join(dir).join(name)
}

pub(crate) fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Writes a file, and creates its directory if necessary.
pub(crate) fn write(path: &Path, text: &str) -> Done {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    created
        .and_then(|()| std::fs::write(path, text))
        .map_err(|error| format!("{}: {error}", path.display()))
}

/// Makes a script executable.
pub(crate) fn make_executable(script: &Path) -> Done {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("{}: {error}", script.display()))
}

/// Runs a command without output and returns whether it succeeded.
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

/// Returns the Rust files under a directory, sorted.
pub(crate) fn rust_files(dir: &Path) -> Vec<PathBuf> {
    files_ending(dir, "rs")
}

/// The files with this extension below a directory, sorted, without build output and hidden files.
pub(crate) fn files_ending(dir: &Path, wanted: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() && name != "target" && !name.to_string_lossy().starts_with('.') {
            found.extend(files_ending(&path, wanted));
        } else if path.extension().is_some_and(|extension| extension == wanted) {
            found.push(path);
        }
    }
    found.sort();
    found
}
