//! Reaches an OAuth identity provider: its TLS settings, its `file:` URLs and its key set.

use auth::jaas::Login;
use auth::oauth::{KEY_SET_BYTES_MAX, KeySet, KeySetError};
use http::HttpRequest;
use http::RequestFailure;
use http::proxy::Proxies;
use model::text::redacted;
use percent_encoding::percent_decode_str;
use properties::system_property;
use runtime::blocking::on_thread;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use transport::{Service, ServiceTls};

const FILE_TIMEOUT: Duration = Duration::from_secs(10);
/// The settings that name a client's truststore.
pub(crate) const TRUSTSTORE_SETTINGS: [&str; 4] =
    ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";

/// Fails if the JVM options list the permitted OAuth URLs, and this is not one of them.
pub(crate) fn check_allowed(url: &str) -> Result<(), String> {
    match system_property(ALLOWED_URLS) {
        Some(list) if list.split(',').all(|one| one.trim() != url) => {
            Err(format!("the JVM option {ALLOWED_URLS} does not list this URL; add it there"))
        }
        _ => Ok(()),
    }
}

/// The TLS settings for the provider, which Kafka takes from the `ssl.*` options of the JAAS entry,
/// or else from the JVM. An empty result means the system's truststore.
pub(crate) fn tls_settings(login: &Login) -> BTreeMap<String, String> {
    let mut settings = login.options.clone();
    settings.retain(|name, _| name.starts_with("ssl."));
    with_jvm_truststore(settings)
}

/// Adds the JVM's default truststore to settings that have no truststore.
pub(crate) fn with_jvm_truststore(
    mut settings: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    if !has_truststore(&settings)
        && let Some(location) = system_property("javax.net.ssl.trustStore")
    {
        let password = system_property("javax.net.ssl.trustStorePassword");
        settings.insert("ssl.truststore.location".to_owned(), location);
        settings.extend(password.map(|word| ("ssl.truststore.password".to_owned(), word)));
    }
    settings
}

pub(crate) fn has_truststore(settings: &BTreeMap<String, String>) -> bool {
    let is_set = |name: &&str| settings.get(*name).is_some_and(|value| !value.is_empty());
    TRUSTSTORE_SETTINGS.iter().any(is_set)
}

/// The path of a `file:` URL.
pub(crate) fn file_of(url: &str) -> Option<PathBuf> {
    let (_, path) =
        url.split_once(':').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("file"))?;
    let path = path.strip_prefix("//").unwrap_or(path);
    Some(percent_decode_str(path).decode_utf8_lossy().as_ref().into())
}

fn read_small_file(path: &Path) -> Result<String, String> {
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() || metadata.len() > KEY_SET_BYTES_MAX as u64 {
        return Err("the path is not a regular file of at most 1 MiB".to_owned());
    }
    properties::text_file::read(path)
}

/// Reads a token or a key set without blocking the calling thread.
pub(crate) async fn read_file(path: &Path) -> Result<String, String> {
    let path = path.to_owned();
    let read = on_thread("oauth-file", FILE_TIMEOUT, move || read_small_file(&path)).await;
    read.map_err(|error| error.to_string())?.ok_or("reading the file timed out")?
}

/// The place from which a listener gets its key set.
pub struct KeySetSource {
    url: String,
    location: Location,
}

enum Location {
    File(PathBuf),
    Http(Box<HttpRequest>),
}

impl KeySetSource {
    /// Checks the URL and the TLS options of the listener's JAAS entry. A file must be usable now,
    /// whereas a server may be down.
    ///
    /// # Errors
    /// The message names the cause and the remedy.
    pub fn new(url: &str, login: &Login, proxies: Proxies) -> Result<Self, String> {
        check_allowed(url)?;
        let scheme = url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        let location = match (file_of(url), scheme.as_deref()) {
            (Some(path), _) => {
                let parse = |text: String| KeySet::parse(&text).map_err(|error| error.to_string());
                read_small_file(&path).and_then(parse).map_err(|why| {
                    format!("{}: {why}; name a file with the provider's key set", path.display())
                })?;
                Location::File(path)
            }
            (None, Some("http" | "https")) => {
                let tls = ServiceTls::new(Service::IdentityProvider(login), &tls_settings(login));
                let request = HttpRequest::get(url)?.response_bytes_max(KEY_SET_BYTES_MAX);
                Location::Http(Box::new(request.without_retries().through(proxies).with_tls(tls)?))
            }
            _ => return Err("the URL must start with https://, http:// or file:".to_owned()),
        };
        Ok(Self { url: redacted(url), location })
    }

    /// The URL without its secrets.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Whether the key set is a local file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        matches!(self.location, Location::File(_))
    }

    /// Fetches the key set once.
    ///
    /// # Errors
    /// The source is unreachable, or has no usable key.
    pub async fn fetch(&self) -> Result<KeySet, KeySetError> {
        let text = match &self.location {
            Location::File(path) => read_file(path).await,
            Location::Http(request) => request.clone().send().await.map_err(with_jaas_remedy),
        };
        KeySet::parse(&text.map_err(KeySetError::Unavailable)?)
    }
}

/// Says where the truststore of a provider is set, which differs from that of a broker.
pub(crate) fn with_jaas_remedy(failure: RequestFailure) -> String {
    failure.message + if failure.is_untrusted { ", as an option in sasl.jaas.config" } else { "" }
}
