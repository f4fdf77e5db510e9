//! Converts a `result.json` of format 1. Later formats differ only in fields that have a default.

use serde_json::{Map, Value, json};

const NOTE: &str = "This result has format 1, which records neither the machine's memory and load \
    nor the disk writes and retries; they appear as 0. loadgen's CPU usage over time is its mean.";

/// Returns the result with the fields of the current format. `empty` is a result without figures.
pub(super) fn from_format_1(mut result: Value, empty: Value) -> Option<Value> {
    let number = |pointer| result.pointer(pointer)?.as_f64();
    let loadgen_cores = number("/resources/loadgen/cpu_s")? / number("/measured_s")?.max(1e-9);
    let record_bytes = number("/batches/records")? * number("/throughput/record_bytes")?;
    let producers = number("/environment/cores")?.min(number("/options/partitions")?) as u64;
    result["batches"]["compression_ratio"] =
        (record_bytes / number("/batches/bytes")?.max(1.0)).into();
    result["lag"] = lag_of(&result);
    for sample in result["series"].as_array_mut()? {
        let sample = sample.as_object_mut()?;
        let (p99_ms, lag) = (sample.remove("ack_p99_ms")?, sum(sample.get("lag_records")?));
        let converted = json!({
            "produce_p99_ms": p99_ms, "loadgen_cores": loadgen_cores,
            "lag_records": Vec::from_iter(lag), "lag_committed_records": [],
        });
        sample.extend(converted.as_object()?.clone());
    }
    let options = result["options"].as_object()?.iter().map(option);
    result["options"] = options.collect::<Map<_, _>>().into();
    if result["options"]["producers"].is_null() {
        result["options"]["producers"] = producers.into();
    }
    result["options"]["arrivals"] = "constant".into();
    result["verdict"] = match result["verdict"].as_str()? {
        "Fine" => "fine",
        "Interrupted" => "interrupted",
        _ => "INVALID RUN",
    }
    .into();
    result["notes"].as_array_mut()?.push(NOTE.into());
    if let Some(broker) = result["resources"]["broker"].as_object_mut() {
        broker.insert("disk_write_bytes".to_owned(), 0.into());
    }
    add_missing(&mut result, empty);
    Some(result)
}

/// Format 1 has one consumer group, and lists its lag for each partition.
fn lag_of(result: &Value) -> Value {
    let samples = result["series"].as_array().into_iter().flatten();
    let samples: Vec<_> = samples.filter(|sample| sum(&sample["lag_records"]).is_some()).collect();
    let measured = || samples.iter().filter(|sample| sample["at_s"].as_f64() > Some(0.0));
    let group = json!({
        "group": 0, "trend": "unknown",
        "max_records": measured().filter_map(|sample| sum(&sample["lag_records"])).max(),
        "max_time_ms": measured().filter_map(|one| one["lag_time_max_ms"].as_f64()).reduce(f64::max),
    });
    json!({
        "interval_s": 1.0, "samples": samples.len(), "samples_measured": measured().count(),
        "groups": Vec::from_iter(samples.first().map(|_| group)),
        "end_records": sum(&result["lag"]["end_records"]), "drain_s": result["lag"]["drain_s"],
    })
}

fn sum(list: &Value) -> Option<i64> {
    list.as_array()?.iter().filter_map(Value::as_i64).reduce(i64::saturating_add)
}

/// Format 1 stores the fields of a Rust type, where later formats store flags.
fn option((name, value): (&String, &Value)) -> (String, Value) {
    let value = match (name.as_str(), value["secs"].as_f64(), value.as_str()) {
        (_, Some(seconds), _) => {
            json!(format!("{}s", seconds + value["nanos"].as_f64().unwrap_or(0.0) / 1e9))
        }
        ("acks", _, Some("None")) => json!("0"),
        ("acks", _, Some("Leader")) => json!("1"),
        ("acks", _, Some("All")) => json!("all"),
        ("rate", ..) if value == 0 => json!("max"),
        ("rate" | "record_size", ..) => json!(value.to_string()),
        _ => value.clone(),
    };
    (name.replace('_', "-"), value)
}

fn add_missing(stored: &mut Value, defaults: Value) {
    let (Value::Object(stored), Value::Object(defaults)) = (stored, defaults) else { return };
    for (name, default) in defaults {
        add_missing(stored.entry(name).or_insert_with(|| default.clone()), default);
    }
}
