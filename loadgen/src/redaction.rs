//! Keeps the secrets in loadgen's options out of its errors and result files.

use model::text::{Secrets, redacted};
use serde_json::Value;
use std::cell::RefCell;
use std::ffi::OsString;
use std::path::Path;

thread_local! {
    /// The secrets in all options so far. The main thread parses options and prints errors.
    static SECRETS: RefCell<Secrets> = RefCell::new(Secrets::of(environment_options()));
}

fn environment_options() -> impl Iterator<Item = String> {
    std::env::vars_os()
        .map(|(name, value)| format!("{}={}", name.display(), value.display()))
        .filter(|variable| variable.starts_with("LOADGEN_") && !names_file(variable))
}

/// Whether `argument` is the path of an existing file, alone or as the value of an agent secret
/// option. Such a path is public, whereas any other value may be the secret itself.
fn names_file(argument: &str) -> bool {
    let prefixes = ["--secret=", "--agents-secret=", "LOADGEN_AGENTS_SECRET="];
    let path = prefixes.iter().find_map(|prefix| argument.strip_prefix(prefix));
    Path::new(path.unwrap_or(argument)).is_file()
}

/// Records the secrets in a command line, so that [`message`] redacts them.
pub(crate) fn register(arguments: &[OsString]) {
    let arguments = arguments.iter().filter(|argument| !names_file(&argument.to_string_lossy()));
    SECRETS.with_borrow_mut(|secrets| secrets.extend(arguments));
}

/// Redacts the registered secrets in an error or a note.
pub(crate) fn message(text: &str) -> String {
    SECRETS.with_borrow(|secrets| secrets.redact(text))
}

/// Converts options to JSON and redacts every string.
pub(crate) fn options(options: &impl serde::Serialize) -> Value {
    let mut value = serde_json::to_value(options).expect("options are serializable");
    redact_strings(&mut value);
    value
}

pub(crate) fn redact_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = redacted(text),
        Value::Array(items) => items.iter_mut().for_each(redact_strings),
        Value::Object(fields) => fields.values_mut().for_each(redact_strings),
        _ => {}
    }
}

/// The name of an unknown property, for a message. A malformed name is withheld, because it may be
/// a continuation line of a private key or password.
pub(crate) fn property_name(text: &str) -> &str {
    let name = text.split([':', '=', ' ', '\t']).next().unwrap_or_default();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'.');
    let is_name = (is_plain && name.contains('.')) || matches!(name, "acks" | "retries");
    if is_name { name } else { "a malformed property (not shown)" }
}

/// Describes a TOML error without the source line, which may contain a secret.
pub(crate) fn toml_error(source: &str, error: &toml::de::Error) -> String {
    let offset = error.span().map_or(0, |span| span.start);
    let line = source.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
    format!("TOML parse error at line {line}: {}", error.message())
}
