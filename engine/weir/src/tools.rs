//! `weir inspect` and `weir repair`, which decode, check and repair the data directories of stopped
//! nodes.

use broker::{read_snapshot, read_state_record};
use runtime::{Io, Runtime};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use storage::LeftTails;
use storage::tools::repair::{Mode, Repair};

const EXIT_CORRUPT: u8 = 3;

/// Prints one line, with control characters escaped.
macro_rules! say {
    ($($arg:tt)*) => {
        admin::output::write(format!("{}\n", model::text::printable(&format!($($arg)*))).as_bytes());
    };
}
pub(crate) use say;

pub(crate) fn print_error(what: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "weir: {}", model::text::printable(&what.to_string()));
}

pub(crate) fn on_runtime<T>(body: impl Future<Output = T>) -> Option<T> {
    match Runtime::new(Io::Epoll) {
        Ok(runtime) => Some(runtime.block_on(body).expect("only a simulated runtime stops")),
        Err(error) => {
            print_error(error);
            None
        }
    }
}

/// Decodes and prints storage files, and reports any corruption in them.
pub(crate) fn inspect(files: &[PathBuf], details: bool) -> ExitCode {
    let inspected = on_runtime(async {
        let mut worst = 0;
        for file in files {
            if file.is_dir() {
                print_error(format!(
                    "{}: the path is a directory; specify files, such as superblock.0 or \
                     partitions/*/*.log of a data directory, or check all of them with `weir repair`",
                    file.display()
                ));
                worst = worst.max(1);
                continue;
            }
            match storage::tools::inspect::inspect(file, details).await {
                Ok(inspected) => {
                    let mut lines = inspected.text.lines();
                    say!("{}: {}", file.display(), lines.next().unwrap_or_default());
                    for line in lines {
                        say!("{line}");
                    }
                    for damage in &inspected.defects {
                        say!("  CORRUPT: {damage}");
                        worst = worst.max(EXIT_CORRUPT);
                    }
                }
                Err(error) => {
                    print_error(error);
                    worst = worst.max(1);
                }
            }
        }
        worst
    });
    ExitCode::from(inspected.unwrap_or(1))
}

/// Checks log directories for corruption, and makes the changes that `mode` selects.
pub(crate) fn repair(
    dirs: &[PathBuf],
    only: &[String],
    mode: Mode,
    aborts_undecided: bool,
) -> ExitCode {
    let print = |line: &str| {
        say!("{line}");
    };
    let repaired = on_runtime(
        Repair {
            mode,
            only,
            aborts_undecided,
            print: &print,
            is_hidden: &is_hidden,
            read_snapshot,
            read_state_record,
        }
        .run(dirs),
    );
    match repaired {
        Some(Ok(false)) => ExitCode::SUCCESS,
        Some(Ok(true)) => ExitCode::from(EXIT_CORRUPT),
        Some(Err(error)) => {
            print_error(&error);
            if error.is_full() {
                print_error("the repair needs space for one segment, and can be run again");
            }
            ExitCode::FAILURE
        }
        None => ExitCode::FAILURE,
    }
}

/// Whether the broker ran as another user and left a tail cache that this user cannot read.
#[allow(clippy::disallowed_methods)]
fn is_hidden(dir: &Path, left: &LeftTails) -> bool {
    let user = |path: &Path| std::fs::metadata(path).ok().map(|file| file.uid());
    let broker = user(&dir.join("memory"));
    let is_brokers = |(path, _): &(PathBuf, _)| user(path) == broker;
    broker != user(Path::new("/proc/self")) && left.unusable.iter().any(is_brokers)
}
