//! Reads a `plan.json`, and its inputs as flags.

use super::plan_upgrade::{self, words};
use super::sizing_upgrade;
use properties::text_file;
use serde_json::{Value, json};
use std::path::Path;

/// The `format_version` of the plans that this loadgen writes.
pub(crate) const FORMAT_VERSION: u64 = 3;
/// The subdirectory with the plan that precedes the measurements.
pub(crate) const PREDICTION_DIR: &str = "00-prediction";

/// Reads a `plan.json`, or the one in a directory, and converts it to the current format.
pub(crate) fn read(path: &Path) -> Result<Value, String> {
    // A plan whose measurements were stopped has only its prediction.
    let inside = [path, &path.join(PREDICTION_DIR)].map(|dir| dir.join("plan.json"));
    let found = inside.iter().find(|file| file.exists()).unwrap_or(&inside[0]);
    let text = text_file::read(if path.is_dir() { found } else { path });
    let plan = text.and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string()));
    let plan = plan.and_then(current);
    plan.map_err(|why| format!("--from {}: {why}", path.display()))
}

fn current(plan: Value) -> Result<Value, String> {
    match plan["format_version"].as_f64().filter(|_| plan["format"] == "weir-loadgen-plan") {
        Some(1.0) => plan_upgrade::from_format_1(plan).map(from_format_2),
        Some(2.0) => Ok(from_format_2(plan)),
        Some(version) if version == FORMAT_VERSION as f64 => Ok(plan),
        Some(version) => Err(format!("the plan has format {version}; use a newer loadgen")),
        None => Err("the file is not a plan.json".to_owned()),
    }
}

/// Format 2 has each missed run as a text without a cause. Its plan counted as contradicted if no
/// load had passed, which is the case if the runs have refined no costs.
fn from_format_2(mut plan: Value) -> Value {
    let all = plan.get_mut("validation").and_then(Value::as_object_mut);
    for found in all.into_iter().flat_map(|all| all.values_mut()).filter(|one| one.is_object()) {
        let cause = if found["factors"].is_null() { "cluster" } else { "unknown" };
        let miss = |reason| json!({ "cause": cause, "reason": reason });
        found["missed"] = words(&found["missed"]).map(miss).collect();
    }
    sizing_upgrade::of_plan(plan)
}

/// Whether the stored field `validated` rests on runs at the planned load. Before format 3, it was
/// also true after runs at a lower load, and after runs that had missed.
pub(crate) fn has_proof(plan: &Value) -> bool {
    let software = plan["software"].as_str().unwrap_or_default().to_lowercase();
    let found = &plan["validation"][&software];
    plan["validated"] == true
        && (plan["proof"] == "validated"
            || found["fraction"].as_f64() >= Some(1.0) && words(&found["missed"]).next().is_none())
}

/// The flags that created a plan. They still apply unless the command line overrides them.
pub(crate) fn flags(path: &Path) -> Result<Vec<String>, String> {
    Ok(words(&read(path)?["asked"]).map(str::to_owned).collect())
}
