//! Checks that a test replays each recorded seed.

use crate::support::steps::{self, rust_files, top};
use testkit::seeds::{FAILED_SEEDS, failed_seeds};

pub(crate) fn complaints() -> Result<Vec<String>, String> {
    let files = ["engine", "loadgen"].into_iter().flat_map(|dir| rust_files(&top().join(dir)));
    let sources = files.map(|path| steps::read(&path)).collect::<Result<String, _>>()?;
    let calls = failed_seeds()?.into_keys().map(|simulation| format!("run_seeds({simulation:?}"));
    let missing = calls.filter(|call| !sources.contains(call));
    Ok(missing.map(|call| format!("{FAILED_SEEDS}: no test calls {call}, ..)")).collect())
}
