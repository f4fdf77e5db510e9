//! Formats consumed records: byte for byte in a pipe or file, and escaped on a terminal.

use super::decoding::DecodedRecord;
use super::flags::{ConsumeFlags, Field};
use super::json_output::{self, put_number};
use super::template::{Part, Template};
use crate::view::Format;
use client::ConsumedRecord;
use model::text::printable;

/// A terminal shows at most this much of one key, value or header.
const TEXT_BYTES_SHOWN: usize = 64 * 1024;
const BINARY_BYTES_SHOWN: usize = 256;

/// How the flags format each record.
pub(super) struct Layout {
    /// `None` means JSON.
    template: Option<Template>,
    is_terminal: bool,
    shows_null: bool,
}

impl Layout {
    pub(super) fn new(flags: &ConsumeFlags, is_terminal: bool) -> Self {
        let template = || flags.format_string.clone().unwrap_or_else(|| template_of(flags));
        let template = (flags.format != Format::Json).then(template);
        Self { template, is_terminal, shows_null: flags.show_null }
    }

    /// Appends one record to `out`.
    pub(super) fn put_record(
        &self,
        out: &mut Vec<u8>,
        (topic, partition): (&str, i32),
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
    ) {
        let Some(template) = &self.template else {
            return json_output::put_record(out, (topic, partition), record, decoded);
        };
        let [key, value] = decoded.shown(record);
        let length = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64);
        for part in &template.0 {
            match part {
                Part::Literal(bytes) => out.extend_from_slice(bytes),
                Part::Topic => self.put(out, Some(topic.as_bytes())),
                Part::Partition => put_number(out, partition.into()),
                Part::Offset => put_number(out, record.offset),
                Part::Timestamp => put_number(out, record.timestamp_ms),
                Part::Key => self.put(out, key),
                Part::KeyLength => put_number(out, length(key)),
                Part::Value => self.put(out, value),
                Part::ValueLength => put_number(out, length(value)),
                Part::HeaderCount => put_number(out, record.headers.len() as i64),
                Part::Headers => {
                    for (index, (key, value)) in record.headers.iter().enumerate() {
                        out.extend((index > 0).then_some(b','));
                        self.put(out, Some(key.as_bytes()));
                        out.push(b'=');
                        self.put(out, value.as_deref());
                    }
                }
            }
        }
    }

    fn put(&self, out: &mut Vec<u8>, bytes: Option<&[u8]>) {
        let bytes = bytes.or(self.shows_null.then_some(b"NULL"));
        match self.is_terminal {
            true => out.extend_from_slice(for_terminal(bytes).as_bytes()),
            false => out.extend_from_slice(bytes.unwrap_or_default()),
        }
    }
}

/// The layout of `--print`, `--key-separator` and `--no-newline`.
fn template_of(flags: &ConsumeFlags) -> Template {
    let mut template = Template::default();
    for field in &flags.print {
        template.0.push(match field {
            Field::Topic => Part::Topic,
            Field::Partition => Part::Partition,
            Field::Offset => Part::Offset,
            Field::Timestamp => Part::Timestamp,
            Field::Key => Part::Key,
            Field::Headers => Part::Headers,
        });
        template.push_literal(b"\t");
    }
    if let Some(separator) = &flags.key_separator {
        template.0.push(Part::Key);
        template.push_literal(separator.as_bytes());
    }
    template.0.push(Part::Value);
    if !flags.no_newline {
        template.push_literal(b"\n");
    }
    template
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
        let template = Template::parse(r"%k\t%s%h").ok();
        let layout = Layout { template, is_terminal: true, shows_null: true };
        let record = ConsumedRecord {
            offset: 0,
            timestamp_ms: 0,
            is_log_append_time: false,
            key: None,
            value: Some(b"\x1b".to_vec()),
            headers: vec![("\n".to_owned(), Some(b"\r".to_vec()))],
        };
        let mut out = Vec::new();
        layout.put_record(&mut out, ("t", 0), &record, &DecodedRecord::default());
        assert_eq!(out, b"NULL\t\\u{1b}\\n=\\r");
    }
}
