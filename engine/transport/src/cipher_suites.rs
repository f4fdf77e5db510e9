//! The TLS versions and cipher suites that the settings enable.

use crate::jvm_options;
use crate::ssl_settings::{Properties, get};
use crate::suite_names::{iana_name, openssl_name};
use properties::JvmOptions;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::version::{TLS12, TLS13};
use rustls::{Side, SupportedCipherSuite, SupportedProtocolVersion};

type Versions = Vec<&'static SupportedProtocolVersion>;

/// Returns a provider with the enabled cipher suites, and the enabled versions that have a suite.
pub(crate) fn enabled(
    properties: &Properties,
    side: Side,
) -> Result<(CryptoProvider, Versions), String> {
    let mut versions = versions(properties, side)?;
    let mut provider = default_provider();
    provider.cipher_suites.retain(|suite| versions.contains(&suite.version()));
    if let Some(list) = get(properties, "ssl.cipher.suites") {
        provider.cipher_suites = select(&provider.cipher_suites, list)?;
    }
    jvm_options::restrict(&mut provider, side, &JvmOptions::of_environment()?)?;
    versions
        .retain(|&version| provider.cipher_suites.iter().any(|suite| suite.version() == version));
    Ok((provider, versions))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ':']).flat_map(str::split_whitespace)
}

fn versions(properties: &Properties, side: Side) -> Result<Versions, String> {
    let list = get(properties, "ssl.enabled.protocols").unwrap_or("TLSv1.3,TLSv1.2");
    let mut versions: Versions = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)]
        .into_iter()
        .filter(|(name, _)| items(list).any(|item| item.eq_ignore_ascii_case(name)))
        .map(|(_, version)| version)
        .collect();
    if versions.is_empty() {
        return Err(
            "ssl.enabled.protocols: the list has no supported version; add TLSv1.3 or TLSv1.2"
                .to_owned(),
        );
    }
    match get(properties, "ssl.protocol").unwrap_or("TLS").trim().to_ascii_uppercase().as_str() {
        // In Java, the protocol of an SSLContext limits clients but not servers.
        "TLSV1.2" if side == Side::Client => versions.retain(|&version| version == &TLS12),
        "TLSV1.2" | "TLSV1.3" | "TLS" | "SSL" => {}
        _ => {
            return Err("ssl.protocol: the version is not supported; use TLSv1.3, TLSv1.2 or TLS"
                .to_owned());
        }
    }
    if versions.is_empty() {
        return Err("ssl.protocol: TLSv1.2 is not in ssl.enabled.protocols; use TLSv1.3".to_owned());
    }
    Ok(versions)
}

/// Returns the listed suites in the order of the list, without those that `!NAME` excludes.
fn select(
    available: &[SupportedCipherSuite],
    list: &str,
) -> Result<Vec<SupportedCipherSuite>, String> {
    let list = list.to_ascii_uppercase();
    let has_name = |suite: &SupportedCipherSuite, name: &str| {
        name == iana_name(suite) || name == openssl_name(suite)
    };
    let mut selected = Vec::new();
    for suite in
        items(&list).filter_map(|name| available.iter().find(|suite| has_name(suite, name)))
    {
        if !selected.contains(suite) {
            selected.push(*suite);
        }
    }
    for name in items(&list).filter_map(|item| item.strip_prefix(['!', '-'])) {
        selected.retain(|suite| !has_name(suite, name));
        if ["AES128", "AES256", "CHACHA20", "ECDSA"].contains(&name) {
            selected.retain(|suite| !openssl_name(suite).contains(name));
        }
    }
    if selected.is_empty() {
        let names: Vec<_> = available.iter().map(iana_name).collect();
        return Err(format!(
            "ssl.cipher.suites: the list has no supported suite for the enabled TLS versions; add one of {}",
            names.join(", ")
        ));
    }
    Ok(selected)
}
