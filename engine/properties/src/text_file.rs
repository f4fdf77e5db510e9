//! The only place where the bytes of users' files become text, for both programs.
//!
//! encoding_rs reads UTF-8, or the UTF-16 that a byte order mark announces, and removes the mark.

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252, mem};
use std::borrow::Cow;
use std::path::Path;

/// Returns the text, and whether it has U+FFFD in place of malformed bytes.
fn decode_with_replacement(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    (text, is_malformed)
}

/// Decodes text as Java's readers do, which replace malformed bytes.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode_with_replacement(bytes).0
}

/// Decodes text and keeps its line ends, for a value that is used verbatim.
///
/// # Errors
/// The bytes are malformed, or have a NUL. The message names the line, and quotes none of them.
pub fn decode_verbatim(bytes: &[u8]) -> Result<String, String> {
    let (text, is_malformed) = decode_with_replacement(bytes);
    let is_invalid = |one| one == '\0' || is_malformed && one == char::REPLACEMENT_CHARACTER;
    let Some(at) = text.find(is_invalid) else { return Ok(text.into_owned()) };
    let line = text[..at].split('\n').count();
    Err(format!("line {line} is not UTF-8 text; save the file as UTF-8"))
}

/// Whether the bytes start with the byte order mark of UTF-16.
#[must_use]
pub fn is_utf16(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// The text of an input that declares itself as text by a byte order mark.
fn if_marked(bytes: &[u8]) -> Result<Option<String>, String> {
    Encoding::for_bom(bytes).map(|_| decode_verbatim(bytes)).transpose()
}

/// For an input that may be binary: bytes without a byte order mark stay as they are, and all others
/// become UTF-8 without one.
///
/// # Errors
/// As `decode_verbatim`.
pub fn unmarked(bytes: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    Ok(if_marked(bytes)?.map_or(bytes.into(), |text| text.into_bytes().into()))
}

/// Decodes a properties file as ISO-8859-1, as Kafka does. A file with a byte order mark has the
/// encoding of that mark, which would otherwise become a part of the first name.
///
/// # Errors
/// As `decode_verbatim`.
pub fn decode_properties(bytes: &[u8]) -> Result<String, String> {
    Ok(if_marked(bytes)?.unwrap_or_else(|| mem::decode_latin1(bytes).into_owned()))
}

/// What a reader of Windows-1252 finds in the bytes that gave this text as ISO-8859-1.
#[must_use]
pub fn reread_as_windows_1252(text: &str) -> String {
    let reread = |one: char| match u8::try_from(one) {
        Ok(byte) => WINDOWS_1252.decode_without_bom_handling(&[byte]).0.into_owned(),
        Err(_) => one.to_string(),
    };
    text.chars().map(reread).collect()
}

/// Decodes text, with a line feed for each line end.
///
/// # Errors
/// As `decode_verbatim`.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = decode_verbatim(bytes)?;
    Ok(if text.contains('\n') { text.replace("\r\n", "\n") } else { text.replace('\r', "\n") })
}

/// Reads and decodes a file. The error does not name it.
///
/// # Errors
/// The file cannot be read, or as `decode`.
pub fn read(path: impl AsRef<Path>) -> Result<String, String> {
    decode(&std::fs::read(path).map_err(|error| error.to_string())?)
}

/// Reads a file whose lines need not be UTF-8, as `unmarked` gives it.
///
/// # Errors
/// The file cannot be read, or as `unmarked`.
pub fn read_bytes(path: impl AsRef<Path>) -> Result<Vec<u8>, String> {
    unmarked(&std::fs::read(path).map_err(|error| error.to_string())?).map(Cow::into_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn every_saved_form_decodes_to_the_plain_text() {
        let plain = "a=é\n𝄞\n";
        for end in ["\n", "\r\n", "\r"] {
            let text = plain.replace('\n', end);
            let marked = format!("\u{feff}{text}");
            for bytes in [
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
                marked.into_bytes(),
                text.into_bytes(),
            ] {
                assert_eq!(decode(&bytes).as_deref(), Ok(plain), "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encoding_is_an_error_that_names_the_line() {
        assert!(decode(b"a\nb\xe9\n").unwrap_err().starts_with("line 2 is not UTF-8"));
        assert!(decode(&utf16("ab", u16::to_le_bytes)).unwrap_err().starts_with("line 1 is not"));
        assert!(decode(b"\xff\xfea\0\n\0b").unwrap_err().starts_with("line 2 is not"));
    }

    #[test]
    fn malformed_text_after_a_byte_order_mark_is_refused_by_every_strict_reader() {
        for bytes in [&b"\xff\xfea\0=\0\0\xd8"[..], b"\xef\xbb\xbfa=\xe9"] {
            assert!(decode_properties(bytes).is_err() && unmarked(bytes).is_err(), "{bytes:?}");
        }
        assert_eq!(*unmarked(b"\xe9\0").unwrap(), *b"\xe9\0");
    }
}
