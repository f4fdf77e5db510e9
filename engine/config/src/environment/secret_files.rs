//! The keystores and password files that Apache's and Confluent's images read from
//! `/etc/kafka/secrets`.

use super::listener_view::ListenerView;
use super::variables::Environment;
use crate::sources::Sources;
use std::path::Path;
use transport::Protocol;

const DIRECTORY: &str = "/etc/kafka/secrets";
/// The environment variables that name a file in `/etc/kafka/secrets`, each with the setting that
/// it supplies. For a `_FILENAME` variable the setting gets the file's path, and for a
/// `_CREDENTIALS` variable the file's content.
const VARIABLES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

pub(super) fn is_own(variable: &str) -> bool {
    VARIABLES.iter().any(|(own, _)| *own == variable)
}

/// The content of a file without its final line ends. The error does not repeat the path, because
/// users sometimes put the password itself into the variable.
pub(super) fn read(variable: &str, path: &Path) -> Result<String, String> {
    let text = std::fs::read(path).map_err(|error| error.to_string());
    let text = text.and_then(|bytes| properties::text_file::decode_verbatim(&bytes)).map_err(|error| {
        format!(
            "{variable} must name a file, which cannot be read: {error}; mount the file so that \
             this user can read it"
        )
    })?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

pub(super) fn add(
    environment: &Environment,
    listeners: &ListenerView,
    sources: &mut Sources,
) -> Result<(), String> {
    for (variable, setting) in VARIABLES {
        let Some(file) = environment.own.get(variable) else { continue };
        if !listeners.needs(Protocol::has_tls) {
            return Err(unused(variable, "SSL or SASL_SSL"));
        }
        if listeners.used(Protocol::has_tls).next().is_none() {
            continue;
        }
        let path = environment.path(DIRECTORY).join(file);
        let value = match variable.ends_with("_CREDENTIALS") {
            true => read(&format!("{variable} (in {DIRECTORY})"), &path)?,
            false => path.display().to_string(),
        };
        // As in the images, the file takes precedence over a variable with the setting.
        sources.replace_before(sources.of_environment.end, setting, &value, variable);
    }
    Ok(())
}

/// The error for a security variable that no listener would obey.
pub(super) fn unused(variable: &str, protocols: &str) -> String {
    format!(
        "{variable} would have no effect, because no listener uses {protocols}; map a listener to \
         such a protocol in KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, or remove the variable"
    )
}
