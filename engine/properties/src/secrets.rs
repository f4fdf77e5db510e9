//! Keeps secrets out of messages about a configuration.

/// Whether an unknown name may be printed. A pasted key or password also parses as a name.
#[must_use]
pub fn is_setting_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c);
    name.contains('.') && name.len() <= 120 && name.chars().all(is_allowed)
}

/// Checks a value that messages may quote, because its setting is not secret.
///
/// # Errors
/// The value has swallowed a secret, usually through a stray backslash.
pub fn check_has_no_secret(name: &str, value: &str) -> Result<(), String> {
    const MARKERS: [&str; 5] = ["password=", ".password:", ".secret=", "LoginModule", "PRIVATEKEY"];
    let packed: String = value.split_whitespace().collect();
    if !MARKERS.iter().any(|marker| packed.contains(marker)) {
        return Ok(());
    }
    Err(format!(
        "{name} seems to contain a password or a key; check for a backslash at the end of its \
         line, or for a value that belongs to another setting"
    ))
}

/// Hides the texts that came from config providers. Hiding a very short one would garble the
/// message.
#[must_use]
pub fn hide(message: &str, provided: &[String]) -> String {
    let secrets =
        provided.iter().flat_map(|text| [text.as_str()].into_iter().chain(text.split(',')));
    let forms = secrets.filter(|text| text.len() > 3).flat_map(|text| {
        [text.to_owned(), text.to_uppercase(), format!("{text:?}").trim_matches('"').to_owned()]
    });
    forms.fold(message.to_owned(), |message, form| message.replace(&form, "[hidden]"))
}
