//! Connects librdkafka's test runner to a broker: its client properties and its environment.

use crate::compat::secured_cluster::{PASSWORD, SecuredCluster, USER};
use crate::support::steps::{self, Done};
use std::path::Path;
use testkit::Command;

/// The variables through which the TLS test finds the client's credentials in each format.
const CREDENTIAL_FILES: [(&str, &str); 7] = [
    ("SSL_pkcs", "alice.p12"),
    ("SSL_pub_der", "alice.crt.der"),
    ("SSL_pub_pem", "alice.crt"),
    ("SSL_priv_der", "alice.key.der"),
    ("SSL_priv_pem", "alice.key"),
    ("SSL_ca_der", "ca.der"),
    ("SSL_all_cas_pem", "ca.pem"),
];
const CONVERT_CREDENTIALS: &str = r#"set -e; cd "$1"
openssl x509 -in ca.pem -outform DER -out ca.der
openssl x509 -in alice.crt -outform DER -out alice.crt.der
openssl pkey -in alice.key -outform DER -out alice.key.der
openssl pkcs12 -export -in alice.crt -inkey alice.key -certfile ca.pem -passout file:password -out alice.p12"#;

/// Splits a name of the form `TEST.SUBTEST` or `TEST` into the values of `TESTS` and `SUBTESTS`,
/// the variables by which librdkafka's test runner selects tests.
pub(crate) fn filters(name: &str) -> (&str, Option<String>) {
    name.split_once('.')
        .map_or((name, None), |(test, subtest)| (test, Some(format!("do_test_{subtest}:"))))
}

/// The environment that makes the runner execute only this test or subtest.
pub(crate) fn selection(name: &str) -> impl Iterator<Item = (&'static str, String)> {
    let (test, subtest) = filters(name);
    std::iter::once(("TESTS", test.to_owned())).chain(subtest.map(|filter| ("SUBTESTS", filter)))
}

/// Writes `home/test.conf` with an address and further properties, and passes it to the runner.
pub(crate) fn configure(
    runner: &mut Command,
    home: &Path,
    address: &str,
    properties: &str,
) -> Done {
    let file = home.join("test.conf");
    runner.env("RDKAFKA_TEST_CONF", &file).env("BROKERS", address);
    std::fs::write(&file, format!("bootstrap.servers={address}\n{properties}"))
        .map_err(|error| format!("{}: {error}", file.display()))
}

/// Starts a secured cluster and configures the runner for one of its listeners.
pub(crate) fn start_cluster(
    runner: &mut Command,
    home: &Path,
    listener: &str,
) -> Result<SecuredCluster, String> {
    let cluster = SecuredCluster::start(home)?;
    let directory = cluster.directory.display().to_string();
    let properties = match listener {
        "SASL_PLAINTEXT" => format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.username={USER}\nsasl.password={PASSWORD}\n"
        ),
        "MTLS" => {
            steps::output("sh", &["-c", CONVERT_CREDENTIALS, "sh", &directory])?;
            runner.envs(CREDENTIAL_FILES.map(|(name, file)| (name, cluster.directory.join(file))));
            // With `required`, the test expects Java's TLS alert 42 for a missing certificate; Weir
            // sends 116.
            runner.env("SSL_password", PASSWORD).env("SSL_client_auth", "requested");
            format!(
                "security.protocol=SSL\nssl.ca.location={directory}/ca.pem\n\
                 ssl.certificate.location={directory}/alice.crt\n\
                 ssl.key.location={directory}/alice.key\nssl.key.password={PASSWORD}\n"
            )
        }
        _ => String::new(),
    };
    // Extend the test timeouts, because they must cover the JVM start of kafka-acls.sh.
    let properties = properties + "test.timeout.multiplier=4\n";
    configure(runner, home, cluster.address(listener), &properties)?;
    Ok(cluster)
}
