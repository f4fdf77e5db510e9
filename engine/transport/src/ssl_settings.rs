//! Access to the `ssl.*` settings and their files, with error texts that hold no secret.

use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

/// The settings of one listener or one client.
pub(crate) type Properties = BTreeMap<String, String>;

/// The settings that name a file or a directory.
pub(crate) const LOCATIONS: [&str; 6] = [
    "ssl.keystore.location",
    "ssl.truststore.location",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.crl.location",
];
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Returns the value of a setting. An empty value counts as unset.
pub(crate) fn get<'p>(properties: &'p Properties, name: &str) -> Option<&'p str> {
    properties.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// A setting whose value is PEM text, or the path of a file.
#[derive(Clone, Copy)]
pub(crate) struct Source<'p> {
    pub(crate) name: &'static str,
    pub(crate) value: &'p str,
}

impl<'p> Source<'p> {
    /// Returns the first of these settings that has a value.
    pub(crate) fn first(properties: &'p Properties, names: &[&'static str]) -> Option<Self> {
        names.iter().find_map(|&name| Some(Self { name, value: get(properties, name)? }))
    }

    /// Names the setting for an error message, with its value only if that is a path.
    pub(crate) fn label(self) -> String {
        if LOCATIONS.contains(&self.name) && !may_be_key_material(self.value) {
            format!("{}={}", self.name, self.value.escape_debug())
        } else {
            self.name.to_owned()
        }
    }

    /// Parses the setting's inline text, or the content of the file that it names. An error message
    /// starts with the setting's name, and its path if it has one.
    pub(crate) fn parse<T>(
        self,
        parser: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<T, String> {
        let parsed = self.content().and_then(|content| parser(&content));
        parsed.map_err(|reason| format!("{}: {reason}", self.label()))
    }

    fn content(self) -> Result<Vec<u8>, String> {
        if !LOCATIONS.contains(&self.name) {
            return Ok(self.value.as_bytes().to_vec());
        }
        if may_be_key_material(self.value) {
            return Err(
                "the value is not the path of a file (it is not shown, because it may be a key); \
                        give a path, or put PEM text in ssl.keystore.key, \
                        ssl.keystore.certificate.chain or ssl.truststore.certificates"
                    .to_owned(),
            );
        }
        let unreadable =
            |error| format!("the file cannot be read: {error}; check its path and permissions");
        let metadata = std::fs::metadata(self.value).map_err(unreadable)?;
        let kind = metadata.file_type();
        if !(kind.is_file() || kind.is_fifo()) || metadata.len() > FILE_BYTES_MAX {
            return Err("the path must name a file of at most 64 MiB".to_owned());
        }
        let bytes = properties::read_file_or_pipe(self.value).map_err(unreadable)?;
        // No binary store starts with a byte order mark, so this changes only PEM text.
        properties::text_file::unmarked(&bytes).map(Vec::from)
    }
}

/// Whether a value that should be a path resembles PEM, base64 or hexadecimal text instead.
fn may_be_key_material(value: &str) -> bool {
    let mut runs = value.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c));
    let is_encoded = |run: &str| {
        run.len() >= 40 && (!run.contains('/') || run.matches(char::is_uppercase).count() >= 8)
    };
    let is_suspect = value.len() > 255 || value.contains("-BEGIN") || runs.any(is_encoded);
    is_suspect && !Path::new(value).exists()
}

/// The advertised host of a listener between nodes. The checks of a keystore find it among the
/// `ssl.*` settings.
pub(crate) const NODE_HOST: &str = "weir.node.host";
/// The principals among which the certificate's must stay, in the syntax of `super.users`.
pub(crate) const NODE_PRINCIPALS: &str = "weir.node.principals";

/// Whether `ssl.endpoint.identification.algorithm` enables host name verification. For this setting
/// alone, an empty value differs from no value: it turns the verification off.
pub(crate) fn verifies_host_name(properties: &Properties) -> Result<bool, String> {
    let name = "ssl.endpoint.identification.algorithm";
    match properties.get(name).map(|value| value.trim().to_ascii_lowercase()).as_deref() {
        None | Some("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(_) => Err(format!(
            "{name}: the value is not supported; use https, or an empty value to turn host name verification off"
        )),
    }
}
