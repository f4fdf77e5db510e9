//! Finds an access key in the order of AWS's Java library: the environment, a web identity, a
//! profile, the container's role and the instance's role.
//!
//! A source that is configured but fails ends the search, because the next one would have another
//! identity. reqsign's own chain would go on.

use crate::host::{Host, IssueError, Issued, Route};
use crate::source::{KEY_VARIABLES, Lookup, RoleKind, STS_ENDPOINTS, Source};
use crate::source::{container, endpoint_from, fixed, instance, web_identity};
use http::proxy::Proxies;
use reqsign_aws_core::{DefaultCredentialProvider, SSOCredentialProvider, SharedConfig};
use reqsign_core::StaticEnv;
use transport::ServiceTls;

const PROFILE_KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
/// A profile with one of these entries gets its credentials from a program.
const UNSUPPORTED: [&str; 2] = ["login_session", "credential_process"];
/// The variables that locate a profile, or the credentials from which it assumes a role.
const PROFILE_VARIABLES: &str = "AWS_CONFIG_FILE AWS_SHARED_CREDENTIALS_FILE AWS_ACCESS_KEY_ID \
    AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_CONTAINER_CREDENTIALS_RELATIVE_URI \
    AWS_CONTAINER_CREDENTIALS_FULL_URI AWS_CONTAINER_AUTHORIZATION_TOKEN \
    AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE AWS_EC2_METADATA_DISABLED AWS_EC2_METADATA_SERVICE_ENDPOINT";
const NOT_FOUND: &str = "no AWS credentials were found; set AWS_ACCESS_KEY_ID and \
    AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give the instance, task or pod a role";

/// Returns the key of the first source. A `profile` replaces all other sources.
///
/// # Errors
/// No source is configured, or the first one fails. The message holds no secret.
pub async fn find_access_key(
    profile: Option<&str>,
    region: &str,
    env: Lookup<'_>,
    proxies: &Proxies,
) -> Result<Issued, String> {
    if let Some(name) = profile {
        return of_profile(name, region, env, proxies).await?.ok_or_else(|| no_key_in(name));
    }
    let mut source = fixed(env, KEY_VARIABLES)?;
    source = source.map_or_else(|| web_identity(env, region), |found| Ok(Some(found)))?;
    if source.is_none() {
        let name = env("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        if let Some(issued) = of_profile(&name, region, env, proxies).await? {
            return Ok(issued);
        }
        source = container(env)?.map_or_else(|| instance(env), |found| Ok(Some(found)))?;
    }
    match source.ok_or(NOT_FOUND)? {
        Source::Fixed(key) => Ok(Issued { key, expires_ms: None }),
        Source::Role(role) => {
            let issued = role.issue(ServiceTls::trusting(None), proxies).await;
            issued.map_err(|why| match (&role.kind, &why) {
                // Only the instance's role is tried without having been configured.
                (RoleKind::Instance, IssueError::Http(_) | IssueError::Denied(_)) => {
                    format!("{NOT_FOUND} ({}: {why})", role.endpoint)
                }
                _ => format!("cannot get AWS credentials from {}: {why}", role.endpoint),
            })
        }
    }
}

fn no_key_in(profile: &str) -> String {
    format!("the AWS profile {profile:?} does not exist or has no access key; run `aws configure`")
}

fn variables(region: &str, env: Lookup<'_>) -> StaticEnv {
    let given = PROFILE_VARIABLES.split(' ').filter_map(|name| Some((name, env(name)?)));
    let sts =
        [("AWS_REGION", region.to_owned()), ("AWS_STS_REGIONAL_ENDPOINTS", "regional".to_owned())];
    let envs = given.chain(sts).map(|(name, value)| (name.to_owned(), value)).collect();
    StaticEnv { home_dir: env("HOME").map(Into::into), envs }
}

/// The key of a profile, or `None` if the profile names no credentials.
async fn of_profile(
    name: &str,
    region: &str,
    env: Lookup<'_>,
    proxies: &Proxies,
) -> Result<Option<Issued>, String> {
    let host = Host::new(Route {
        tls: ServiceTls::trusting(None),
        proxies: proxies.clone(),
        sts: endpoint_from(env, &STS_ENDPOINTS),
        reads_profiles: true,
        remedy: "check the trust policy of the role, or run `aws sso login`",
    });
    let context = host.context().with_env(variables(region, env));
    let named = |why: IssueError| format!("the AWS profile {name:?} is unusable: {why}");
    let profile = host.outcome(SharedConfig::new().with_profile(name).load(&context).await);
    let profile =
        profile.map_err(|why| format!("check the AWS config and credentials files: {why}"))?;
    let get = |entry: &str| profile.get(entry).filter(|value| !value.is_empty()).map(str::to_owned);
    let has = |entry: &str| get(entry).is_some();
    let needs_token = has("role_arn").then_some("mfa_serial");
    if let Some(entry) = UNSUPPORTED.into_iter().chain(needs_token).find(|entry| has(entry)) {
        return Err(format!(
            "the AWS profile {name:?} uses {entry}, which is not supported; instead of the profile, \
             use the variables that `aws configure export-credentials --format env` prints"
        ));
    }
    let issued = if has("role_arn") {
        // This refuses a container's URL that would expose the credentials.
        container(env)?;
        let chain = || DefaultCredentialProvider::builder().with_profile(name);
        // The chain would prefer a key in the environment to the role.
        let uses_env = profile.get("credential_source") == Some("Environment");
        host.issue(|| if uses_env { chain() } else { chain().no_env() }.build(), &context).await
    } else if has("sso_session") || has("sso_start_url") {
        host.issue(|| SSOCredentialProvider::new().with_profile(name), &context).await
    } else {
        return match fixed(&get, PROFILE_KEYS)? {
            Some(Source::Fixed(key)) => Ok(Some(Issued { key, expires_ms: None })),
            // Any other profile may be a misspelled name.
            _ if name == "default" || has("region") || has("output") => Ok(None),
            _ => Err(no_key_in(name)),
        };
    };
    issued.map(Some).map_err(named)
}
