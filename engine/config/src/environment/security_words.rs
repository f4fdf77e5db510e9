//! The words by which the name of a setting shows that it concerns security.

/// The words of names that supply a credential or an option, and restrict nothing by themselves.
pub(super) const PASSIVE: &str = "credentials jaas keystore location mechanism mechanisms password passwords \
    secret truststore user username users";

pub(super) const AUTHORIZATION: &str = "acl acls authorization authorizer super";

pub(super) const AUTHENTICATION: &str = "auth authentication security";

pub(super) const SASL: &str = "sasl";

pub(super) const TLS: &str = "ssl tls";

pub(super) fn mentions(name: &str, words: &str) -> bool {
    name.split('.').any(|word| words.split(' ').any(|one| one == word))
}

/// Whether the name of a setting concerns authentication, authorization or encryption.
pub(super) fn is_of_security(name: &str) -> bool {
    let has_credential = mentions(name, PASSIVE) && !mentions(name, "location");
    has_credential
        || [AUTHORIZATION, AUTHENTICATION, SASL, TLS].iter().any(|all| mentions(name, all))
}
