//! The JSON of one record on the page, which is truncated and deserialized.

use super::fields::offset;
use crate::records::decoding::DecodedRecord;
use crate::ui::scan::Query;
use crate::ui::state::Console;
use client::ConsumedRecord;
use deserializer::{Deserializer, Outcome};
use serde_json::{Value, json};

/// The page gets at most this much of each record. An export has all of it.
const VALUE_BYTES: usize = 16 * 1024;
const KEY_BYTES: usize = 1024;
const HEADERS: usize = 32;

pub(super) fn preview(
    console: &Console,
    query: &Query,
    partition: i32,
    record: &ConsumedRecord,
    decoded: &DecodedRecord,
) -> Value {
    let part = |bytes: &Option<Vec<u8>>, outcome: &Outcome, deserializer, bytes_max| {
        let mut part = payload(bytes.as_deref(), bytes_max);
        let schema = bytes.as_deref().and_then(deserializer::split_schema_id);
        match (outcome, schema) {
            (Some(Ok(decoded)), _) => {
                part["decoded"] = payload(Some(decoded.json.as_bytes()), VALUE_BYTES);
                part["decoded"]["format"] = json!(decoded.format);
                part["decoded"]["schema_id"] = json!(decoded.schema_id);
                if let Some(branches) = &decoded.branches {
                    part["decoded"]["branches"] = payload(Some(branches.as_bytes()), VALUE_BYTES);
                }
            }
            (Some(Err(why)), _) => part["error"] = json!(why),
            (None, Some((id, _)))
                if console.registry.is_none() && deserializer == Deserializer::Auto =>
            {
                part["error"] = json!(format!(
                    "this may be schema {id} of a registry; start weir ui with --schema-registry"
                ));
            }
            (None, _) => {}
        }
        part
    };
    let mut key = part(&record.key, &decoded.key, query.deserializers[0], KEY_BYTES);
    if let Some(why) = &decoded.key_doubt {
        key["decoded"]["doubt"] = json!(why);
    }
    let headers = record.headers.iter().take(HEADERS).map(|(key, value)| {
        let key = &key[..key.floor_char_boundary(KEY_BYTES)];
        json!({ "key": key, "value": payload(value.as_deref(), KEY_BYTES) })
    });
    json!({
        "partition": partition,
        "offset": offset(Some(record.offset)),
        "timestamp_ms": record.timestamp_ms,
        "key": key,
        "value": part(&record.value, &decoded.value, query.deserializers[1], VALUE_BYTES),
        "headers": headers.collect::<Value>(),
        "header_count": record.headers.len(),
    })
}

/// The start of the bytes: as `text` if they are UTF-8 without NUL, and otherwise as `hex`.
fn payload(bytes: Option<&[u8]>, bytes_max: usize) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let mut payload = json!({ "bytes": bytes.len(), "truncated": bytes.len() > bytes_max });
    match str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')) {
        Some(text) => payload["text"] = json!(text[..text.floor_char_boundary(bytes_max)]),
        None => {
            let hex: String =
                bytes.iter().take(bytes_max).map(|byte| format!("{byte:02x}")).collect();
            payload["hex"] = json!(hex);
        }
    }
    payload
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_truncated_between_characters_and_binary_ones_are_hex() {
        let text = json!({ "bytes": 5, "truncated": true, "text": "aé" });
        assert_eq!(payload(Some("aéé".as_bytes()), 4), text);
        let binary = json!({ "bytes": 3, "truncated": true, "hex": "61ff" });
        assert_eq!(payload(Some(b"a\xff\x00"), 2), binary);
        assert_eq!(payload(Some(b""), 2), json!({ "bytes": 0, "truncated": false, "text": "" }));
        assert_eq!(payload(None, 2), Value::Null);
    }
}
