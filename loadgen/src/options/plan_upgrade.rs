//! Converts a `plan.json` of format 1, so that all other code knows only the current format.
//!
//! Format 1 gained fields without a new version number, so each step tests for the field that it
//! supplies.

use super::client_flags::client_flags;
use serde_json::{Value, json};

/// Plans without a `recommended` design store these defaults like inputs. They must not fix a
/// variable of the search.
const STORED_DEFAULTS: [&str; 9] = [
    "--node-cores=8",
    "--node-memory=32000000000",
    "--node-disk=2000000000000",
    "--node-disk-iops=12000",
    "--node-disk-rate=300000000",
    "--node-disk-rate=500000000",
    "--node-network=390000000",
    "--node-network=1250000000",
    "--follower-fetching=false",
];
/// Plans without a `model_version` store this default like an input.
const STORED_REPLICA_LIMIT: &str = "--node-partitions=4000";
/// The runs with these names used the workload unchanged, as those named `baseline` do.
const UNCHANGED_RUNS: [&str; 3] = ["light", "half", "three quarters"];
/// A plan without `validation` was rejected if its CPU prediction had a larger relative error.
const CPU_ERROR_MAX: f64 = 0.2;

/// Returns the plan with the inputs and measurements of the current format. `upgrade_notes` has the
/// changes that the user should know of.
pub(super) fn from_format_1(mut plan: Value) -> Result<Value, String> {
    if plan.get("measured").is_none() && plan["runs"].is_array() {
        nest_measurements(&mut plan);
    }
    let mut measured = plan["measured"].take();
    let has_runs =
        measured["runs"].as_array().is_some_and(|runs| runs.iter().all(Value::is_object));
    let has_cluster = measured["cluster"].is_object() || measured["cluster"].is_null();
    if !(has_runs && has_cluster && measured["shape"].is_object()) {
        return Err("the measurements are incomplete; omit --from to measure again".to_owned());
    }
    if measured["options"].is_null() {
        add_options_and_steps(&mut measured, &plan);
    }
    add_counts_and_sizes(&mut measured);
    if !measured["calibration"].is_null() && plan.get("recommended").is_none() {
        adopt_calibration(&mut measured, &plan["demands_s"]);
    }
    let has_validation = plan["validation"].as_object().is_some_and(|all| !all.is_empty());
    measured["failed_validation"] = (!has_validation && has_failed_validation(&measured)).into();
    for run in runs_mut(&mut measured) {
        let name = run["name"].as_str().unwrap_or_default();
        if UNCHANGED_RUNS.iter().any(|prefix| name.starts_with(prefix)) {
            run["name"] = format!("baseline, {name}").into();
        }
    }
    plan["measured"] = measured;
    convert_inputs(&mut plan);
    Ok(plan)
}

/// The strings of a JSON array.
pub(super) fn words(list: &Value) -> impl Iterator<Item = &str> {
    items(list).filter_map(Value::as_str)
}

fn items(list: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn runs_mut(measured: &mut Value) -> impl Iterator<Item = &mut Value> {
    measured["runs"].as_array_mut().into_iter().flatten()
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}

/// The first plans have their measurements at the top level, and their inputs only in `command`.
fn nest_measurements(plan: &mut Value) {
    let is_input = |flag: &str| {
        let others = "--target-rate --peak-factor --retention --objective --copies --failures";
        flag.starts_with("--node-") || others.split(' ').any(|name| name == flag)
    };
    let command: Vec<&str> = words(&plan["command"]).flat_map(|word| word.splitn(2, '=')).collect();
    let inputs = command.windows(2).filter(|pair| is_input(pair[0]));
    let asked: Value = inputs.map(|pair| pair.join("=")).collect();
    let mut measured = json!({
        "embedded": plan["options"]["bootstrap-server"].is_null(), "shape": plan["shape"],
        "knee": number(&plan["knee_records_per_s"]), "runs": plan["runs"], "checked": plan["check"],
    });
    for run in runs_mut(&mut measured).filter_map(Value::as_object_mut) {
        run.entry("is_valid").or_insert(true.into());
    }
    (plan["asked"], plan["measured"]) = (asked, measured);
}

fn add_options_and_steps(measured: &mut Value, plan: &Value) {
    // The options of a plan that was derived from another one did not measure anything.
    let is_derived = words(&plan["command"]).any(|word| word.starts_with("--from"));
    let own = plan["options"].as_object().filter(|_| !is_derived);
    measured["options"] = own.cloned().unwrap_or_default().into();
    let step = |rung: &Value| json!({ "rate": rung[0], "end_to_end_p99_ms": rung[1], "is_sustained": rung[2] });
    measured["steps"] = items(&measured["ladder"]).map(step).collect();
    let about = |name: &str| items(&measured["about"]).find(|row| row[0] == name)?[1].as_str();
    let cores = about("machine").and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    // Such a plan marks a calibration by a CPU share of 0 for further replicas.
    if about("production").is_some() && measured["shape"]["further_copy"] == 0.0 {
        measured["calibration"] = 1.0.into();
    }
    measured["cluster"]["machine_cores"] = cores.into();
}

fn add_counts_and_sizes(measured: &mut Value) {
    if measured["fleet"].is_null() {
        // A count that the user did not give is null.
        let count = |name: &str| measured["options"][name].as_f64().filter(|count| *count > 0.0);
        let partitions = count("partitions").unwrap_or(12.0) * count("topics").unwrap_or(1.0);
        let cores = measured["cluster"]["machine_cores"].as_f64().unwrap_or(2.0);
        let producers = count("producers").unwrap_or(cores.min(partitions));
        let consumers = count("consumers").unwrap_or(producers);
        measured["fleet"] =
            json!({ "partitions": partitions, "producers": producers, "consumers": consumers });
    }
    if measured["shape"]["record_bytes"].is_null() {
        let is_half =
            |run: &&Value| run["name"].as_str().is_some_and(|name| name.starts_with("half"));
        let half = items(&measured["runs"]).rfind(is_half);
        let compression = half.map_or(1.0, |run| number(&run["compression"]));
        let wire_bytes = number(&measured["shape"]["wire_bytes"]);
        measured["shape"]["record_bytes"] = (wire_bytes * compression).round().into();
    }
}

/// Gives the runs the CPU time that the plan had scaled to a production cluster. `costs_s` has the
/// seconds per record, MB in, produce request, fetch, MB out and second.
fn adopt_calibration(measured: &mut Value, costs_s: &Value) {
    for run in runs_mut(measured) {
        let [records, bytes, requests, fetches, bytes_out] =
            ["records", "bytes", "requests", "fetches", "bytes_out"].map(|name| number(&run[name]));
        let work = [records, bytes / 1e6, requests, fetches, bytes_out / 1e6, 1.0];
        let cores = items(costs_s).zip(work).map(|(cost_s, amount)| number(cost_s) * amount);
        (run["cores"], run["disk_bytes"]) = (cores.sum::<f64>().into(), 0.0.into());
    }
    measured["cluster"]["software"] = "the software of the production cluster".into();
}

fn has_failed_validation(measured: &Value) -> bool {
    let runs = || items(&measured["runs"]);
    let has_cpu =
        measured["calibration"].is_null() && runs().any(|run| number(&run["cores"]) > 0.0);
    let invalid = runs().filter(|run| run["is_valid"] != true).count();
    let miss = measured["checked"]["miss"].as_f64();
    miss.map_or(has_cpu, |miss| miss.abs() > CPU_ERROR_MAX) || 4 * invalid > runs().count()
}

/// Removes the defaults that the plan stores like inputs, and adds the flags of its producers.
fn convert_inputs(plan: &mut Value) {
    let (has_search, has_model) =
        (plan.get("recommended").is_some(), plan.get("model_version").is_some());
    let was_typed = |flag: &str| {
        words(&plan["command"]).any(|word| word.split('=').next() == flag.split('=').next())
    };
    let (dropped, mut asked): (Vec<String>, Vec<String>) = words(&plan["asked"])
        .filter(|flag| has_model || *flag != STORED_REPLICA_LIMIT || was_typed(flag))
        .map(str::to_owned)
        .partition(|flag| !has_search && STORED_DEFAULTS.contains(&&**flag) && !was_typed(flag));
    if !has_search {
        asked.extend(client_flags(&plan["measured"]["options"]));
    }
    let note = format!(
        "These stored inputs equal an earlier release's defaults, and fix no variable unless you repeat them: {}",
        dropped.join(" ")
    );
    plan["upgrade_notes"] = Vec::from_iter((!dropped.is_empty()).then_some(note)).into();
    plan["asked"] = asked.into();
}
