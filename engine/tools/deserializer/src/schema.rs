//! A schema of any of the registry's three types, ready to decode data.

use crate::json::{self, DEPTH_MAX, Document};
use crate::source::Source;
use crate::{avro, protobuf};

pub(crate) enum Schema {
    Avro(Box<avro::Schema>),
    Protobuf(protobuf::Schema),
    /// The data is JSON, which needs no schema to be read and is not validated.
    Json,
}

/// The name that the output has for a `schemaType` of the registry.
pub(crate) fn format(kind: &str) -> Result<&'static str, String> {
    match kind {
        "AVRO" => Ok("avro"),
        "PROTOBUF" => Ok("protobuf"),
        "JSON" => Ok("json-schema"),
        _ => Err(format!("the schema type {kind:?} is not AVRO, PROTOBUF or JSON")),
    }
}

impl Schema {
    /// `kind` is the registry's `schemaType`. Each of `references` follows those that it refers to.
    pub(crate) fn parse(kind: &str, text: &str, references: &[Source]) -> Result<Self, String> {
        let texts = || references.iter().map(|source| source.text.as_str()).chain([text]);
        if kind != "PROTOBUF" && texts().any(|text| json::depth(text) > DEPTH_MAX) {
            return Err(format!("the schema is nested more than {DEPTH_MAX} deep"));
        }
        match kind {
            "AVRO" => avro::Schema::parse(text, references).map(Box::new).map(Self::Avro),
            "PROTOBUF" => protobuf::Schema::parse(text, references).map(Self::Protobuf),
            _ => format(kind).map(|_| Self::Json),
        }
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<Document, String> {
        let document = match self {
            Self::Avro(schema) => schema.decode(payload)?,
            Self::Protobuf(schema) => schema.decode(payload)?.into(),
            Self::Json => json::compact(payload)?.into(),
        };
        json::check_escaped_size(&document.json).map(|()| document)
    }
}
