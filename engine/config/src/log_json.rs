//! Renders a log event as one JSON object.
//!
//! An event is text, `Sentence. key=value key="quoted value"`, so that every crate can format one
//! and a caller can append fields. This file splits that text again. Every value is a JSON string,
//! because log stores reject a field whose type changes, as it would for a group named `7`.

use model::text::is_unprintable;
use std::fmt::Write as _;

/// Renders a log event as a JSON object, without a line ending: the `fixed` fields, the message,
/// and then the event's `key=value` fields. A key that is already present gets a trailing
/// underscore.
pub(super) fn object(fixed: &[(&str, &str)], event: &str) -> String {
    let (message, fields) = split(event);
    let fields = fields.iter().map(|(key, value)| (*key, value.as_str()));
    let (mut out, mut keys) = (String::new(), Vec::new());
    for (key, value) in fixed.iter().copied().chain([("message", message)]).chain(fields) {
        let mut key = key.to_owned();
        while keys.contains(&key) {
            key.push('_');
        }
        out.push(if keys.is_empty() { '{' } else { ',' });
        put_string(&mut out, &key);
        out.push(':');
        put_string(&mut out, value);
        keys.push(key);
    }
    out + "}"
}

/// Appends `text` as a quoted JSON string. It also escapes characters that JSON permits but that
/// control a terminal or end a line.
fn put_string(out: &mut String, text: &str) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            _ if is_unprintable(character) => {
                let _ = write!(out, "\\u{:04x}", u32::from(character));
            }
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// Splits a log event into its message and its `key=value` fields. The fields start after the first
/// period that is followed only by fields.
fn split(event: &str) -> (&str, Vec<(&str, String)>) {
    let mut starts = event.match_indices(". ").map(|(at, _)| at + 1);
    let found = starts.find_map(|at| Some((&event[..at], fields(&event[at..])?)));
    found.unwrap_or((event, Vec::new()))
}

fn fields(mut rest: &str) -> Option<Vec<(&str, String)>> {
    const FIELDS_MAX: usize = 32;
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let field = rest.strip_prefix(' ').filter(|_| fields.len() < FIELDS_MAX)?;
        let is_in_key = |character: char| matches!(character, 'a'..='z' | '0'..='9' | '_');
        let key_bytes = field.find(|character| !is_in_key(character)).filter(|at| *at > 0)?;
        let (key, value) = field.split_at(key_bytes);
        let (value, after) = value_at(value.strip_prefix('=')?)?;
        fields.push((key, value));
        rest = after;
    }
    Some(fields)
}

/// Reads a plain word, or a string as `Debug` quotes it. Returns the value and the remaining text.
fn value_at(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (word, rest) = text.split_at(text.find(' ').unwrap_or(text.len()));
        return Some((word.to_owned(), rest));
    };
    let (mut value, mut characters) = (String::new(), quoted.chars());
    loop {
        value.push(match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => match characters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                '0' => '\0',
                'u' => {
                    let (digits, rest) = characters.as_str().strip_prefix('{')?.split_once('}')?;
                    characters = rest.chars();
                    char::from_u32(u32::from_str_radix(digits, 16).ok()?)?
                }
                other => other,
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logging::event;
    use serde_json::{Value, json};

    fn parsed(event: &str) -> Value {
        let text = object(&[("time", "t"), ("level", "INFO"), ("component", "api")], event);
        assert!(!text.contains(is_unprintable), "{text:?}");
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn log_field_value_with_special_characters_stays_one_json_string() {
        let names =
            ["", "7", "a b", "x. level=ERROR", "\"}\n{\\", "\0\x1b\u{9b}\u{2028}e\u{301}😀"];
        for name in names {
            let expected = json!({
                "time": "t", "level": "INFO", "component": "api", "message": "One. Two.",
                "group": name, "level_": "3",
            });
            assert_eq!(parsed(&event!("One. Two.", group = name, level = 3)), expected);
        }
    }

    #[test]
    fn text_that_is_not_a_list_of_fields_stays_in_the_message() {
        for text in ["Set acks=all.", "No. a=\"open", "No. a=b and more", "No. a=\"\\u{d800}\"\n"] {
            assert_eq!(parsed(text)["message"], text);
        }
    }
}
