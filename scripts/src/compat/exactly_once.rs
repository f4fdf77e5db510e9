//! Runs a transactional read-process-write job with confluent-kafka while its workers and the
//! broker are killed. The `history` program then checks the operations that the clients recorded.

use crate::support::steps::{self, Done, top};
use crate::tools::python;

/// Kills the transactional job's workers and the broker for `seconds` seconds, then checks the
/// operations that the clients recorded for violations of exactly-once processing.
pub(crate) fn run(seconds: u64, seed: u64) -> Done {
    println!("==> exactly once, kills for {seconds} s, seed {seed}");
    let python = match python::CLIENTS.interpreter() {
        Ok(python) => python,
        Err(why) => {
            println!("    skipped: the exactly-once job: {why}");
            return Ok(());
        }
    };
    steps::build_programs(&["weir", "sim"])?;
    let home = top().join("target/compat").join(format!("exactly-once-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&home);
    let text = |path: std::path::PathBuf| path.display().to_string();
    let (weir, checker) =
        (text(top().join("target/debug/weir")), top().join("target/debug/history"));
    let script = text(top().join("engine/testing/system/compat/exactly_once.py"));
    let (data, history) = (text(home.clone()), text(home.with_extension("jsonl")));
    let (seconds, seed) = (seconds.to_string(), seed.to_string());
    steps::run(&python, &[&script, &weir, &data, &history, &seconds, &seed])?;
    steps::run(&text(checker), &[&history])?;
    let _ = std::fs::remove_dir_all(&home);
    let _ = std::fs::remove_file(home.with_extension("jsonl"));
    Ok(())
}
