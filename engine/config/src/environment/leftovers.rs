//! Decides about variables that the replaced image ignored.
//!
//! Compose files collect such variables when they move between images, or share an environment file
//! with clients. A leftover gives a warning. It stops the start only if ignoring it could drop a
//! restriction. No message quotes a value.

use super::listener_view::ListenerView;
use super::names::is_of_bitnami;
use super::security_words::{
    AUTHENTICATION, AUTHORIZATION, PASSIVE, SASL, TLS, is_of_security, mentions,
};
use super::variables::Environment;
use crate::sources::Sources;
use crate::values::nearest_known;
use transport::Protocol;

/// The values with which a switch asks for no protection.
const OFF: [&str; 6] = ["false", "no", "off", "none", "0", "plaintext"];

/// Chooses between two variables that give `name` different values. If they belong to different
/// images, the image to which most variables belong decides. Returns that variable and a warning.
pub(super) fn resolve_conflict<'v>(
    environment: &Environment,
    name: &str,
    [first, second]: [&'v str; 2],
) -> Result<(&'v str, String), String> {
    if is_of_security(name) || is_of_bitnami(first) == is_of_bitnami(second) {
        return Err(format!("{first} and {second} both set {name}; remove one"));
    }
    let of_bitnami = environment.settings.keys().filter(|one| is_of_bitnami(one)).count();
    let prefers_bitnami = 2 * of_bitnami > environment.settings.len();
    let (obeyed, ignored) =
        if is_of_bitnami(first) == prefers_bitnami { (first, second) } else { (second, first) };
    let warning = format!(
        "{ignored} is ignored, because {obeyed} also sets {name} and has the form of most other \
         variables. Remove one."
    );
    Ok((obeyed, warning))
}

/// Adds a warning for each unknown variable that mentions security.
///
/// # Errors
/// Such a variable is a misspelled security setting, or asks for a protection that the node lacks.
pub(super) fn check_unknown(
    environment: &Environment,
    listeners: &ListenerView,
    sources: &mut Sources,
) -> Result<(), String> {
    let has_sasl = listeners.needs(Protocol::has_sasl);
    let requires_certificates = sources.given("ssl.client.auth") == Some("required");
    let protections = [
        (AUTHORIZATION, sources.given("authorizer.class.name").is_some(), "no authorizer is set"),
        (SASL, has_sasl, "no listener uses SASL"),
        (TLS, listeners.needs(Protocol::has_tls), "no listener uses TLS"),
        (AUTHENTICATION, has_sasl || requires_certificates, "no listener authenticates clients"),
    ];
    for (variable, (value, name)) in &environment.unknown_security {
        let is_off = OFF.iter().any(|off| off.eq_ignore_ascii_case(value));
        let restricts = !is_off && (!mentions(name, PASSIVE) || mentions(name, AUTHORIZATION));
        let missing = protections.iter().find(|(words, is_on, _)| !is_on && mentions(name, words));
        let doubt = match (nearest_known(name).filter(|known| is_of_security(known)), missing) {
            (Some(known), _) => format!("it may be a misspelling of {known}"),
            (None, Some((_, _, lack))) if restricts => (*lack).to_owned(),
            (None, _) => {
                let lack = missing.map(|(_, _, lack)| format!(" Note that {lack}."));
                let warning = format!("{variable} is not a broker setting, and is ignored.");
                sources.warnings.push(warning + &lack.unwrap_or_default());
                continue;
            }
        };
        return Err(format!(
            "{variable} looks like a security setting, but the broker does not know it, and \
             {doubt}; correct its name or remove it"
        ));
    }
    Ok(())
}
