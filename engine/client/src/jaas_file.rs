//! The JAAS file that a broker or a client uses when `sasl.jaas.config` is not set.

use auth::jaas::{Login, read_file};
use properties::{JAAS_FILE, system_property};
use std::collections::BTreeMap;

/// Returns the entries of the first of `sections` that the file has, or `None` without a file.
/// The setting `java.security.auth.login.config` names the file, or else `KAFKA_OPTS` does.
///
/// # Errors
/// The file is unreadable or malformed.
pub fn jaas_section(
    settings: &BTreeMap<String, String>,
    sections: &[&str],
) -> Result<Option<Vec<Login>>, String> {
    let configured = settings.get(JAAS_FILE).filter(|path| !path.is_empty()).cloned();
    let Some(location) = configured.or_else(|| system_property(JAAS_FILE)) else { return Ok(None) };
    let path = location.trim_start_matches('=').trim_start_matches("file:");
    let failed = |why: String| format!("{JAAS_FILE}={path}: {why}");
    let bytes = properties::read_file_or_pipe(path)
        .map_err(|error| failed(format!("{error}; check the path")))?;
    let mut file = read_file(&properties::text_file::decode_lossy(&bytes)).map_err(failed)?;
    let mut entries = sections.iter().find_map(|name| file.remove(*name));
    for value in entries.iter_mut().flatten().flat_map(|entry| entry.options.values_mut()) {
        *value = expand(value).ok_or_else(|| {
            failed("an option has an undefined ${NAME}; add -DNAME=VALUE to KAFKA_OPTS".to_owned())
        })?;
    }
    Ok(entries)
}

/// Substitutes system properties, as Java does in a JAAS file.
fn expand(mut value: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, after)) = value.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        expanded.extend([before, &system_property(name)?]);
        value = after;
    }
    Some(expanded + value)
}
