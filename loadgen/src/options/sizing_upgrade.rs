//! Converts the option `batch-sizing` in the scenarios and plans of loadgen 0.4.0.
//!
//! Its value `compressed` is what every run does now. Its value `uncompressed` cannot be obeyed, so
//! the user gets a note.

use serde_json::{Map, Value};

const OPTION: &str = "batch-sizing";
const UNCOMPRESSED: &str = "uncompressed";
const CHANGE: &str = "--batch-size now counts compressed bytes, as in the Java client, so \
    compressed batches hold more records";

/// Removes the option from a scenario, unless its value never was valid. Returns a note, if any.
pub(super) fn of_scenario(options: &mut Map<String, Value>) -> Option<String> {
    options.get(OPTION).filter(|value| *value == UNCOMPRESSED || *value == "compressed")?;
    let note = format!("ignoring {OPTION} = \"{UNCOMPRESSED}\", because {CHANGE}");
    (options.remove(OPTION)? == UNCOMPRESSED).then_some(note)
}

/// Removes the flag from the inputs of a plan. If its producers compressed batches that they filled
/// by uncompressed size, the plan gets a note, and its validations no longer apply.
pub(super) fn of_plan(mut plan: Value) -> Value {
    let is_planned_differently =
        plan["options"][OPTION] == UNCOMPRESSED && plan["options"]["compression-type"] != "none";
    let is_other =
        |flag: &Value| !flag.as_str().is_some_and(|it| it.starts_with(&format!("--{OPTION}=")));
    if let Some(asked) = plan["asked"].as_array_mut() {
        asked.retain(is_other);
    }
    // The load of a stored run keeps its own sizing, so that its costs are read correctly.
    if let Some(measured) = plan.get_mut("measured").filter(|one| one.is_object()) {
        let sizing = measured["options"].as_object_mut().and_then(|all| all.remove(OPTION));
        measured["has_uncompressed_batch_size"] = (sizing != Some("compressed".into())).into();
    }
    let validations = plan.get_mut("validation").and_then(Value::as_object_mut);
    for validation in validations.into_iter().flat_map(Map::values_mut) {
        if let Some(clients) = validation.get_mut("clients").and_then(Value::as_array_mut) {
            clients.retain(is_other);
            clients.extend(
                is_planned_differently.then(|| format!("--{OPTION}={UNCOMPRESSED}").into()),
            );
        }
    }
    if is_planned_differently {
        let mut notes = plan["upgrade_notes"].as_array().cloned().unwrap_or_default();
        notes
            .push(format!("The stored plan filled batches by uncompressed size. {CHANGE}.").into());
        plan["upgrade_notes"] = notes.into();
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn upgraded(sizing: &str, codec: &str, flags: &[&str]) -> Value {
        of_plan(json!({
            "options": { OPTION: sizing, "compression-type": codec }, "asked": flags,
            "validation": { "weir": { "clients": flags } },
        }))
    }

    #[test]
    fn plan_keeps_its_validation_only_if_its_batches_are_unchanged() {
        let lz4 = "--compression-type=lz4";
        let same = upgraded("compressed", "lz4", &["--batch-sizing=compressed", lz4]);
        assert_eq!([&same["asked"], &same["validation"]["weir"]["clients"]], [&json!([lz4]); 2]);
        let plain = upgraded("uncompressed", "none", &[]);
        assert_eq!(plain["validation"]["weir"]["clients"], json!([]));
        assert!(same["upgrade_notes"].is_null() && plain["upgrade_notes"].is_null());
        let changed = upgraded("uncompressed", "lz4", &[lz4]);
        assert_ne!(changed["validation"]["weir"]["clients"], changed["asked"]);
        assert!(changed["upgrade_notes"][0].as_str().unwrap().contains("--batch-size"));
    }
}
