//! Reads a `plan.json`, and its inputs as flags.

use super::plan_upgrade::{self, words};
use properties::text_file;
use serde_json::Value;
use std::path::Path;

/// The `format_version` of the plans that this loadgen writes.
pub(crate) const FORMAT_VERSION: u64 = 2;
/// The subdirectory with the plan that precedes the measurements.
pub(crate) const PREDICTION_DIR: &str = "00-prediction";

/// Reads a `plan.json`, or the one in a directory, and converts it to the current format.
pub(crate) fn read(path: &Path) -> Result<Value, String> {
    // A plan whose measurements were stopped has only its prediction.
    let inside = [path, &path.join(PREDICTION_DIR)].map(|dir| dir.join("plan.json"));
    let found = inside.iter().find(|file| file.exists()).unwrap_or(&inside[0]);
    let text = text_file::read(if path.is_dir() { found } else { path });
    let plan = text.and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string()));
    plan.and_then(current).map_err(|why| format!("--from {}: {why}", path.display()))
}

fn current(plan: Value) -> Result<Value, String> {
    match plan["format_version"].as_f64().filter(|_| plan["format"] == "weir-loadgen-plan") {
        Some(1.0) => plan_upgrade::from_format_1(plan),
        Some(version) if version == FORMAT_VERSION as f64 => Ok(plan),
        Some(version) => Err(format!("the plan has format {version}; use a newer loadgen")),
        None => Err("the file is not a plan.json".to_owned()),
    }
}

/// The flags that created a plan. They still apply unless the command line overrides them.
pub(crate) fn flags(path: &Path) -> Result<Vec<String>, String> {
    Ok(words(&read(path)?["asked"]).map(str::to_owned).collect())
}
