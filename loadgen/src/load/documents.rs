//! Structured payloads that other applications can parse: a sample order as JSON, Avro or Protobuf,
//! with its schema.

use model::varint::{put_signed, put_unsigned, unsigned_bytes};
use runtime::random::Random;
use std::io::Write as _;

/// The serialization format of a record value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Avro,
    Protobuf,
}

const STATES: [&str; 4] = ["created", "paid", "sent", "cancelled"];

/// The sample document. Its `note` pads the value to the requested record size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order<'n> {
    id: u64,
    created_unix_ms: i64,
    customer: u64,
    state: &'static str,
    total: f64,
    note: &'n str,
}

impl<'n> Order<'n> {
    /// Generates a random order with an empty note.
    pub(crate) fn random(random: &mut Random, created_unix_ms: i64) -> Self {
        Self {
            id: random.next_u64() >> 11,
            created_unix_ms,
            customer: random.below(1_000_000),
            state: STATES[random.below(STATES.len() as u64) as usize],
            total: random.below(1_000_000) as f64 / 100.0,
            note: "",
        }
    }

    /// Returns the order with this note, which must be ASCII without quotes.
    pub(crate) fn with_note(self, note: &'n str) -> Self {
        Self { note, ..self }
    }
}

impl Format {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
        }
    }

    /// The body of the request that registers this format's schema with a schema registry.
    pub(crate) fn registration(self) -> String {
        let (kind, schema) = match self {
            Self::Json => ("JSON", JSON_SCHEMA),
            Self::Avro => ("AVRO", AVRO_SCHEMA),
            Self::Protobuf => ("PROTOBUF", PROTOBUF_SCHEMA),
        };
        serde_json::json!({ "schemaType": kind, "schema": schema }).to_string()
    }

    /// The prefix that lets registry-aware deserializers find a value's schema: a zero byte and the
    /// schema ID.
    pub(crate) fn prefix(self, schema_id: u32) -> Vec<u8> {
        let mut prefix = vec![0];
        prefix.extend_from_slice(&schema_id.to_be_bytes());
        if self == Self::Protobuf {
            // The message index, which selects the schema's first message.
            prefix.push(0);
        }
        prefix
    }

    /// Appends the encoded order to `out`.
    pub(crate) fn put(self, out: &mut Vec<u8>, order: &Order<'_>) {
        match self {
            Self::Json => {
                let Order { id, created_unix_ms, customer, state, total, note } = order;
                let _ = write!(
                    out,
                    "{{\"id\":{id},\"created_at\":{created_unix_ms},\"customer\":\"c{customer}\",\"state\":\"{state}\",\
                     \"total\":{total:.2},\"note\":\"{note}\"}}"
                );
            }
            Self::Avro => {
                let text = |out: &mut Vec<u8>, text: &str| {
                    put_signed(out, text.len() as i64);
                    out.extend_from_slice(text.as_bytes());
                };
                put_signed(out, order.id as i64);
                put_signed(out, order.created_unix_ms);
                text(out, &format!("c{}", order.customer));
                text(out, order.state);
                out.extend_from_slice(&order.total.to_le_bytes());
                text(out, order.note);
            }
            Self::Protobuf => {
                // A field's tag holds its number and its wire type: 0 for a varint, 1 for eight
                // bytes, 2 for length-delimited bytes.
                let text = |out: &mut Vec<u8>, number: u8, text: &str| {
                    out.push(number << 3 | 2);
                    put_unsigned(out, text.len() as u64);
                    out.extend_from_slice(text.as_bytes());
                };
                out.push(1 << 3);
                put_unsigned(out, order.id);
                out.push(2 << 3);
                put_unsigned(out, order.created_unix_ms as u64);
                text(out, 3, &format!("c{}", order.customer));
                text(out, 4, order.state);
                out.push(5 << 3 | 1);
                out.extend_from_slice(&order.total.to_le_bytes());
                text(out, 6, order.note);
            }
        }
    }

    /// The length of the padding field `note` at which the encoded sample document takes `bytes` in
    /// total.
    pub(crate) fn note_bytes(
        self,
        order: &Order<'_>,
        bytes: usize,
        scratch: &mut Vec<u8>,
    ) -> usize {
        scratch.clear();
        self.put(scratch, &order.with_note(""));
        let left = bytes.saturating_sub(scratch.len());
        // A longer note needs a longer length prefix. The empty note already accounts for one byte
        // of the prefix.
        let more = match self {
            Self::Json => 0,
            Self::Avro => unsigned_bytes(left as u64 * 2) - 1,
            Self::Protobuf => unsigned_bytes(left as u64) - 1,
        };
        left.saturating_sub(more)
    }
}

const AVRO_SCHEMA: &str = r#"{"type":"record","name":"Order","namespace":"loadgen","fields":[{"name":"id","type":"long"},{"name":"created_at","type":{"type":"long","logicalType":"timestamp-millis"}},{"name":"customer","type":"string"},{"name":"state","type":"string"},{"name":"total","type":"double"},{"name":"note","type":"string"}]}"#;
const JSON_SCHEMA: &str = r#"{"$schema":"http://json-schema.org/draft-07/schema#","title":"Order","type":"object","properties":{"id":{"type":"integer"},"created_at":{"type":"integer"},"customer":{"type":"string"},"state":{"type":"string"},"total":{"type":"number"},"note":{"type":"string"}},"required":["id","created_at","customer","state","total","note"]}"#;
const PROTOBUF_SCHEMA: &str = "syntax = \"proto3\";\npackage loadgen;\n\nmessage Order {\n  int64 id = 1;\n  int64 created_at = 2;\n  string customer = 3;\n  string state = 4;\n  double total = 5;\n  string note = 6;\n}\n";

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: Order<'static> =
        Order { id: 300, created_unix_ms: 1, customer: 7, state: "paid", total: 1.5, note: "ab" };

    #[test]
    fn sample_order_encodes_to_the_expected_json_avro_and_protobuf_bytes() {
        let mut json = Vec::new();
        Format::Json.put(&mut json, &ORDER);
        let read: serde_json::Value = serde_json::from_slice(&json).unwrap();
        let expected = serde_json::json!({"id": 300, "created_at": 1, "customer": "c7", "state": "paid",
            "total": 1.5, "note": "ab"});
        assert_eq!(read, expected);
        // The expected bytes are derived from the Avro and Protobuf specifications.
        let total = 1.5f64.to_le_bytes();
        let mut avro = Vec::new();
        Format::Avro.put(&mut avro, &ORDER);
        let expected = [&[0xd8, 4, 2, 4][..], b"c7", &[8], b"paid", &total, &[4], b"ab"].concat();
        assert_eq!(avro, expected);
        let mut protobuf = Vec::new();
        Format::Protobuf.put(&mut protobuf, &ORDER);
        let fields = [&[8, 0xac, 2, 16, 1, 26, 2][..], b"c7", &[34, 4], b"paid", &[41], &total];
        assert_eq!(protobuf, [&fields.concat()[..], &[50, 2], b"ab"].concat());
        assert_eq!(Format::Avro.prefix(258), [0, 0, 0, 1, 2]);
        assert_eq!(Format::Protobuf.prefix(1), [0, 0, 0, 0, 1, 0]);
    }

    #[test]
    fn document_has_the_requested_size() {
        let text = "word ".repeat(5000);
        let mut scratch = Vec::new();
        for format in [Format::Json, Format::Avro, Format::Protobuf] {
            for bytes in [150, 300, 1000, 20_000] {
                let note = &text[..format.note_bytes(&ORDER, bytes, &mut scratch)];
                let mut out = Vec::new();
                format.put(&mut out, &Order { note, ..ORDER });
                assert!(bytes - out.len() <= 1, "{format:?} of {bytes}: {}", out.len());
            }
            assert_eq!(format.note_bytes(&ORDER, 5, &mut scratch), 0);
        }
    }
}
