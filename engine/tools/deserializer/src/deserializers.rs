//! The deserializers that a user can select, and their results.

use crate::json;

/// A deserialized key or value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// `avro`, `protobuf`, `json-schema`, or the name of a numeric deserializer.
    pub format: &'static str,
    /// The ID of its schema in the registry.
    pub schema_id: Option<u32>,
    /// JSON on one line.
    pub json: String,
    /// A JSON object with the type of each ambiguous Avro union, by the JSON Pointer of its value.
    pub branches: Option<String>,
}

/// The result for one key or value: `None` if no deserializer applies, and the reason if one fails.
pub type Outcome = Option<Result<Decoded, String>>;

/// How to read a key or value. The numbers are big-endian, as Kafka's serializers write them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the numeric ones are Kafka's deserializers")]
pub enum Deserializer {
    /// With a registry, deserializes what starts with a schema ID. Other bytes stay as they are.
    #[default]
    Auto,
    /// The bytes stay as they are.
    Bytes,
    Short,
    Int,
    Long,
    Float,
    Double,
}

impl Deserializer {
    /// Every deserializer.
    pub const ALL: [Self; 7] =
        [Self::Auto, Self::Bytes, Self::Short, Self::Int, Self::Long, Self::Float, Self::Double];

    /// The name in flags and queries.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["auto", "bytes", "short", "int", "long", "float", "double"][self as usize]
    }

    /// The deserializer with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }

    /// Deserializes a key or value, if this deserializer is numeric.
    pub(crate) fn number(self, bytes: &[u8]) -> Outcome {
        let json = match self {
            Self::Auto | Self::Bytes => return None,
            Self::Short => bytes.try_into().map(|bytes| i16::from_be_bytes(bytes).to_string()),
            Self::Int => bytes.try_into().map(|bytes| i32::from_be_bytes(bytes).to_string()),
            Self::Long => bytes.try_into().map(|bytes| i64::from_be_bytes(bytes).to_string()),
            Self::Float => bytes.try_into().map(|bytes| json::float(f32::from_be_bytes(bytes))),
            Self::Double => bytes.try_into().map(|bytes| json::float(f64::from_be_bytes(bytes))),
        };
        let format = self.name();
        Some(
            json.map(|json| Decoded { format, schema_id: None, json, branches: None }).map_err(
                |_| format!("{} bytes are not the size of the type {format}", bytes.len()),
            ),
        )
    }
}

/// Reads a key of 4 or 8 bytes as an integer if its first byte is a sign extension, with which no
/// text starts.
#[must_use]
pub fn guess_integer(bytes: &[u8]) -> Option<Decoded> {
    bytes.first().filter(|first| [0, 0xff].contains(*first))?;
    [Deserializer::Int, Deserializer::Long].into_iter().find_map(|one| one.number(bytes)?.ok())
}

/// Splits bytes in the registry's wire format into the schema ID and the payload. A registry
/// assigns no ID 0, so a small integer of 8 bytes is not mistaken for that format.
#[must_use]
pub fn split_schema_id(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), payload)).filter(|(id, _)| *id > 0)
}
