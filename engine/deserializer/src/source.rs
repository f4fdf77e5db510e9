//! The text of a schema that another schema refers to.

/// The text of a schema, and the name by which another schema refers to it.
pub(crate) struct Source {
    pub(crate) name: String,
    pub(crate) text: String,
}
