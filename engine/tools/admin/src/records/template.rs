//! Parses the `--format-string` of `weir consume`.
//!
//! The fields have the letters of kcat and of rpk. Only `%T` differs between those tools, and has
//! kcat's meaning here.

const FIELDS: &str = "use %t, %p, %o, %T, %k, %K, %s, %S, %h or %H, or %% for a percent sign";
const ESCAPES: &str = r"use \n, \r, \t, \xNN with two hexadecimal digits, or \\ for a backslash";

/// One part of the output of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    KeyLength,
    Value,
    ValueLength,
    Headers,
    HeaderCount,
}

/// The parts that are printed for each record, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Template(pub(super) Vec<Part>);

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err(r"the format string is empty; '%s\n' prints each value".to_owned());
        }
        let (mut template, mut rest) = (Self::default(), text.chars());
        while let Some(character) = rest.next() {
            match character {
                '\\' => template.push_literal(&[escaped(&mut rest)?]),
                '%' => match rest.next().ok_or(format!("a % ends the format string; {FIELDS}"))? {
                    literal @ ('%' | '{' | '}') => template.push_literal(&[literal as u8]),
                    letter if rest.as_str().starts_with('{') => {
                        return Err(format!(
                            "%{letter} takes no modifier in braces; write %{{ for a literal brace"
                        ));
                    }
                    letter => template.0.push(field(letter)?),
                },
                _ => template.push_literal(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        Ok(template)
    }

    pub(super) fn push_literal(&mut self, bytes: &[u8]) {
        match self.0.last_mut() {
            Some(Part::Literal(literal)) => literal.extend_from_slice(bytes),
            _ => self.0.push(Part::Literal(bytes.to_vec())),
        }
    }
}

fn field(letter: char) -> Result<Part, String> {
    Ok(match letter {
        't' => Part::Topic,
        'p' => Part::Partition,
        'o' => Part::Offset,
        'T' | 'd' => Part::Timestamp,
        'k' => Part::Key,
        'K' => Part::KeyLength,
        's' | 'v' => Part::Value,
        'S' | 'V' => Part::ValueLength,
        'h' => Part::Headers,
        'H' => Part::HeaderCount,
        _ => return Err(format!("%{letter} is not a field; {FIELDS}")),
    })
}

/// Reads the rest of an escape sequence.
fn escaped(rest: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match rest.next().ok_or(format!("a backslash ends the format string; {ESCAPES}"))? {
        'n' => Ok(b'\n'),
        'r' => Ok(b'\r'),
        't' => Ok(b'\t'),
        '\\' => Ok(b'\\'),
        'x' => {
            let mut digit = || rest.next()?.to_digit(16);
            let (high, low) =
                digit().zip(digit()).ok_or(format!(r"\x is incomplete; {ESCAPES}"))?;
            Ok((high * 16 + low) as u8)
        }
        other => Err(format!(r"\{other} is not an escape sequence; {ESCAPES}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_format_string_is_refused_with_its_cause() {
        for (text, named) in [
            ("", "empty"),
            ("%s%", "ends"),
            ("%s\\", "ends"),
            ("%ä", "%ä is not a field"),
            ("%v{hex}", "modifier"),
            (r"\q", r"\q is not"),
            (r"\x4", "incomplete"),
            (r"\x+4", "incomplete"),
        ] {
            assert!(Template::parse(text).unwrap_err().contains(named), "{text}");
        }
        let literal = Part::Literal(b"%{\xff\\\n".to_vec());
        assert_eq!(Template::parse(r"%v%%%{\xfF\\\n").unwrap().0, [Part::Value, literal]);
    }
}
