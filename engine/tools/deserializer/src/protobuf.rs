//! Decodes Protobuf to its standard JSON mapping, with the schema's own field names, every default
//! value, and 64-bit integers as numbers.

use crate::json::Output;
use crate::source::Source;
use crate::{protobuf_built_in, protobuf_reserved};
use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use prost_reflect::{
    DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions,
};
use protox::file::{File, FileResolver, GoogleFileResolver};
use std::cell::OnceCell;
use std::collections::BTreeMap;

const ROOT: &str = "weir-root.proto";
/// The well-known types whose standard JSON cannot express every value, such as an `Any` of a type
/// outside the schema.
const PARTIAL: [&str; 4] = ["Any", "Duration", "FieldMask", "Timestamp"];

pub(crate) struct Schema {
    standard: FileDescriptor,
    /// The same file, in which the types of `PARTIAL` are ordinary messages.
    plain: OnceCell<Option<FileDescriptor>>,
}

/// The text of each file by its name. No import is ever read from the disk.
struct Files(BTreeMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        // An import that supplies only options can be empty. A missing type fails where it is used.
        let text = match self.0.get(name) {
            Some(text) => protobuf_reserved::remove(text),
            None => protobuf_built_in::text(name).unwrap_or_default(),
        };
        let mut file = FileDescriptorProto::from(File::from_source(name, &text)?);
        (file.options, file.service, file.extension) = (None, Vec::new(), Vec::new());
        file.message_type.iter_mut().for_each(simplify_message);
        file.enum_type.iter_mut().for_each(simplify_enum);
        Ok(file.into())
    }
}

/// Custom options do not affect the encoding, and their definitions may be missing.
fn drop_custom(options: Option<&mut Vec<UninterpretedOption>>) {
    let is_standard = |option: &UninterpretedOption| {
        option.aggregate_value.is_none() && option.name.iter().all(|part| !part.is_extension)
    };
    options.into_iter().for_each(|options| options.retain(is_standard));
}

fn simplify_message(message: &mut DescriptorProto) {
    drop_custom(message.options.as_mut().map(|all| &mut all.uninterpreted_option));
    for field in &mut message.field {
        drop_custom(field.options.as_mut().map(|all| &mut all.uninterpreted_option));
    }
    message.extension.clear();
    message.extension_range.iter_mut().for_each(|range| range.options = None);
    message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
    message.nested_type.iter_mut().for_each(simplify_message);
    message.enum_type.iter_mut().for_each(simplify_enum);
}

fn simplify_enum(of: &mut EnumDescriptorProto) {
    drop_custom(of.options.as_mut().map(|all| &mut all.uninterpreted_option));
    of.value.iter_mut().for_each(|value| value.options = None);
}

/// Reads one of the zigzag varints between the schema ID and the message.
fn read_index(payload: &mut &[u8]) -> Result<usize, String> {
    let index = decode_varint(payload).ok().filter(|zigzag| zigzag % 2 == 0);
    let index = index.and_then(|zigzag| usize::try_from(zigzag / 2).ok());
    index.ok_or_else(|| "the message indexes are invalid".to_owned())
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Source]) -> Result<Self, String> {
        let files = references.iter().map(|source| (source.name.clone(), source.text.clone()));
        let files = Files(files.chain([(ROOT.to_owned(), text.to_owned())]).collect());
        let mut compiler = protox::Compiler::with_file_resolver(files);
        compiler.open_file(ROOT).map_err(|error| format!("the schema is invalid: {error}"))?;
        let standard =
            compiler.descriptor_pool().get_file_by_name(ROOT).expect("the file was opened");
        Ok(Self { standard, plain: OnceCell::new() })
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, String> {
        let printed = match print(&read(&self.standard, payload)?) {
            // An I/O error is a limit of the output.
            Err(error) if !error.is_io() => {
                match self.plain.get_or_init(|| self.with_plain_types()) {
                    Some(plain) => print(&read(plain, payload)?),
                    None => Err(error),
                }
            }
            printed => printed,
        };
        printed.map_err(|error| error.to_string())
    }

    /// The library recognizes a well-known type by its name, so this renames them.
    fn with_plain_types(&self) -> Option<FileDescriptor> {
        let mut files: Vec<_> =
            self.standard.parent_pool().file_descriptor_protos().cloned().collect();
        for file in &mut files {
            let is_standard = file.package() == "google.protobuf";
            for message in &mut file.message_type {
                if is_standard && PARTIAL.contains(&message.name()) {
                    message.name.get_or_insert_default().push('_');
                }
                rename_field_types(message);
            }
        }
        let mut pool = DescriptorPool::new();
        pool.add_file_descriptor_protos(files).ok()?;
        pool.get_file_by_name(ROOT)
    }
}

fn rename_field_types(message: &mut DescriptorProto) {
    for name in message.field.iter_mut().filter_map(|field| field.type_name.as_mut()) {
        if name.strip_prefix(".google.protobuf.").is_some_and(|name| PARTIAL.contains(&name)) {
            name.push('_');
        }
    }
    message.nested_type.iter_mut().for_each(rename_field_types);
}

/// The message that the indexes select. No index means the first message of the file.
fn select(file: &FileDescriptor, payload: &mut &[u8]) -> Result<MessageDescriptor, String> {
    const MISSING: &str = "the schema has no message with the record's indexes";
    let count = read_index(payload)?;
    let first = if count == 0 { 0 } else { read_index(payload)? };
    let mut message = file.messages().nth(first).ok_or(MISSING)?;
    for _ in 1..count {
        // Java's serializer counts only declared messages. Others count the entries of maps too.
        let index = read_index(payload)?;
        let declared = message.child_messages().filter(|one| !one.is_map_entry()).nth(index);
        let child = declared.or_else(|| message.child_messages().nth(index));
        message = child.ok_or(MISSING)?;
    }
    Ok(message)
}

fn read(file: &FileDescriptor, mut payload: &[u8]) -> Result<DynamicMessage, String> {
    DynamicMessage::decode(select(file, &mut payload)?, payload)
        .map_err(|error| format!("the data is not valid Protobuf: {error}"))
}

fn print(message: &DynamicMessage) -> Result<String, serde_json::Error> {
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false)
        .stringify_64_bit_integers(false);
    let mut output = Output::default();
    message.serialize_with_options(&mut serde_json::Serializer::new(&mut output), &options)?;
    Ok(output.finish())
}
