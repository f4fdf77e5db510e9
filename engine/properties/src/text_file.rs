//! The one reader of the text files that users write, for both programs.
//!
//! Editors and spreadsheets add a byte order mark, end lines with CRLF, or save UTF-16. Each of
//! these forms gives the same text as plain UTF-8, and any other encoding is an error.

use std::borrow::Cow;
use std::path::Path;

/// Whether the bytes start with the byte order mark of UTF-16.
#[must_use]
pub fn is_utf16(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Removes a byte order mark, and converts the UTF-16 that it announces to UTF-8. Bytes without a
/// mark stay as they are.
///
/// # Errors
/// The UTF-16 text is malformed.
pub fn unmarked(bytes: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, 0, 0, ..] => return Err("the text is UTF-32; save it as UTF-8".to_owned()),
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        _ => return Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).into()),
    };
    let ((units, odd), mut text) = (rest.as_chunks(), String::new());
    let truncated = odd.first().map(|_| None);
    for character in
        char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok).chain(truncated)
    {
        let line = || line_after(text.as_bytes());
        text.push(character.ok_or_else(|| {
            format!("line {} is not valid UTF-16; save the file as UTF-8", line())
        })?);
    }
    Ok(text.into_bytes().into())
}

fn line_after(bytes: &[u8]) -> usize {
    bytes.split(|byte| *byte == b'\n').count()
}

/// Decodes text and keeps its line ends, for a value that is used verbatim.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16 with a byte order mark. The message quotes none of them.
pub fn decode_verbatim(bytes: &[u8]) -> Result<String, String> {
    let bytes = unmarked(bytes)?;
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let valid = valid.split('\0').next().unwrap_or_default();
    match bytes.get(valid.len()) {
        None => Ok(valid.to_owned()),
        Some(byte) => {
            let guess =
                if *byte == 0 { "UTF-16 without a byte order mark" } else { "Windows-1252" };
            Err(format!(
                "line {} is not UTF-8 text, and may be {guess}; save the file as UTF-8",
                line_after(valid.as_bytes())
            ))
        }
    }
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
        assert!(
            decode(&utf16("ab", u16::to_le_bytes))
                .unwrap_err()
                .contains("without a byte order mark")
        );
        assert!(decode(b"\xff\xfea\0\n\0b").unwrap_err().starts_with("line 2 is not valid UTF-16"));
    }
}
