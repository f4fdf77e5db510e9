//! The URLs of the store and of the credential services.

use crate::signing::is_token;
use http::Url;

/// Parses the value of `setting`, which needs a scheme and must not have credentials. The error
/// does not repeat the value, which may hold a password.
pub fn parse(setting: &str, text: &str) -> Result<Url, String> {
    match Url::parse(text) {
        Ok((url, None)) if is_token(text) && text.contains("://") => Ok(url),
        _ => Err(format!(
            "{setting}: the value is not a valid URL; use https://HOST[:PORT] or \
             http://HOST[:PORT], without a user name"
        )),
    }
}

/// The default endpoint of an AWS service.
pub fn of_aws(service: &str, region: &str) -> Url {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    Url::https(format!("{service}.{region}.amazonaws.com{suffix}"))
}
