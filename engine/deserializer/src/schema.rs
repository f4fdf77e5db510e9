//! A schema of any of the registry's three types, ready to decode data.

use crate::json::{self, DEPTH_MAX};
use crate::source::Source;
use crate::{avro, protobuf};

pub(crate) enum Schema {
    Avro(Box<avro::Schema>),
    Protobuf(protobuf::Schema),
    /// The data is JSON, which needs no schema to be read and is not validated.
    Json,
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
            "JSON" => Ok(Self::Json),
            _ => Err(format!("the schema type {kind:?} is not AVRO, PROTOBUF or JSON")),
        }
    }

    pub(crate) fn format(&self) -> &'static str {
        match self {
            Self::Avro(_) => "avro",
            Self::Protobuf(_) => "protobuf",
            Self::Json => "json-schema",
        }
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, String> {
        match self {
            Self::Avro(schema) => schema.decode(payload),
            Self::Protobuf(schema) => schema.decode(payload),
            Self::Json => json::compact(payload),
        }
    }
}
