//! Runs package managers, and installs each tool once.

use crate::support::isolation;
use crate::support::steps::{self, Done, top};
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use testkit::{Command, environment};

/// A function that installs something that an xtask subcommand needs.
pub(crate) type Tool = Box<dyn Fn() -> Done + Send + Sync>;

/// Wraps an install function as a `Tool`, and discards the value that it returns, such as a path.
pub(crate) fn tool<T>(install: impl Fn() -> Result<T, String> + Send + Sync + 'static) -> Tool {
    Box::new(move || install().map(drop))
}

/// Installs the tools concurrently. A failure is only printed: the tests that need the tool report
/// it as a skip or as an error.
pub(crate) fn all(tools: &[Tool]) {
    std::thread::scope(|scope| {
        for tool in tools {
            scope.spawn(|| tool().unwrap_or_else(|why| println!("    Not installed: {why}")));
        }
    });
}

/// Runs a package manager in `dir`. Its output appears only in the error.
pub(crate) fn download(dir: &Path, program: &str, args: &[&str]) -> Done {
    let shown = format!("{program} {}", args.join(" "));
    if isolation::is_entered() {
        return Err(format!("{shown} needs the network; add its tool to scripts/src/needs.rs"));
    }
    let mut command = Command::installer(program);
    let output = command.args(args).current_dir(dir).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Err(format!("{shown} failed: {}{}", cause(&text), proxy_remedy()))
}

/// The first line that reports an error, because a backtrace may follow it, or else the last line.
fn cause(output: &str) -> &str {
    let mut lines = output.lines().map(str::trim).filter(|line| !line.is_empty());
    let error = lines.clone().find(|line| line.to_ascii_lowercase().contains("error"));
    error.or_else(|| lines.next_back()).unwrap_or_default()
}

fn proxy_remedy() -> String {
    let ignored = std::env::vars_os().find(|(name, _)| environment::is_proxy(name));
    let ignored = ignored.filter(|_| std::env::var_os(environment::INSTALL_PROXY).is_none());
    ignored.map_or_else(String::new, |(name, _)| {
        format!(
            " (installers ignore {}; if downloads need a proxy, set {})",
            name.display(),
            environment::INSTALL_PROXY
        )
    })
}

/// Runs `install` unless it has already succeeded for `home` with the same `pins` (a text that
/// identifies the versions). Concurrent callers wait until it has finished, because a second
/// installation would overwrite libraries that a program has mapped.
///
/// After xtask has entered network isolation, nothing can be downloaded, so a missing tool returns
/// the error of the earlier attempt to install it.
pub(crate) fn once(home: &Path, pins: &str, install: impl FnOnce() -> Done) -> Done {
    once_if(!isolation::is_entered(), home, pins, install)
}

fn once_if(may_install: bool, home: &Path, pins: &str, install: impl FnOnce() -> Done) -> Done {
    let failed = |error: std::io::Error| format!("{}: {error}", home.display());
    std::fs::create_dir_all(home).map_err(failed)?;
    let lock = File::open(home).map_err(failed)?;
    lock.lock().map_err(failed)?;
    let (marker, last_error) = (home.join("installed"), home.join("install-error"));
    if steps::read(&marker).is_ok_and(|installed| installed == pins) {
        return Ok(());
    }
    let name = home.strip_prefix(top()).unwrap_or(home).display();
    if !may_install {
        let unknown = || format!("{name} is not installed; add it to scripts/src/needs.rs");
        return Err(steps::read(&last_error).unwrap_or_else(|_| unknown()));
    }
    println!("    Installing {name}");
    let _ = std::fs::remove_file(&marker);
    install().inspect_err(|why| drop(steps::write(&last_error, why)))?;
    steps::write(&marker, pins)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
    use std::time::Duration;

    #[test]
    fn concurrent_jobs_share_one_complete_installation_and_a_failed_one_is_repeated() {
        let temporary = testkit::temp_dir();
        let home = temporary.path().to_owned();
        assert_eq!(
            once_if(true, &home, "1", || Err("no network".to_owned())),
            Err("no network".to_owned())
        );
        let (started, finished) = (AtomicU32::new(0), AtomicU32::new(0));
        let install = || {
            started.fetch_add(1, SeqCst);
            std::thread::sleep(Duration::from_millis(50));
            finished.fetch_add(1, SeqCst);
            Ok(())
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    once_if(true, &home, "1", install).unwrap();
                    assert_eq!(finished.load(SeqCst), 1);
                });
            }
        });
        assert_eq!(started.load(SeqCst), 1);
    }

    #[test]
    fn install_failure_reports_the_error_line_of_the_output_and_not_the_backtrace() {
        assert_eq!(
            cause("info: x\nerror: no toolchain\n\n  0: <unknown>\n"),
            "error: no toolchain"
        );
        assert_eq!(cause("Reading\nE: no such package\n\n"), "E: no such package");
    }

    #[test]
    fn tool_is_reinstalled_when_its_pinned_version_changes_but_never_while_tests_run() {
        let temporary = testkit::temp_dir();
        let home = temporary.path().to_owned();
        let refused = || Err("refused".to_owned());
        assert!(once_if(false, &home, "1", || Ok(())).unwrap_err().contains("is not installed"));
        once_if(true, &home, "1", || Ok(())).unwrap();
        once_if(false, &home, "1", refused).unwrap();
        assert_eq!(once_if(true, &home, "2", refused), refused());
        assert_eq!(once_if(false, &home, "2", || Ok(())), refused());
        assert_eq!(once_if(false, &home, "1", || Ok(())), refused());
    }
}
