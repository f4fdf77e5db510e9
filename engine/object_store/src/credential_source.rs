//! Chooses where credentials come from, by the settings and the `AWS_*` environment variables.

use aws::source::{FULL_URI, KEY_VARIABLES, Lookup, RELATIVE_URI, Source, TOKEN_FILE};
use aws::source::{container, fixed, instance, web_identity};

pub(crate) const CREDENTIALS: &str = "weir.remote.storage.credentials";
pub(crate) const KEY_SETTINGS: [&str; 3] = [
    "weir.remote.storage.access.key.id",
    "weir.remote.storage.secret.access.key",
    "weir.remote.storage.session.token",
];

/// Returns `None` if `auto` finds nothing. Requests then fail, but the settings can be checked on any machine.
pub(crate) fn choose(
    get: Lookup<'_>,
    env: Lookup<'_>,
    region: &str,
) -> Result<Option<Source>, String> {
    let choice = get(CREDENTIALS).unwrap_or_else(|| "auto".to_owned()).to_ascii_lowercase();
    let in_settings = fixed(get, KEY_SETTINGS)?;
    let has_settings = in_settings.is_some();
    let (found, needed) = match choice.as_str() {
        "auto" => return in_settings.map_or_else(|| automatic(env, region), |key| Ok(Some(key))),
        "settings" => (in_settings, KEY_SETTINGS[..2].join(" and ")),
        "environment" => (fixed(env, KEY_VARIABLES)?, KEY_VARIABLES[..2].join(" and ")),
        "web-identity" => (web_identity(env, region)?, format!("{TOKEN_FILE} and AWS_ROLE_ARN")),
        "container" => (container(env)?, format!("{RELATIVE_URI} or {FULL_URI}")),
        "instance" => (instance(env)?, "AWS_EC2_METADATA_DISABLED to false".to_owned()),
        _ => {
            return Err(format!(
                "{CREDENTIALS}: the value is not supported; use auto, settings, environment, \
                     web-identity, container or instance"
            ));
        }
    };
    if has_settings && choice != "settings" {
        let id = KEY_SETTINGS[0];
        return Err(format!("{CREDENTIALS}={choice} does not use {id}; remove one of the two"));
    }
    let missing = || format!("{CREDENTIALS}={choice} finds no credentials; set {needed}");
    found.ok_or_else(missing).map(Some)
}

/// The instance metadata service is deliberately not among the automatic sources.
fn automatic(env: Lookup<'_>, region: &str) -> Result<Option<Source>, String> {
    if let Some(source) = fixed(env, KEY_VARIABLES)? {
        return Ok(Some(source));
    }
    web_identity(env, region)?.map_or_else(|| container(env), |source| Ok(Some(source)))
}

pub(crate) fn uses_tls(source: Option<&Source>) -> bool {
    matches!(source, Some(Source::Role(role)) if role.endpoint.is_tls)
}
