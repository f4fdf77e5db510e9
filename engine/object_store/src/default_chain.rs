//! Finds an access key for another AWS service, in the order of AWS's Java library: the
//! environment, a web identity, a profile, the container's role and the instance's role.

use crate::config::CA_FILE;
use crate::credential_source::{
    KEY_VARIABLES, Lookup, Source, container, fixed, instance, web_identity,
};
use crate::credentials::Renewal;
use crate::store::system_tls;
use aws::signing::AccessKey;
use http::proxy::Proxies;
use std::collections::BTreeMap;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;

const PROFILE_KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
/// A profile with one of these entries gets its credentials from a service or a program.
const UNSUPPORTED: [&str; 5] =
    ["role_arn", "sso_session", "sso_start_url", "login_session", "credential_process"];
const NOT_FOUND: &str = "no AWS credentials were found; set AWS_ACCESS_KEY_ID and \
    AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give the instance, task or pod a role";

/// Returns an access key, and the Unix time in milliseconds at which the key of a role expires.
/// A `profile` replaces all other sources. `env` returns the variables that are not empty.
///
/// # Errors
/// No source is configured, or the first one fails. The message holds no secret.
pub async fn find_access_key(
    profile: Option<&str>,
    region: &str,
    env: &dyn Fn(&str) -> Option<String>,
    proxies: &Proxies,
) -> Result<(AccessKey, Option<i64>), String> {
    let source = match profile {
        Some(name) => of_profile(Some(name), env).await?.ok_or_else(|| {
            format!("the AWS profile {name:?} has no access key; add one with `aws configure`")
        })?,
        None => first_source(region, env).await?,
    };
    match source {
        Source::Missing => Err(NOT_FOUND.to_owned()),
        Source::Fixed(key) => Ok((key, None)),
        Source::Role(endpoint, role) => {
            let issued = Renewal::new(&endpoint, &role, system_tls(), proxies).fetch().await;
            issued.map(|(key, expires_ms)| (key, Some(expires_ms))).map_err(|failure| {
                let reason = failure.reason.replace(CA_FILE, "SSL_CERT_FILE");
                format!("{NOT_FOUND} ({endpoint}: {reason})")
            })
        }
    }
}

async fn first_source(region: &str, env: Lookup<'_>) -> Result<Source, String> {
    if let Some(source) = fixed(env, KEY_VARIABLES)? {
        return Ok(source);
    }
    if let Some(source) = web_identity(env, region)? {
        return Ok(source);
    }
    if let Some(source) = of_profile(env("AWS_PROFILE").as_deref(), env).await? {
        return Ok(source);
    }
    if let Some(source) = container(env)? {
        return Ok(source);
    }
    Ok(instance(env)?.unwrap_or(Source::Missing))
}

/// The access key of a profile. An unusable profile is an error, because the next source would
/// have another identity.
async fn of_profile(named: Option<&str>, env: Lookup<'_>) -> Result<Option<Source>, String> {
    let name = named.unwrap_or("default");
    let mut entries = BTreeMap::new();
    for (variable, file) in
        [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
    {
        let path = env(variable).or_else(|| Some(format!("{}/.aws/{file}", env("HOME")?)));
        let Some(path) = path else { continue };
        let text = match runtime::fs::read(Path::new(&path)).await {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => continue,
            Err(error) => Err(error.to_string()),
            Ok(bytes) => String::from_utf8(bytes).map_err(|_| "save it as UTF-8".to_owned()),
        };
        entries.extend(section(&text.map_err(|why| format!("cannot read {path}: {why}"))?, name));
    }
    if let Some(entry) = UNSUPPORTED.iter().find(|entry| entries.contains_key(**entry)) {
        return Err(format!(
            "the AWS profile {name:?} uses {entry}, which is not supported; instead of the profile, \
             use the variables that `aws configure export-credentials --format env` prints"
        ));
    }
    if entries.is_empty() && named.is_some() {
        return Err(format!(
            "the AWS profile {name:?} does not exist; create it with `aws configure`"
        ));
    }
    fixed(&|entry| entries.get(entry).cloned(), PROFILE_KEYS)
}

/// The entries under `[NAME]` or `[profile NAME]`, each with the first word of its value.
fn section(text: &str, name: &str) -> Vec<(String, String)> {
    let (mut entries, mut is_inside) = (Vec::new(), false);
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = header.trim().trim_start_matches("profile ").trim() == name;
        } else if is_inside
            && let Some((entry, value)) = line.split_once('=')
            && let Some(value) = value.split_whitespace().next()
        {
            entries.push((entry.trim().to_ascii_lowercase(), value.to_owned()));
        }
    }
    entries
}
