//! The file format of `java.util.Properties`.
//!
//! Passwords pass through this parser, so it must agree with Java on every byte. It also keeps line
//! numbers, which let a message point at an entry without quoting it.

const BLANK: [char; 3] = [' ', '\t', '\x0c'];

/// One `name=value` entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The unescaped name.
    pub name: String,
    /// The unescaped value, with its trailing white space.
    pub value: String,
    /// The line on which the entry starts, counted from 1.
    pub line: usize,
}

/// Trims a value as Kafka does. Unlike `str::trim`, this keeps a no-break space.
#[must_use]
pub fn trim(value: &str) -> &str {
    value.trim_matches(|c| c <= ' ')
}

/// Returns the entries in file order. If a name repeats, the caller keeps the last value.
///
/// # Errors
/// A `\u` escape is malformed.
pub fn parse(text: &str) -> Result<Vec<Entry>, String> {
    let text = text.replace("\r\n", "\n");
    let (mut entries, mut logical, mut first_line) = (Vec::new(), String::new(), 0);
    // The additional empty line ends an entry whose last character is a backslash.
    for (line, number) in text.split(['\n', '\r']).chain([""]).zip(1..) {
        let line = line.trim_start_matches(BLANK);
        if logical.is_empty() {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            first_line = number;
        }
        logical.push_str(line);
        if (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            logical.pop();
        } else {
            entries.push(split(&std::mem::take(&mut logical), first_line)?);
        }
    }
    Ok(entries)
}

fn split(logical: &str, line: usize) -> Result<Entry, String> {
    let mut is_escaped = false;
    let name_end = logical.find(|c| {
        let ends = !is_escaped && (c == '=' || c == ':' || BLANK.contains(&c));
        is_escaped = c == '\\' && !is_escaped;
        ends
    });
    let (name, rest) = logical.split_at(name_end.unwrap_or(logical.len()));
    let rest = rest.trim_start_matches(BLANK);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANK);
    let entry = unescape(name).zip(unescape(value));
    entry.map(|(name, value)| Entry { name, value, line }).ok_or_else(|| {
        format!("line {line}: \\u needs four hexadecimal digits; write a backslash as \\\\")
    })
}

fn unescape(text: &str) -> Option<String> {
    // Two \u escapes can form one surrogate pair, so the text is collected as UTF-16.
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            c = match chars.next()? {
                'u' => {
                    let unit =
                        (0..4).try_fold(0, |n, _| Some(n * 16 + chars.next()?.to_digit(16)?));
                    units.push(unit? as u16);
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                other => other,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::{Random, for_fuzzing};

    fn pairs(bytes: &[u8]) -> Vec<(String, String)> {
        parse(&crate::text_file::decode_properties(bytes).unwrap())
            .unwrap()
            .into_iter()
            .map(|entry| (entry.name, entry.value))
            .collect()
    }

    #[test]
    fn entries_are_read_as_java_reads_them() {
        for (file, name, value) in [
            (&b" a : b "[..], "a", "b "),
            (b"a b=c", "a", "b=c"),
            (b"a==b", "a", "=b"),
            (b"a", "a", ""),
            (b"a\\ b\\:=c#d", "a b:", "c#d"),
            (b"# comment \\\na=b", "a", "b"),
            (b"! comment\ra=b\\\r\n   #c\\\n\n", "a", "b#c"),
            (b"a=b\\\\\n", "a", "b\\"),
            (b"a=b\\", "a", "b"),
            (b"a=\\ud83d\\ude00\\q", "a", "\u{1f600}q"),
            (b"a=\\u00\\\n e4", "a", "ä"),
            (b"a=\xe4\x80\x85", "a", "ä\u{80}\u{85}"),
            (b"\xef\xbb\xbfa=\xc3\xa4", "a", "ä"),
            (b"\xff\xfea\0=\0\xe4\0", "a", "ä"),
        ] {
            assert_eq!(pairs(file), [(name.to_owned(), value.to_owned())], "{file:?}");
        }
        let error = parse("a=b\nc=secret\\user").unwrap_err();
        assert!(error.starts_with("line 2") && !error.contains("secret"), "{error}");
    }

    fn random_text(random: &mut Random) -> String {
        let alphabet: Vec<char> = "au0 \t\x0c\n\r\\\\=:#!ä\u{85}€😀".chars().collect();
        let length = 1 + random.below(12);
        (0..length).map(|_| alphabet[random.below(alphabet.len() as u64) as usize]).collect()
    }

    fn escape(text: &str, random: &mut Random) -> String {
        let escape_unit = |unit: u16| {
            let escaped = match u8::try_from(unit).map(char::from) {
                Ok(c) if c.is_alphanumeric() => c.to_string(),
                Ok(c) if " \\=:#!".contains(c) => format!("\\{c}"),
                _ => format!("\\u{unit:04x}"),
            };
            // A continuation at the end of a name would swallow a separator that is only a space.
            ["", "", "\\\n  ", "\\\r\n\t"][random.below(4) as usize].to_owned() + &escaped
        };
        text.encode_utf16().map(escape_unit).collect()
    }

    #[test]
    fn fuzz_escaped_entries_round_trip_and_arbitrary_text_does_not_panic() {
        let (mut random, runs) = for_fuzzing();
        for _ in 0..runs {
            let (name, value) = (random_text(&mut random), random_text(&mut random));
            let separator = ["=", " ", " : ", "\t=\t"][random.below(4) as usize];
            let file = [escape(&name, &mut random), escape(&value, &mut random)].join(separator);
            let _ = parse(&format!("{name}{value}"));
            let bytes: Vec<u8> = file.chars().map(|c| c as u8).collect();
            assert_eq!(pairs(&bytes), [(name, value)], "{file:?}");
        }
    }
}
