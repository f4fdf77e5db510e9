//! Formats consumed records: byte for byte in a pipe or file, and escaped on a terminal.

use super::decoding::DecodedRecord;
use super::flags::{ConsumeFlags, Field};
use super::json;
use crate::view::Format;
use client::ConsumedRecord;
use model::text::printable;

/// A terminal shows at most this much of one key, value or header.
const TEXT_BYTES_SHOWN: usize = 64 * 1024;
const BINARY_BYTES_SHOWN: usize = 256;

/// Appends one record to `out`.
pub(super) fn put_record(
    out: &mut Vec<u8>,
    flags: &ConsumeFlags,
    is_terminal: bool,
    partition: i32,
    record: &ConsumedRecord,
    decoded: &DecodedRecord,
) {
    if flags.format == Format::Json {
        out.extend_from_slice(json::encode(&flags.topic, partition, record, decoded).as_bytes());
        out.push(b'\n');
        return;
    }
    let put = |out: &mut Vec<u8>, bytes: Option<&[u8]>| match is_terminal {
        true => out.extend_from_slice(for_terminal(bytes).as_bytes()),
        false => out.extend_from_slice(bytes.unwrap_or_default()),
    };
    let [key, value] = decoded.shown(record);
    for field in &flags.print {
        match field {
            Field::Partition => out.extend(partition.to_string().bytes()),
            Field::Offset => out.extend(record.offset.to_string().bytes()),
            Field::Timestamp => out.extend(record.timestamp_ms.to_string().bytes()),
            Field::Key => put(out, key),
            Field::Headers => {
                for (index, (key, value)) in record.headers.iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    put(out, Some(key.as_bytes()));
                    out.push(b'=');
                    put(out, value.as_deref());
                }
            }
        }
        out.push(b'\t');
    }
    if let Some(separator) = &flags.key_separator {
        put(out, key);
        out.extend_from_slice(separator.as_bytes());
    }
    put(out, value);
    out.extend((!flags.no_newline).then_some(b'\n'));
}

fn for_terminal(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "(null)".to_owned() };
    let shown_bytes = match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => text.floor_char_boundary(TEXT_BYTES_SHOWN),
        _ => bytes.len().min(BINARY_BYTES_SHOWN),
    };
    let mut shown = String::new();
    for chunk in bytes[..shown_bytes].utf8_chunks() {
        shown += &printable(chunk.valid());
        shown.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    if shown_bytes < bytes.len() {
        shown += &format!("... ({} bytes; redirect the output to get all of them)", bytes.len());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_receives_no_control_characters_and_no_flood() {
        assert_eq!(for_terminal(Some(b"\x1b[2J\xc2\x9b\xff\n")), r"\u{1b}[2J\u{9b}\xff\n");
        assert_eq!(for_terminal(Some("größe".as_bytes())), "größe");
        assert_eq!(for_terminal(None), "(null)");
        let binary: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
        let shown = for_terminal(Some(&binary));
        assert!(shown.len() < 2048 && shown.contains("1048576 bytes"), "{shown}");
        assert!(!shown.contains(char::is_control));
        assert!(!for_terminal(Some("€".repeat(1 << 16).as_bytes())).contains("\\x"));
    }
}
