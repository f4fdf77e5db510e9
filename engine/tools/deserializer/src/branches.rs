//! Names the branch of each Avro union whose value does not show it.

use apache_avro::Schema as Type;
use serde_json::json;

/// Further branches are omitted at this size. The data itself is still decoded.
const BYTES_MAX: usize = 1 << 20;

/// One step of the path to a value.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    Field(&'a str),
    Index(usize),
}

/// Collects the members of a JSON object that maps JSON Pointers to the names of types.
#[derive(Default)]
pub(crate) struct Branches<'a> {
    /// The path to the value that is being printed.
    pub(crate) path: Vec<Step<'a>>,
    members: String,
    is_truncated: bool,
}

/// The Avro name and the JSON type of a type that is not a reference.
fn classify(of: &Type) -> (&'static str, &'static str) {
    match of {
        Type::Boolean => ("boolean", "boolean"),
        Type::Int => ("int", "number"),
        Type::Long => ("long", "number"),
        Type::Float => ("float", "number"),
        Type::Double => ("double", "number"),
        Type::Decimal(_) => ("bytes", "number"),
        Type::Bytes => ("bytes", "string"),
        Type::Fixed(_) => ("fixed", "string"),
        Type::String => ("string", "string"),
        Type::Enum(_) => ("enum", "string"),
        Type::Array(_) => ("array", "array"),
        Type::Map(_) => ("map", "object"),
        Type::Record(_) => ("record", "object"),
        _ => ("null", "null"),
    }
}

impl Branches<'_> {
    /// Adds the chosen branch if another one has the same JSON type, or if both are named types.
    pub(crate) fn add<'t>(&mut self, chosen: &Type, all: impl Iterator<Item = &'t Type>) {
        let (kind, json_type) = classify(chosen);
        let mut alike = all
            .filter(|one| classify(one).1 == json_type || one.name().and(chosen.name()).is_some());
        if self.is_truncated || alike.nth(1).is_none() {
            return;
        }
        let steps = self.path.iter().map(|step| match step {
            Step::Field(name) => format!("/{}", name.replace('~', "~0").replace('/', "~1")),
            Step::Index(index) => format!("/{index}"),
        });
        let name = chosen.name().map_or_else(|| kind.to_owned(), ToString::to_string);
        let mut member = format!(",{}:{}", json!(steps.collect::<String>()), json!(name));
        if self.members.len() + member.len() > BYTES_MAX {
            self.is_truncated = true;
            member = format!(r#","truncated":"the branches exceed {} MiB""#, BYTES_MAX >> 20);
        }
        self.members += &member;
    }

    /// The JSON object, unless it is empty.
    pub(crate) fn finish(self) -> Option<String> {
        self.members.strip_prefix(',').map(|members| format!("{{{members}}}"))
    }
}
