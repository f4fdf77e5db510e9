//! The text of a log event: a sentence, followed by `key=value` fields.
//!
//! Crates without I/O format their events here, and the broker writes them.

use std::fmt::{Display, Write as _};

/// The maximum size of a log field's value. A longer value is truncated, because clients choose
/// names of up to 32 KiB.
const VALUE_BYTES_MAX: usize = 2048;

/// Appends ` key=value`. The value is quoted unless it is one plain word, so that text from a
/// client cannot forge another field.
pub fn put_field(text: &mut String, key: &str, value: &dyn Display) {
    let mut value = value.to_string();
    if value.len() > VALUE_BYTES_MAX {
        value.truncate(value.floor_char_boundary(VALUE_BYTES_MAX));
        value.push_str("...");
    }
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"=\\".contains(&byte);
    let _ = if !value.is_empty() && value.bytes().all(is_plain) {
        write!(text, " {key}={value}")
    } else {
        write!(text, " {key}={value:?}")
    };
}

/// The value of a field that lists numbers, such as `1,2,3`.
#[must_use]
pub fn list(numbers: &[i32]) -> String {
    numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// Formats a sentence and its fields: `log_event!("Closed a connection.", peer = address)`.
#[macro_export]
macro_rules! log_event {
    ($sentence:expr $(, $key:ident = $value:expr)+ $(,)?) => {{
        let mut text = String::from($sentence);
        $($crate::log_event::put_field(&mut text, stringify!($key), &$value);)+
        text
    }};
}

#[cfg(test)]
mod tests {
    #[test]
    fn long_log_field_value_is_truncated_at_a_character_boundary() {
        let text = log_event!("Failed.", group = "€".repeat(10_000), next = 1);
        assert!(text.len() < 2100 && text.ends_with("€...\" next=1"), "{text}");
    }
}
