//! Removes the `reserved` statements from a Protobuf file.
//!
//! They do not affect the encoding. Karapace returns reserved numbers and names in one statement,
//! which the grammar forbids.

/// The text without its `reserved` statements. A field or type that is named `reserved` stays.
pub(crate) fn remove(text: &str) -> String {
    let (mut kept, mut rest) = (String::with_capacity(text.len()), text);
    // The position in `kept` of the previous token, if that token is `reserved`.
    let mut keyword_at = None;
    let mut is_removing = false;
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_bytes(rest));
        let is_blank = token.trim().is_empty() || token.starts_with('/');
        if !is_blank && !is_removing {
            let is_literal = matches!(token.as_bytes()[0], b'0'..=b'9' | b'-' | b'"' | b'\'');
            if let Some(at) = keyword_at.filter(|_| is_literal) {
                kept.truncate(at);
                is_removing = true;
            }
            keyword_at = (token == "reserved").then_some(kept.len());
        }
        if is_removing {
            is_removing = token != ";";
        } else {
            kept += token;
        }
    }
    kept
}

/// The length of the comment, string, word or other character at the start of the text.
fn token_bytes(text: &str) -> usize {
    let is_in_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let end = match text.as_bytes() {
        [b'/', b'/', ..] => text.find('\n'),
        [b'/', b'*', ..] => text[2..].find("*/").map(|at| at + 4),
        [quote @ (b'"' | b'\''), rest @ ..] => {
            let mut is_escaped = false;
            let closing = rest.iter().position(|byte| {
                let closes = byte == quote && !is_escaped;
                is_escaped = *byte == b'\\' && !is_escaped;
                closes
            });
            closing.map(|at| at + 2)
        }
        _ if text.starts_with(is_in_word) => text.find(|character| !is_in_word(character)),
        _ => Some(text.ceil_char_boundary(1)),
    };
    end.unwrap_or(text.len())
}
