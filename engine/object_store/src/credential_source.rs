//! Chooses where credentials come from, by the settings and the `AWS_*` environment variables.

use aws::endpoint;
use aws::signing::AccessKey;
use http::Url;
use std::path::PathBuf;

/// Returns the value of a setting or of an environment variable, unless it is unset or empty.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) const CREDENTIALS: &str = "weir.remote.storage.credentials";
pub(crate) const KEY_SETTINGS: [&str; 3] = [
    "weir.remote.storage.access.key.id",
    "weir.remote.storage.secret.access.key",
    "weir.remote.storage.session.token",
];
pub(crate) const KEY_VARIABLES: [&str; 3] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const METADATA_ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
/// The agents of ECS and of EKS Pod Identity, which are reached without TLS.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

#[derive(Clone)]
pub(crate) enum Source {
    /// `auto` found nothing. Requests fail, but the settings can be checked on any machine.
    Missing,
    Fixed(AccessKey),
    Role(Url, Role),
}

/// A service that issues temporary credentials.
#[derive(Clone)]
pub(crate) enum Role {
    WebIdentity { token_file: PathBuf, arn: String, session_name: String },
    Container { token: Option<String>, token_file: Option<PathBuf> },
    Instance,
}

impl Source {
    pub(crate) fn choose(get: Lookup<'_>, env: Lookup<'_>, region: &str) -> Result<Self, String> {
        let choice = get(CREDENTIALS).unwrap_or_else(|| "auto".to_owned()).to_ascii_lowercase();
        let in_settings = fixed(get, KEY_SETTINGS)?;
        let has_settings = in_settings.is_some();
        let (found, needed) = match choice.as_str() {
            "auto" => return in_settings.map_or_else(|| automatic(env, region), Ok),
            "settings" => (in_settings, KEY_SETTINGS[..2].join(" and ")),
            "environment" => (fixed(env, KEY_VARIABLES)?, KEY_VARIABLES[..2].join(" and ")),
            "web-identity" => {
                (web_identity(env, region)?, format!("{TOKEN_FILE} and AWS_ROLE_ARN"))
            }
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
        found.ok_or_else(|| format!("{CREDENTIALS}={choice} finds no credentials; set {needed}"))
    }

    pub(crate) fn uses_tls(&self) -> bool {
        matches!(self, Self::Role(endpoint, _) if endpoint.is_tls)
    }
}

/// The instance metadata service is deliberately not among the automatic sources.
fn automatic(env: Lookup<'_>, region: &str) -> Result<Source, String> {
    if let Some(source) = fixed(env, KEY_VARIABLES)? {
        return Ok(source);
    }
    if let Some(source) = web_identity(env, region)? {
        return Ok(source);
    }
    Ok(container(env)?.unwrap_or(Source::Missing))
}

pub(crate) fn fixed(lookup: Lookup<'_>, names: [&str; 3]) -> Result<Option<Source>, String> {
    let [id_name, secret_name, token_name] = names;
    let key = match names.map(lookup) {
        [None, None, None] => return Ok(None),
        [Some(id), Some(secret), session_token] => AccessKey { id, secret, session_token },
        _ => {
            return Err(format!(
                "the access key is incomplete; set both {id_name} and {secret_name}"
            ));
        }
    };
    if !key.is_well_formed() {
        return Err(format!(
            "{id_name} or {token_name} has a space or a character that is not printable ASCII; copy the value again"
        ));
    }
    Ok(Some(Source::Fixed(key)))
}

pub(crate) fn web_identity(env: Lookup<'_>, region: &str) -> Result<Option<Source>, String> {
    let Some(token_file) = env(TOKEN_FILE) else { return Ok(None) };
    let arn = env("AWS_ROLE_ARN")
        .ok_or_else(|| format!("{TOKEN_FILE} needs a role; set AWS_ROLE_ARN"))?;
    let session_name = env("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "weir".to_owned());
    let endpoint = endpoint_from(env, &["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"])?;
    let endpoint = endpoint.unwrap_or_else(|| endpoint::of_aws("sts", region));
    let role = Role::WebIdentity { token_file: token_file.into(), arn, session_name };
    Ok(Some(Source::Role(endpoint, role)))
}

pub(crate) fn container(env: Lookup<'_>) -> Result<Option<Source>, String> {
    let endpoint = match (env(RELATIVE_URI), env(FULL_URI)) {
        (Some(path), _) => {
            let url = format!("http://{}/{}", CONTAINER_HOSTS[0], path.trim_start_matches('/'));
            endpoint::parse(RELATIVE_URI, &url)?
        }
        (None, Some(url)) => endpoint::parse(FULL_URI, &url)?,
        (None, None) => return Ok(None),
    };
    let is_loopback =
        endpoint.host == "localhost" || endpoint.ip().is_some_and(|ip| ip.is_loopback());
    if !endpoint.is_tls && !is_loopback && !CONTAINER_HOSTS.contains(&endpoint.host.as_str()) {
        return Err(format!(
            "{FULL_URI}: credentials would cross the network unencrypted; use https:// or a loopback address"
        ));
    }
    let token = env("AWS_CONTAINER_AUTHORIZATION_TOKEN");
    let token_file = env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from);
    Ok(Some(Source::Role(endpoint, Role::Container { token, token_file })))
}

pub(crate) fn instance(env: Lookup<'_>) -> Result<Option<Source>, String> {
    if env("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    let url = env(METADATA_ENDPOINT).unwrap_or_else(|| "http://169.254.169.254".to_owned());
    Ok(Some(Source::Role(endpoint::parse(METADATA_ENDPOINT, &url)?, Role::Instance)))
}

/// Parses the first of these settings or variables that has a value. A path is refused.
pub(crate) fn endpoint_from(lookup: Lookup<'_>, names: &[&str]) -> Result<Option<Url>, String> {
    let Some((name, url)) = names.iter().find_map(|name| Some((name, lookup(name)?))) else {
        return Ok(None);
    };
    let endpoint = endpoint::parse(name, &url)?;
    if endpoint.target() != "/" {
        return Err(format!(
            "{name}: an endpoint has no path; remove everything after the host and port"
        ));
    }
    Ok(Some(endpoint))
}
