//! The text of a schema and of its references, as the registry returned them.

use serde::{Deserialize, Serialize};

/// The text of a schema, and the name by which another schema refers to it.
#[derive(Deserialize, Serialize)]
pub(crate) struct Source {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// Everything that is needed to parse one schema.
#[derive(Deserialize, Serialize)]
pub(crate) struct Sources {
    /// The registry's `schemaType`.
    pub(crate) kind: String,
    pub(crate) text: String,
    pub(crate) references: Vec<Source>,
}
