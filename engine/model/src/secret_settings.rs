//! The one table of broker settings whose values are secret.
//!
//! The settings' types, the redaction of every output and the Helm chart's refusals derive from it.

/// The names of the secret settings. Each is also secret behind a listener's prefix.
pub const SECRET_SETTINGS: [&str; 13] = [
    "sasl.jaas.config",
    "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
    "weir.controller.scram.users",
    "weir.initial.scram.users",
    "weir.remote.storage.access.key.id",
    "weir.remote.storage.secret.access.key",
    "weir.remote.storage.session.token",
];

/// Whether `name` is in `SECRET_SETTINGS`, ignoring ASCII case. The table of all broker settings
/// calls this function at compile time.
#[must_use]
pub const fn is_secret_setting(name: &str) -> bool {
    let mut index = 0;
    while index < SECRET_SETTINGS.len() {
        if SECRET_SETTINGS[index].eq_ignore_ascii_case(name) {
            return true;
        }
        index += 1;
    }
    false
}
