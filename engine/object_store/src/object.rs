//! The names, versions and listing entries of objects.

/// The largest object that is read whole.
pub(crate) const WHOLE_BYTES_MAX: usize = 256 << 20;

/// The ETag of an object. Equal bytes may have equal versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version(pub(crate) String);

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The key, relative to the prefix of the store's URL.
    pub key: String,
    /// The size of the object.
    pub bytes: u64,
}

/// Whether a key needs no escaping in a URL or in XML, and stays below its directory as a path.
pub(crate) fn is_valid_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    key.split('/').all(|name| !matches!(name, "" | "." | "..") && name.bytes().all(is_allowed))
}
