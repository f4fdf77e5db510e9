//! The JSON form of a record, which `weir consume` prints and `weir produce` reads.
//!
//! A key or value is a string or null. Bytes that are not UTF-8 are in base64, which the field
//! `key_encoding` or `value_encoding` indicates. A deserializer adds the fields of `DERIVED` beside them.

use super::decoding::DecodedRecord;
use crate::view::printable_json;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{ConsumedRecord, Header, NewRecord};
use deserializer::Outcome;
use serde_json::{Map, Value, json};

type Object = Map<String, Value>;

/// The fields that describe a key or value after `key_` or `value_`. `weir produce` ignores them.
const DERIVED: [&str; 5] = ["decoded", "format", "schema_id", "branches", "error"];

/// One line of JSON without its newline. It contains no control characters.
pub(crate) fn encode(
    topic: &str,
    partition: i32,
    record: &ConsumedRecord,
    decoded: &DecodedRecord,
) -> String {
    let header = |(key, value): &Header| {
        format!("{{\"key\":{},{}}}", json!(key), bytes_field("value", value.as_deref()))
    };
    let headers: Vec<String> = record.headers.iter().map(header).collect();
    printable_json(&format!(
        "{{\"topic\":{},\"partition\":{partition},\"offset\":{},\"timestamp\":{},\
         \"timestamp_type\":\"{}\",{},{},\"headers\":[{}]}}",
        json!(topic),
        record.offset,
        json!((record.timestamp_ms >= 0).then_some(record.timestamp_ms)),
        if record.is_log_append_time { "LogAppendTime" } else { "CreateTime" },
        bytes_field("key", record.key.as_deref()) + &derived_fields("key", &decoded.key),
        bytes_field("value", record.value.as_deref()) + &derived_fields("value", &decoded.value),
        headers.join(",")
    ))
}

fn bytes_field(name: &str, bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return format!("\"{name}\":null") };
    match std::str::from_utf8(bytes) {
        Ok(text) => format!("\"{name}\":{}", json!(text)),
        Err(_) => {
            format!("\"{name}\":\"{}\",\"{name}_encoding\":\"base64\"", STANDARD.encode(bytes))
        }
    }
}

fn derived_fields(name: &str, outcome: &Outcome) -> String {
    let values = match outcome {
        None => return String::new(),
        Some(Ok(decoded)) => [
            Some(decoded.json.clone()),
            Some(json!(decoded.format).to_string()),
            decoded.schema_id.map(|id| id.to_string()),
            decoded.branches.clone(),
            None,
        ],
        Some(Err(why)) => [None, None, None, None, Some(json!(why).to_string())],
    };
    let fields = DERIVED.iter().zip(values);
    fields.filter_map(|(field, value)| Some(format!(",\"{name}_{field}\":{}", value?))).collect()
}

/// Reads one line. The fields that it omits keep their values from `defaults`.
pub(super) fn decode(line: &[u8], defaults: NewRecord) -> Result<NewRecord, String> {
    let Value::Object(mut fields) = serde_json::from_slice(line)
        .map_err(|error| format!("invalid JSON at column {}", error.column()))?
    else {
        return Err("expected a JSON object with the field \"value\"".to_owned());
    };
    let mut record = defaults;
    record.value = take_bytes(&mut fields, "value")?
        .ok_or("the field \"value\" is missing; to write each line as it is, omit --format json")?;
    if let Some(key) = take_bytes(&mut fields, "key")? {
        record.key = key;
    }
    if let Some(partition) = take_number(&mut fields, "partition")? {
        record.partition = Some(partition);
    }
    // Only a dump has the type, and its null means that the record has no timestamp.
    if fields.contains_key("timestamp_type") && fields.get("timestamp") == Some(&Value::Null) {
        record.timestamp_ms = NO_TIMESTAMP;
    }
    if let Some(timestamp_ms) = take_number(&mut fields, "timestamp")? {
        record.timestamp_ms = timestamp_ms;
    }
    let mut headers = match fields.remove("headers") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(headers)) => headers.into_iter().map(header).collect::<Result<_, _>>()?,
        Some(_) => return Err(HEADERS_EXPECTED.to_owned()),
    };
    headers.append(&mut record.headers);
    record.headers = headers;
    // These describe where the record was read.
    fields.retain(|name, _| !["topic", "offset", "timestamp_type"].contains(&name.as_str()));
    fields.retain(|name, _| {
        let field = name.strip_prefix("key_").or(name.strip_prefix("value_"));
        !field.is_some_and(|field| DERIVED.contains(&field))
    });
    reject_unknown(&fields).map(|()| record)
}

const NO_TIMESTAMP: i64 = -1;
const HEADERS_EXPECTED: &str =
    "\"headers\" must be an array of objects with a string \"key\" and a \"value\"";

fn header(header: Value) -> Result<Header, String> {
    let Value::Object(mut fields) = header else { return Err(HEADERS_EXPECTED.to_owned()) };
    match (fields.remove("key"), take_bytes(&mut fields, "value")?) {
        (Some(Value::String(key)), Some(value)) => reject_unknown(&fields).map(|()| (key, value)),
        _ => Err(HEADERS_EXPECTED.to_owned()),
    }
}

fn reject_unknown(fields: &Object) -> Result<(), String> {
    fields.keys().next().map_or(Ok(()), |name| Err(format!("unknown field \"{name:.100}\"")))
}

/// The outer `None` is a missing field, and the inner one is null.
fn take_bytes(fields: &mut Object, name: &str) -> Result<Option<Option<Vec<u8>>>, String> {
    let is_base64 = match fields.remove(&format!("{name}_encoding")) {
        None | Some(Value::Null) => false,
        Some(encoding) if encoding == "base64" => true,
        Some(_) => return Err(format!("\"{name}_encoding\" must be \"base64\" or absent")),
    };
    match fields.remove(name) {
        None => Ok(None),
        Some(Value::Null) => Ok(Some(None)),
        Some(Value::String(text)) if is_base64 => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(Some(bytes))),
            Err(_) => Err(format!("\"{name}\" is not valid base64")),
        },
        Some(Value::String(text)) => Ok(Some(Some(text.into_bytes()))),
        // Serializing it again could reorder its keys and round its numbers.
        Some(_) => Err(format!("\"{name}\" must be a string or null; put nested JSON in a string")),
    }
}

fn take_number<T: TryFrom<u64>>(fields: &mut Object, name: &str) -> Result<Option<T>, String> {
    let number = |value: Value| {
        let number = value.as_u64().and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| format!("\"{name}\" must be a whole number of at least 0, or null"))
    };
    fields.remove(name).filter(|value| !value.is_null()).map(number).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_data_nulls_and_repeated_headers_survive_a_round_trip() {
        let samples = [None, Some(Vec::new()), Some((0..=255).collect()), Some("\u{9b}\n".into())];
        for (key, value) in samples.iter().zip(samples.iter().rev()) {
            let (key, value) = (key.clone(), value.clone());
            let headers = vec![("h".to_owned(), key.clone()), ("h".to_owned(), value.clone())];
            let expected = NewRecord { partition: Some(2), timestamp_ms: 9, key, value, headers };
            let NewRecord { key, value, headers, .. } = expected.clone();
            let consumed = ConsumedRecord {
                offset: 5,
                timestamp_ms: 9,
                is_log_append_time: false,
                key,
                value,
                headers,
            };
            let (format, json) = ("avro", "{\"a\":\"\u{9b}\"}".to_owned());
            let value = Some(Ok(deserializer::Decoded {
                format,
                schema_id: Some(1),
                json,
                branches: None,
            }));
            let decoded =
                DecodedRecord { key: Some(Err("why".to_owned())), value, key_doubt: None };
            let line = encode("t", 2, &consumed, &decoded);
            assert!(!line.contains(char::is_control), "{line:?}");
            assert_eq!(decode(line.as_bytes(), NewRecord::default()), Ok(expected));
        }
    }

    #[test]
    fn a_document_that_is_not_a_record_is_rejected() {
        for (line, named) in [
            (r#"{"id":1}"#, "\"value\" is missing"),
            (r#"{"value":"a","kye":"b"}"#, "kye"),
            (r#"{"value":{"id":1}}"#, "nested JSON"),
            (r#"{"value":"*","value_encoding":"base64"}"#, "base64"),
            (r#"{"value":"a","partition":-1}"#, "partition"),
            (r#"{"value":"a","headers":[{"key":"h"}]}"#, "headers"),
            ("[1]", "object"),
            ("{", "invalid JSON"),
        ] {
            let why = decode(line.as_bytes(), NewRecord::default()).unwrap_err();
            assert!(why.contains(named), "{line}: {why}");
        }
    }
}
