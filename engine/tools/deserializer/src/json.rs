//! Writes JSON within limits on its size and depth.

use model::text::is_unprintable;
use serde::Serialize;
use serde::de::IgnoredAny;
use std::io::{self, Write};

/// The deepest nesting of a schema or of data. It bounds the stack that the parsers need.
pub(crate) const DEPTH_MAX: usize = 64;
/// Field names repeat for every element of an array, so JSON can be far larger than its input.
const BYTES_MAX: usize = 16 << 20;

/// Decoded data. The fields are those of `Decoded`.
pub(crate) struct Document {
    pub(crate) json: String,
    pub(crate) branches: Option<String>,
}

impl From<String> for Document {
    fn from(json: String) -> Self {
        Self { json, branches: None }
    }
}

fn too_large() -> String {
    format!("the JSON exceeds {} MiB", BYTES_MAX >> 20)
}

/// Applies the limit to JSON as `weir consume` prints it, with unprintable characters escaped.
pub(crate) fn check_escaped_size(json: &str) -> Result<(), String> {
    const ESCAPE_BYTES: usize = r"\u0000".len();
    let size = |one| if is_unprintable(one) { ESCAPE_BYTES } else { one.len_utf8() };
    let fits = json.len() * ESCAPE_BYTES <= BYTES_MAX
        || json.chars().map(size).sum::<usize>() <= BYTES_MAX;
    if fits { Ok(()) } else { Err(too_large()) }
}

/// Follows the nesting of JSON text, byte by byte.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    fn advance(&mut self, byte: u8) {
        match byte {
            _ if std::mem::take(&mut self.is_escaped) => {}
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = byte == b'\\',
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

/// The deepest nesting of JSON text.
pub(crate) fn depth(text: &str) -> usize {
    let mut nesting = Nesting::default();
    let depths = text.bytes().map(|byte| {
        nesting.advance(byte);
        nesting.depth
    });
    depths.max().unwrap_or(0)
}

/// Collects JSON text without the white space between its tokens. A write fails at a limit, which
/// stops the serializer that produces the text.
#[derive(Default)]
pub(crate) struct Output {
    bytes: Vec<u8>,
    nesting: Nesting,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > BYTES_MAX {
            return Err(io::Error::other(too_large()));
        }
        for &byte in bytes {
            self.nesting.advance(byte);
            if self.nesting.depth > DEPTH_MAX {
                return Err(io::Error::other(format!(
                    "the data is nested more than {DEPTH_MAX} deep"
                )));
            }
            if self.nesting.is_in_string || !byte.is_ascii_whitespace() {
                self.bytes.push(byte);
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    pub(crate) fn put(&mut self, json: &str) -> Result<(), String> {
        self.write_all(json.as_bytes()).map_err(|error| error.to_string())
    }

    pub(crate) fn serialize(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), String> {
        serde_json::to_writer(self, value).map_err(|error| error.to_string())
    }

    pub(crate) fn finish(self) -> String {
        String::from_utf8(self.bytes).expect("only text was written")
    }
}

/// Validates JSON and puts it on one line. Its numbers and the order of its fields do not change.
pub(crate) fn compact(bytes: &[u8]) -> Result<String, String> {
    let text = str::from_utf8(bytes).map_err(|_| "the data is not UTF-8")?;
    serde_json::from_str::<IgnoredAny>(text)
        .map_err(|error| format!("the data is not JSON: {error}"))?;
    let mut output = Output::default();
    output.put(text).map(|()| output.finish())
}

/// JSON has no infinity and no NaN, so these are strings, as in Protobuf's JSON.
pub(crate) fn float<F: Copy + Into<f64> + std::fmt::Debug>(number: F) -> String {
    match number.into() {
        f64::INFINITY => r#""Infinity""#.to_owned(),
        f64::NEG_INFINITY => r#""-Infinity""#.to_owned(),
        wide if wide.is_nan() => r#""NaN""#.to_owned(),
        _ => format!("{number:?}"),
    }
}
