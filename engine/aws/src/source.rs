//! The sources of credentials, as the `AWS_*` environment variables configure them.

use crate::endpoint;
use crate::signing::AccessKey;
use http::Url;
use std::path::PathBuf;

/// Returns the value of a setting or of an environment variable, unless it is unset or empty.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The variables with the ID, the secret and the session token of an access key.
pub const KEY_VARIABLES: [&str; 3] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
/// The variable that selects a web identity.
pub const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
/// The variable with the path of a container's credentials at the agent of ECS.
pub const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
/// The variable with the URL of a container's credentials.
pub const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
pub(crate) const STS_ENDPOINTS: [&str; 2] = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"];
const METADATA_ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
/// The agents of ECS and of EKS Pod Identity, which are reached without TLS.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

/// Where an access key comes from.
#[derive(Clone)]
pub enum Source {
    /// A key that does not expire.
    Fixed(AccessKey),
    /// A service that issues temporary keys.
    Role(Role),
}

/// A service that issues temporary credentials.
#[derive(Clone)]
pub struct Role {
    /// The URL of the service.
    pub endpoint: Url,
    pub(crate) kind: RoleKind,
}

#[derive(Clone)]
pub(crate) enum RoleKind {
    WebIdentity { token_file: PathBuf, arn: String, session_name: String },
    Container { token: Option<String>, token_file: Option<String> },
    Instance,
}

/// The key whose ID, secret and session token have these names. Like the other sources, it is `None`
/// if it is not configured, and an error if it is configured incorrectly.
pub fn fixed(lookup: Lookup<'_>, names: [&str; 3]) -> Result<Option<Source>, String> {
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

/// The role that a token file proves, as for a service account on EKS.
pub fn web_identity(env: Lookup<'_>, region: &str) -> Result<Option<Source>, String> {
    let Some(token_file) = env(TOKEN_FILE) else { return Ok(None) };
    let arn = env("AWS_ROLE_ARN")
        .ok_or_else(|| format!("{TOKEN_FILE} needs a role; set AWS_ROLE_ARN"))?;
    let session_name = env("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "weir".to_owned());
    let endpoint =
        endpoint_from(env, &STS_ENDPOINTS)?.unwrap_or_else(|| endpoint::of_aws("sts", region));
    let kind = RoleKind::WebIdentity { token_file: token_file.into(), arn, session_name };
    Ok(Some(Source::Role(Role { endpoint, kind })))
}

/// The role of an ECS task, or of a pod with EKS Pod Identity.
pub fn container(env: Lookup<'_>) -> Result<Option<Source>, String> {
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
    let token_file = env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    Ok(Some(Source::Role(Role { endpoint, kind: RoleKind::Container { token, token_file } })))
}

/// The role of the EC2 instance.
pub fn instance(env: Lookup<'_>) -> Result<Option<Source>, String> {
    if env("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    let url = env(METADATA_ENDPOINT).unwrap_or_else(|| "http://169.254.169.254".to_owned());
    let endpoint = endpoint::parse(METADATA_ENDPOINT, &url)?;
    Ok(Some(Source::Role(Role { endpoint, kind: RoleKind::Instance })))
}

/// Parses the first of these settings or variables that has a value. A path is refused.
pub fn endpoint_from(lookup: Lookup<'_>, names: &[&str]) -> Result<Option<Url>, String> {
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
