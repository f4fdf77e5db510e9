//! The Java system properties that Kafka's scripts take from the variable `KAFKA_OPTS`.

/// The system property that names a JAAS file. Weir also accepts it as a setting.
pub const JAAS_FILE: &str = "java.security.auth.login.config";

/// Returns the value of the last `-Dname=value` in `KAFKA_OPTS`.
#[must_use]
pub fn system_property(name: &str) -> Option<String> {
    let (options, prefix) = (std::env::var("KAFKA_OPTS").ok()?, format!("-D{name}="));
    let mut words = options.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
    words.rfind(|word| word.starts_with(&prefix)).map(|word| word[prefix.len()..].to_owned())
}
