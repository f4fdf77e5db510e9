//! Reads JSON token by token. Unlike a parsed tree, this keeps every digit and takes no memory.

use serde::de::IgnoredAny;
use std::borrow::Cow;

/// The remaining tokens of valid JSON: strings with their quotes, literals, and punctuation.
#[derive(Clone)]
pub(super) struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    /// `None` if the bytes are not JSON.
    pub(super) fn of(bytes: &'a [u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        serde_json::from_str::<IgnoredAny>(text).ok().map(|_| Self(text))
    }

    /// The next token, or an empty one at the end.
    pub(super) fn take(&mut self) -> &'a str {
        let text = self.0.trim_ascii_start();
        let length = match text.as_bytes() {
            [b'{' | b'}' | b'[' | b']' | b',' | b':', ..] => 1,
            bytes @ [b'"', ..] => {
                let mut at = 1;
                while bytes[at] != b'"' {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                at + 1
            }
            bytes => {
                let is_end = |byte: &u8| matches!(byte, b',' | b'}' | b']' | ..=b' ');
                bytes.iter().position(is_end).unwrap_or(bytes.len())
            }
        };
        self.0 = &text[length..];
        &text[..length]
    }

    /// The remaining text, with each escape in a string replaced by its character.
    pub(super) fn unescaped(mut self) -> String {
        let mut text = String::with_capacity(self.0.len());
        while !self.0.is_empty() {
            text += &self.0[..self.0.len() - self.0.trim_ascii_start().len()];
            let token = self.take();
            match string(token) {
                Some(inner) => text.extend(["\"", &inner, "\""]),
                None => text += token,
            }
        }
        text
    }

    /// The first token of the next element or member, or `None` after the closing bracket.
    pub(super) fn take_item(&mut self) -> Option<&'a str> {
        match self.take() {
            "," => Some(self.take()),
            "]" | "}" => None,
            first => Some(first),
        }
    }

    /// Takes the rest of the value that starts with `first`, and visits all its tokens.
    pub(super) fn finish_value(&mut self, first: &'a str, mut visit: impl FnMut(&'a str)) {
        let (mut token, mut depth) = (first, 0_usize);
        loop {
            visit(token);
            match token {
                "{" | "[" => depth += 1,
                "}" | "]" => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return;
            }
            token = self.take();
        }
    }
}

/// The text of a token, if it is a string.
pub(super) fn string(token: &str) -> Option<Cow<'_, str>> {
    let inner = token.strip_prefix('"')?.strip_suffix('"')?;
    let unescaped = inner.contains('\\').then(|| serde_json::from_str(token).ok());
    Some(unescaped.flatten().map_or(Cow::Borrowed(inner), Cow::Owned))
}
