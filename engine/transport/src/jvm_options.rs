//! Restrictions on TLS that a Kafka installation has in its JVM options.
//!
//! Weir obeys each one, or refuses to build a TLS configuration. It never obeys an option that
//! relaxes a check.

use crate::suite_names::{iana_name, version_name};
use properties::{JvmOptions, system_property};
use rustls::crypto::CryptoProvider;
use rustls::{Side, SupportedCipherSuite};

const DISABLED_ALGORITHMS: [&str; 2] =
    ["jdk.tls.disabledAlgorithms", "jdk.certpath.disabledAlgorithms"];
/// Options that restrict TLS in a way that Weir cannot reproduce.
const REFUSED: [&str; 5] = [
    "jdk.tls.client.SignatureSchemes",
    "jdk.tls.server.SignatureSchemes",
    "jdk.tls.maxCertificateChainLength",
    "jdk.tls.client.maxInboundCertificateChainLength",
    "jdk.tls.server.maxInboundCertificateChainLength",
];
/// The TLS versions and algorithms that Weir does not implement, in upper case, so disabling them
/// has no effect. Java's `DH` and `ECDH` are key exchanges that exclude ECDHE.
const ABSENT: &str = "SSLV2 SSLV2HELLO SSLV3 TLSV1 TLSV1.1 DTLSV1.0 DTLSV1.2 RC2 RC4 DES DES40 3DES \
    DESEDE CBC CCM CAMELLIA ARIA SEED IDEA ANON NULL EXPORT MD2 MD4 MD5 RIPEMD160 SHA1 SHA-1 SHA224 \
    SHA-224 SHA3-224 SHA3-256 SHA3-384 SHA3-512 HMACMD5 HMACSHA1 DSA DSS DH DHE DIFFIEHELLMAN ECDH \
    KRB5 PSK SRP";
/// The fragments of cipher suite names that, as an entry of a JVM list of disabled algorithms, only
/// remove the cipher suites whose names contain them.
const SUITE_PARTS: &str =
    "AES_128_GCM AES_256_GCM CHACHA20_POLY1305 CHACHA20-POLY1305 ECDHE_RSA ECDHE_ECDSA";

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// Whether a part of a name such as `RSA_EXPORT` or `MD5WITHRSA` is an algorithm that Weir lacks.
fn is_absent(algorithm: &str) -> bool {
    algorithm.split("WITH").flat_map(|part| part.split('_')).any(|part| lists(ABSENT, part))
}

fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

fn items(list: &str) -> impl Iterator<Item = String> {
    let items = list.split(',').map(|item| item.trim().trim_matches('"').to_ascii_uppercase());
    items.filter(|item| !item.is_empty())
}

/// Fails if the JVM options ask for revocation checks that a truststore does not make.
pub(crate) fn check_revocation(has_crl: bool) -> Result<(), String> {
    let name = "com.sun.net.ssl.checkRevocation";
    if has_crl || !is_true(system_property(name).as_deref()) {
        return Ok(());
    }
    Err(format!(
        "the JVM option -D{name}=true asks for revocation checks, but Weir downloads no CRL and \
         does not use OCSP; set ssl.crl.location to a file with the CRLs, and remove the option"
    ))
}

/// Removes the cipher suites and key exchange groups that the options exclude.
pub(crate) fn restrict(
    provider: &mut CryptoProvider,
    side: Side,
    options: &JvmOptions,
) -> Result<(), String> {
    refuse_unsupported(options)?;
    let side = if side == Side::Client { "client" } else { "server" };
    let CryptoProvider { cipher_suites: suites, kx_groups: groups, .. } = provider;
    let names = [&format!("jdk.tls.{side}.protocols"), &format!("jdk.tls.{side}.cipherSuites")];
    for name in names.map(String::as_str).into_iter().chain(["jdk.tls.namedGroups"]) {
        let listed: Vec<_> = items(options.system(name).unwrap_or_default()).collect();
        let is_listed = |name: &str| listed.contains(&name.to_ascii_uppercase());
        match name.rsplit('.').next() {
            _ if listed.is_empty() => continue,
            Some("protocols") => suites.retain(|suite| is_listed(version_name(suite.version()))),
            Some("cipherSuites") => suites.retain(|suite| is_listed(&iana_name(suite))),
            _ => groups.retain(|group| is_listed(group.name().as_str().unwrap_or_default())),
        }
        if suites.is_empty() || groups.is_empty() {
            return Err(nothing_left(name));
        }
    }
    for name in DISABLED_ALGORITHMS {
        for entry in options.security(name).flat_map(items) {
            disable(&entry, suites).ok_or_else(|| {
                format!(
                    "the Java security property {name} has the entry \"{}\", which Weir cannot \
                     enforce; remove it, and use ssl.enabled.protocols and ssl.cipher.suites",
                    entry.escape_debug()
                )
            })?;
            if suites.is_empty() {
                return Err(nothing_left(name));
            }
        }
    }
    Ok(())
}

fn nothing_left(name: &str) -> String {
    format!(
        "the JVM option {name} excludes every TLS version, cipher suite or group that the ssl.* \
         settings enable; change one of them"
    )
}

fn refuse_unsupported(options: &JvmOptions) -> Result<(), String> {
    let checks_revocation = is_true(options.system("com.sun.net.ssl.checkRevocation"));
    let is_fips = |value: &str| value.to_ascii_lowercase().contains("fips");
    let others = [
        ("ocsp.enable", checks_revocation && is_true(options.security("ocsp.enable").next())),
        ("com.redhat.fips", is_true(options.system("com.redhat.fips"))),
        ("security.provider.1", options.security("security.provider.1").any(is_fips)),
    ];
    let is_set = |name| options.system(name).is_some_and(|value| !value.is_empty());
    match REFUSED.map(|name| (name, is_set(name))).iter().chain(&others).find(|one| one.1) {
        Some((name, _)) => Err(format!(
            "the JVM option {name} restricts TLS in a way that Weir cannot enforce; remove it to \
             start without that restriction"
        )),
        None => Ok(()),
    }
}

/// Applies one entry of a list of disabled algorithms. Returns `None` if Weir cannot.
fn disable(entry: &str, suites: &mut Vec<SupportedCipherSuite>) -> Option<()> {
    let words: Vec<&str> = entry.split_whitespace().collect();
    let is_below = |bits: &str, smallest: u32| bits.parse().is_ok_and(|bits: u32| bits <= smallest);
    match words[..] {
        [algorithm, ..] if is_absent(algorithm) => {}
        ["INCLUDE", "JDK.DISABLED.NAMEDCURVES"] => {}
        ["RSA" | "RSASSA-PSS", "KEYSIZE", "<", bits] if is_below(bits, 2048) => {}
        ["EC", "KEYSIZE", "<", bits] if is_below(bits, 256) => {}
        [version @ ("TLSV1.2" | "TLSV1.3")] => {
            suites.retain(|suite| !version_name(suite.version()).eq_ignore_ascii_case(version));
        }
        [part] if lists(SUITE_PARTS, part) => {
            suites.retain(|suite| !iana_name(suite).contains(&part.replace('-', "_")));
        }
        [name] if name.starts_with("TLS_") || name.starts_with("SSL_") => {
            let pattern = format!("^{}$", regex_lite::escape(name).replace("\\*", ".*"));
            let pattern = regex_lite::Regex::new(&pattern).ok()?;
            suites.retain(|suite| !pattern.is_match(&iana_name(suite)));
        }
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::crypto::aws_lc_rs::default_provider;

    /// The numbers of cipher suites and groups that remain on a listener.
    fn remaining(words: &str) -> Result<(usize, usize), String> {
        let mut provider = default_provider();
        restrict(&mut provider, Side::Server, &JvmOptions::parse(words)?)?;
        Ok((provider.cipher_suites.len(), provider.kx_groups.len()))
    }

    #[test]
    fn jvm_tls_restrictions_remove_suites_and_groups_but_java_defaults_remove_none() {
        let (suites, groups) = remaining("").unwrap();
        let defaults = "SSLv3, TLSv1, TLSv1.1, DTLSv1.0, RC4, DES, MD5withRSA, DH keySize < 1024, \
                        EC keySize < 224, 3DES_EDE_CBC, anon, NULL, ECDH, TLS_RSA_*, \
                        SHA1 jdkCA & usage TLSServer, RSA keySize < 1024, RSA_EXPORT, \
                        DHE_DSS_EXPORT, DH_RSA, DES40_CBC, HmacMD5, RIPEMD160withECDSA";
        for (words, expected) in [
            (&*format!("-Djdk.tls.disabledAlgorithms='{defaults}'"), (suites, groups)),
            ("-Djdk.tls.client.protocols=TLSv1.3", (suites, groups)),
            ("-Djdk.tls.server.protocols=TLSv1.3", (3, groups)),
            ("-Djdk.tls.disabledAlgorithms=TLSv1.2,AES_128_GCM", (2, groups)),
            ("-Djdk.tls.disabledAlgorithms=TLS_ECDHE_*", (3, groups)),
            ("-Djdk.tls.server.cipherSuites=TLS_AES_256_GCM_SHA384,OTHER", (1, groups)),
            ("-Djdk.tls.namedGroups=\"secp384r1, ffdhe2048\"", (suites, 1)),
        ] {
            assert_eq!(remaining(words), Ok(expected), "{words}");
        }
    }

    #[test]
    fn jvm_tls_restriction_that_cannot_be_enforced_fails_with_an_error_that_names_it() {
        for (words, named) in [
            ("-Djdk.tls.server.protocols=TLSv1.1", "jdk.tls.server.protocols"),
            ("-Djdk.tls.disabledAlgorithms=TLSv1.2,TLSv1.3", "jdk.tls.disabledAlgorithms"),
            ("'-Djdk.certpath.disabledAlgorithms=RSA keySize < 3072'", "RSA KEYSIZE < 3072"),
            ("-Djdk.tls.disabledAlgorithms=SHA256withRSA", "SHA256WITHRSA"),
            ("-Djdk.tls.server.SignatureSchemes=ed25519", "SignatureSchemes"),
            ("-Dcom.sun.net.ssl.checkRevocation=true -Docsp.enable=true", "ocsp.enable"),
            ("-Dcom.redhat.fips=true", "fips"),
        ] {
            assert!(remaining(words).unwrap_err().contains(named), "{words}");
        }
    }
}
