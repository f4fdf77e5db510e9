//! Decodes Avro with the writer's schema.
//!
//! A union becomes its value, bytes become base64, and a decimal becomes an exact number. Other
//! logical types keep the number or string that stores them.

use crate::branches::{Branches, Step};
use crate::json::{self, DEPTH_MAX, Document, Output};
use crate::source::Source;
use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::ResolvedSchema;
use apache_avro::types::Value;
use apache_avro::{AvroResult, BigDecimal, Decimal, Schema as Type, util, validator};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The memory that the library may allocate for one key or value.
const VALUE_BYTES_MAX: usize = 64 << 20;
/// The attributes of a schema that affect the encoding.
const KEYS: &str = "type name namespace fields items values symbols size precision scale";
/// Printing a decimal takes quadratic time.
const DECIMAL_BYTES_MAX: usize = 256;
const DECIMAL_SCALE_MAX: usize = 1000;

/// A schema with its names resolved, so that the cost of a record does not follow the schema's size.
/// The types are never freed, because a worker keeps its schemas until it exits.
pub(crate) struct Schema {
    root: &'static Type,
    names: ResolvedSchema<'static>,
    reader: GenericDatumReader<'static>,
}

/// Accepts every name. Producers such as Debezium use names that the specification forbids.
struct AnyName;

impl validator::SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl validator::SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// The library keeps the first value of each of these settings for the whole process.
fn configure_library() {
    util::max_allocation_bytes(VALUE_BYTES_MAX);
    // A level of recursive data passes through a union, a name and a record.
    util::max_decode_recursion_depth(3 * DEPTH_MAX);
    let _ = validator::set_schema_name_validator(Box::new(AnyName));
    let _ = validator::set_schema_namespace_validator(Box::new(AnyName));
    let _ = validator::set_enum_symbol_name_validator(Box::new(AnyName));
    let _ = validator::set_record_field_name_validator(Box::new(AnyName));
}

/// Removes what reading with the writer's schema does not need. Registries accept defaults, aliases,
/// logical types and repeated definitions that the library would reject.
fn simplify(schema: &mut Json, namespace: &str, defined: &mut BTreeSet<String>) {
    if let Json::Array(items) = schema {
        return items.iter_mut().for_each(|item| simplify(item, namespace, defined));
    }
    let mut namespace = namespace.to_owned();
    if let (Some(kind @ ("record" | "error" | "enum" | "fixed")), Some(name)) =
        (schema["type"].as_str(), schema["name"].as_str())
    {
        let (space, name) = name
            .rsplit_once('.')
            .unwrap_or((schema["namespace"].as_str().unwrap_or(&namespace), name));
        let full_name = format!("{space}.{name}");
        namespace = space.to_owned();
        if !defined.insert(full_name.clone()) {
            *schema = full_name.into();
        } else if kind == "error" {
            schema["type"] = "record".into();
        }
    }
    if let Some(object) = schema.as_object_mut() {
        object.retain(|key, value| match key.as_str() {
            "logicalType" => value == "decimal",
            key => KEYS.split(' ').any(|kept| kept == key),
        });
        object.values_mut().for_each(|value| simplify(value, &namespace, defined));
    }
}

fn describe(error: apache_avro::Error) -> String {
    match error.details() {
        Details::MemoryAllocation { .. } => {
            format!("the data would take more than {} MiB", VALUE_BYTES_MAX >> 20)
        }
        Details::DecodeRecursionLimit { .. } => {
            format!("the data is nested more than {DEPTH_MAX} deep")
        }
        _ => format!("the data is not valid Avro: {error}"),
    }
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Source]) -> Result<Self, String> {
        configure_library();
        let (mut fields, mut defined) = (Vec::new(), BTreeSet::new());
        for text in references.iter().map(|source| source.text.as_str()).chain([text]) {
            let mut schema = serde_json::from_str(text)
                .map_err(|error| format!("the schema is not JSON: {error}"))?;
            simplify(&mut schema, "", &mut defined);
            fields.push(json!({ "name": format!("schema{}", fields.len()), "type": schema }));
        }
        // The references and the schema are the fields of one record, which defines every name.
        let all = Type::parse(json!({ "type": "record", "name": "all-schemas", "fields": fields }));
        let invalid = |error| format!("the schema is invalid: {error}");
        let all: &Type = Box::leak(Box::new(all.map_err(invalid)?));
        let Type::Record(record) = all else { unreachable!("the parsed schema is a record") };
        let root = &record.fields.last().expect("the schema is the last field").schema;
        let names = || ResolvedSchema::new(all).map_err(invalid);
        let reader = GenericDatumReader::builder(root).resolved_writer_schemata(names()?).build();
        Ok(Self { root, names: names()?, reader: reader.map_err(invalid)? })
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<Document, String> {
        let value = self.read(payload)?;
        let (output, branches) = Default::default();
        let mut printer = Printer { schema: self, output, branches };
        printer.put(&value, self.root)?;
        Ok(Document { json: printer.output.finish(), branches: printer.branches.finish() })
    }

    fn read(&self, mut payload: &[u8]) -> Result<Value, String> {
        match self.root {
            // Confluent's serializers omit the length of top-level bytes, also with a logical type.
            Type::Bytes => Ok(Value::Bytes(payload.to_vec())),
            Type::Decimal(_) if self.root.name().is_none() => {
                Decimal::new(payload).map(Value::Decimal).map_err(describe)
            }
            _ => match self.reader.read_value(&mut payload).map_err(describe)? {
                value if payload.is_empty() => Ok(value),
                _ => Err(format!("{} bytes follow the Avro data", payload.len())),
            },
        }
    }

    /// The definition of a type that is given by its name, and otherwise the type itself.
    fn resolve<'a>(&self, of: &'a Type) -> &'a Type {
        match of {
            Type::Ref { name } => self.names.get_names().get(name).copied().unwrap_or(of),
            _ => of,
        }
    }
}

/// Walks a value beside its type, which has the scale of each decimal and the name of each branch.
struct Printer<'a> {
    schema: &'a Schema,
    output: Output,
    branches: Branches<'a>,
}

impl<'a> Printer<'a> {
    fn put(&mut self, value: &'a Value, of: &'a Type) -> Result<(), String> {
        match (value, self.schema.resolve(of)) {
            (Value::Null, _) => self.output.put("null"),
            (Value::Boolean(value), _) => self.output.serialize(value),
            (Value::Int(value), _) => self.output.serialize(value),
            (Value::Long(value), _) => self.output.serialize(value),
            (Value::Float(value), _) => self.output.put(&json::float(*value)),
            (Value::Double(value), _) => self.output.put(&json::float(*value)),
            (Value::String(text) | Value::Enum(_, text), _) => self.output.serialize(text),
            (Value::Bytes(bytes) | Value::Fixed(_, bytes), _) => {
                self.output.serialize(&STANDARD.encode(bytes))
            }
            (Value::Decimal(value), Type::Decimal(of)) => {
                self.output.put(&decimal(value, of.scale)?)
            }
            (Value::Union(index, value), Type::Union(of)) => {
                let chosen = of.variants().get(*index as usize);
                let chosen = self.schema.resolve(chosen.ok_or("a union has no such branch")?);
                self.branches.add(chosen, of.variants().iter().map(|one| self.schema.resolve(one)));
                self.put(value, chosen)
            }
            (Value::Array(items), Type::Array(of)) => {
                self.put_all(["[", "]"], items.iter().map(|item| (None, item, &*of.items)))
            }
            (Value::Map(entries), Type::Map(of)) => {
                let mut entries: Vec<_> =
                    entries.iter().map(|(key, value)| (Some(key), value, &*of.types)).collect();
                entries.sort_by_key(|(key, _, _)| *key);
                self.put_all(["{", "}"], entries.into_iter())
            }
            (Value::Record(fields), Type::Record(of)) => {
                let fields = fields.iter().zip(&of.fields);
                self.put_all(
                    ["{", "}"],
                    fields.map(|((name, value), of)| (Some(name), value, &of.schema)),
                )
            }
            _ => Err("a value does not match its type".to_owned()),
        }
    }

    fn put_all(
        &mut self,
        [open, close]: [&str; 2],
        items: impl Iterator<Item = (Option<&'a String>, &'a Value, &'a Type)>,
    ) -> Result<(), String> {
        self.output.put(open)?;
        for (index, (name, value, of)) in items.enumerate() {
            self.output.put(if index == 0 { "" } else { "," })?;
            if let Some(name) = name {
                self.output.serialize(name)?;
                self.output.put(":")?;
            }
            self.branches.path.push(name.map_or(Step::Index(index), |name| Step::Field(name)));
            self.put(value, of)?;
            self.branches.path.pop();
        }
        self.output.put(close)
    }
}

fn decimal(value: &Decimal, scale: usize) -> Result<String, String> {
    let is_short =
        Vec::try_from(value).is_ok_and(|bytes: Vec<u8>| bytes.len() <= DECIMAL_BYTES_MAX);
    if !is_short || scale > DECIMAL_SCALE_MAX {
        return Err(format!(
            "a decimal exceeds {DECIMAL_BYTES_MAX} bytes or a scale of {DECIMAL_SCALE_MAX}"
        ));
    }
    Ok(BigDecimal::new(value.clone().into(), scale as i64).to_plain_string())
}
