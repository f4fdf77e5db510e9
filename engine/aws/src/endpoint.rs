//! The URLs of the store and of the credential services.

use crate::signing::is_token;
use http::Url;

/// The prefix of the regions of each partition that is not at `amazonaws.com`, and its domain.
const PARTITION_DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];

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
    let partition = PARTITION_DOMAINS.iter().find(|(prefix, _)| region.starts_with(prefix));
    let domain = partition.map_or("amazonaws.com", |(_, domain)| domain);
    Url::https(format!("{service}.{region}.{domain}"))
}
