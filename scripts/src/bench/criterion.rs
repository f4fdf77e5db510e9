//! Reads the samples that criterion has stored.

use crate::support::steps::{files_ending, read as read_text};
use serde::Deserialize;
use std::path::Path;

/// One benchmark of a criterion run.
pub(crate) struct Benchmark {
    /// `GROUP/FUNCTION`.
    pub(crate) name: String,
    /// The time of one iteration in each sample.
    pub(crate) samples_ns: Vec<f64>,
}

#[derive(Deserialize)]
struct Id {
    full_id: String,
}

#[derive(Deserialize)]
struct Samples {
    iters: Vec<f64>,
    times: Vec<f64>,
}

fn json<T: for<'de> Deserialize<'de>>(path: &Path) -> Result<T, String> {
    serde_json::from_str(&read_text(path)?).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the benchmarks below a `CRITERION_HOME`, sorted by name. None at all is an error.
pub(crate) fn read(home: &Path) -> Result<Vec<Benchmark>, String> {
    let mut all = Vec::new();
    for path in files_ending(home, "json").iter().filter(|path| path.ends_with("new/sample.json")) {
        let Id { full_id } = json(&path.with_file_name("benchmark.json"))?;
        let Samples { iters, times } = json(path)?;
        let samples_ns = times.iter().zip(iters).map(|(time, iters)| time / iters).collect();
        all.push(Benchmark { name: full_id, samples_ns });
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    if all.is_empty() { Err("criterion left no times".to_owned()) } else { Ok(all) }
}
