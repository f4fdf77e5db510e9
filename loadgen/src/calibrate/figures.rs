//! Generates the reference page of all figures from the schema of `result.json`.

use crate::calibrate::cases;
use crate::calibrate::link::Counts;
use crate::verdict::result::RunResult;
use serde_json::Value;
use testkit::reference_page::{self, code};

const LEAD: &str = "The summary, the reports and the timeline show these fields of `result.json`. \
    `series` is the timeline, which `series.jsonl` repeats. The last column names the cases of \
    [`loadgen selftest --accuracy`](../loadgen/methodology.md#accuracy) that compare a figure with \
    its known value. Every histogram has the fields under `HISTOGRAM`.\n\n";
const HISTOGRAM: &str = "LatencyFound";

/// The name of the type that a schema refers to, also inside a list or an option.
fn referred(schema: &Value) -> Option<&str> {
    let inner = || referred(schema.get("items").or(schema["anyOf"].get(0))?);
    schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()).or_else(inner)
}

fn is_numeric(schema: &Value) -> bool {
    let mut bare = schema.clone();
    bare.as_object_mut().map(|fields| fields.remove("description"));
    ["\"number\"", "\"integer\""].iter().any(|kind| bare.to_string().contains(kind))
}

/// Adds the path and the description of each number and histogram in an object.
fn collect(root: &Value, object: &Value, prefix: &str, rows: &mut Vec<(String, String)>) {
    for (name, field) in object["properties"].as_object().into_iter().flatten() {
        let (path, referred) = (format!("{prefix}{name}"), referred(field));
        if let Some(nested) = referred.filter(|name| *name != HISTOGRAM) {
            collect(root, &root["$defs"][nested], &format!("{path}."), rows);
        } else if referred.is_some() || is_numeric(field) {
            rows.push((path, field["description"].as_str().unwrap_or_default().to_owned()));
        }
    }
}

/// Returns the comma-separated names of the accuracy test cases that check the `result.json` field
/// at `path`, or a field below it.
fn checked_by(path: &str) -> String {
    let is_it = |checked: &str| match path.strip_prefix("HISTOGRAM") {
        Some(field) => checked.starts_with("latency.") && checked.ends_with(field),
        None => format!("{}.", checked.replace(".0", "")).starts_with(&format!("{path}.")),
    };
    let cases = cases::all().into_iter();
    let checking =
        cases.filter(|case| (case.truth)(&Counts::default()).iter().any(|one| is_it(&one.0)));
    checking.map(|case| case.name).collect::<Vec<_>>().join(", ")
}

#[test]
fn every_figure_has_a_definition_on_the_reference_page() {
    let (root, mut rows) = (serde_json::json!(schemars::schema_for!(RunResult)), Vec::new());
    collect(&root, &root, "", &mut rows);
    collect(&root, &root["$defs"][HISTOGRAM], "HISTOGRAM.", &mut rows);
    let undefined: Vec<_> = rows.iter().filter(|row| row.1.is_empty()).map(|row| &row.0).collect();
    assert!(undefined.is_empty(), "these figures need a doc comment: {undefined:?}");
    let rows = rows.into_iter().map(|(path, text)| [code(&path), text, checked_by(&path)]);
    let table = reference_page::table(["Figure", "Definition", "Checked by"], rows);
    reference_page::check("loadgen-figures", "The figures of loadgen", &format!("{LEAD}{table}"));
}
