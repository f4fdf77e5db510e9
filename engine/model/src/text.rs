//! Makes text safe to print: control characters are escaped and secrets are redacted.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// The text that replaces a secret.
pub const REDACTED: &str = "***";

/// Whether a character can end a line, control a terminal or reorder the text around it.
#[must_use]
pub fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes unprintable characters, as in `\n` and `\u{1b}`, so that the text stays on one line.
///
/// Backslashes are kept, so a text that passes through several layers is escaped only once.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Quotes a word of a printed command, so that a shell reads it as one literal argument.
#[must_use]
pub fn shell_quoted(word: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_.,:/".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if !word.contains(is_unprintable) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let escaped = word.bytes().map(|byte| match is_plain(byte.into()) {
        true => char::from(byte).to_string(),
        false => format!("\\x{byte:02x}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}

/// Whether the name of a setting, flag or environment variable indicates a secret value. Beside
/// the broker's own secret settings, it recognizes the usual names of other programs.
#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    const PUBLIC_ENDINGS: [&str; 8] =
        [".file", ".path", ".location", ".class", ".algorithm", ".iterations", ".length", ".ms"];
    const WORDS: [&str; 4] = ["passw", "passphrase", "secret", "jaas.config"];
    const ENDINGS: [&str; 13] = [
        "token",
        "credentials",
        "authorization",
        "apikey",
        ".pass",
        ".pwd",
        ".user.info",
        ".key.pem",
        ".keystore.key",
        ".api.key",
        ".access.key",
        ".private.key",
        ".master.key",
    ];
    let name = format!(".{}", name.to_ascii_lowercase().replace(['-', '_'], "."));
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
    let is_suspect = WORDS.iter().any(|word| name.contains(word)) || ends_with(&ENDINGS);
    ends_with(&crate::secret_settings::SECRET_SETTINGS) || is_suspect && !ends_with(&PUBLIC_ENDINGS)
}

/// Redacts one command-line argument or option value: values of secret settings, credentials and
/// queries in URLs, and PEM private keys. Use [`Secrets`] for a message that quotes an argument.
#[must_use]
pub fn redacted(argument: &str) -> String {
    let mut result = String::new();
    let mut position = 0;
    for range in secret_ranges(argument) {
        if range.start >= position {
            result.extend([&argument[position..range.start], REDACTED]);
        }
        position = position.max(range.end);
    }
    result + &argument[position..]
}

/// A command line with an asterisk for each byte of its secrets. Every argument keeps its length.
#[must_use]
pub fn masked(arguments: &[OsString]) -> Vec<OsString> {
    let mut follows_secret_flag = false;
    let mask = |argument: &OsString| {
        let mut bytes = argument.as_bytes().to_vec();
        let chunks = bytes.utf8_chunks();
        let text: String = chunks
            .map(|part| part.valid().to_owned() + &"_".repeat(part.invalid().len()))
            .collect();
        // A password may contain what looks like the next flag of a list.
        let assigned = text.match_indices('=').find_map(|(at, _)| secret_value(&text, at));
        let rest = if follows_secret_flag { Some(0) } else { assigned.map(|value| value.start) };
        for range in secret_ranges(&text).into_iter().chain(rest.map(|start| start..text.len())) {
            bytes[range].fill(b'*');
        }
        follows_secret_flag = text.starts_with("--") && awaits_secret(&text);
        OsString::from_vec(bytes)
    };
    arguments.iter().map(mask).collect()
}

/// Whether an argument is only the name of a secret, whose value is then the next argument.
fn awaits_secret(argument: &str) -> bool {
    let name = argument.trim_end_matches('=');
    name.contains(['-', '.']) && name.chars().all(is_name_character) && is_secret_name(name)
}

/// Whether an argument has [`REDACTED`] in the place of a secret.
#[must_use]
pub fn was_redacted(argument: &str) -> bool {
    secret_ranges(argument).into_iter().any(|range| &argument[range] == REDACTED)
}

/// The positions of the secrets in an argument, ordered by their start. They may overlap.
fn secret_ranges(text: &str) -> Vec<Range<usize>> {
    let separators = text.match_indices(['=', ':', ' ', '\t']);
    let mut ranges: Vec<_> = separators.filter_map(|(at, _)| secret_value(text, at)).collect();
    for (at, separator) in text.match_indices("://") {
        let start = at + separator.len();
        let end = word_end(text, start);
        ranges.extend(url_credentials(text, start));
        ranges.extend(text[start..end].find('?').map(|query| start + query + 1..end));
    }
    ranges.extend(text.match_indices('@').filter_map(|(at, _)| address_password(text, at)));
    let pem = text.find("-----BEGIN").filter(|_| text.contains("PRIVATE KEY"));
    ranges.extend(pem.map(|start| start..text.len()));
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);
    ranges
}

fn word_end(text: &str, start: usize) -> usize {
    text[start..].find(char::is_whitespace).map_or(text.len(), |length| start + length)
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

/// The value after the separator at `at`, if the name before it is secret. A value may contain any
/// character, so it extends to the end of the text or, in a list of flags, to the next flag.
fn secret_value(text: &str, at: usize) -> Option<Range<usize>> {
    let before = text[..at].trim_end_matches([' ', '"', '\'']);
    let (prefix, name) = before.split_at(before.trim_end_matches(is_name_character).len());
    let value = text[at + 1..].trim_start();
    let start = text.len() - value.len();
    let word = &text[start..word_end(text, start)];
    let is_assignment = match &text[at..=at] {
        "=" => true,
        // A host or a path may contain a word such as "secret".
        ":" => !prefix.ends_with('/') && !starts_with_port(value),
        _ => !prefix.ends_with('/') && name.contains(['-', '.']) && !value.starts_with(['=', '-']),
    };
    let is_basic_auth = matches!(name, "-u" | "--user") && word.contains(':');
    let is_placeholder = word.starts_with("${") && word.find('}') == Some(word.len() - 1);
    if !is_assignment || is_placeholder || !(is_secret_name(name) || is_basic_auth) {
        return None;
    }
    let next_flag = value
        .find(" --")
        .filter(|end| text.starts_with("--") && !value[..*end].contains(['"', '\'', ' ']));
    Some(start..start + next_flag.unwrap_or(value.len()))
}

fn starts_with_port(text: &str) -> bool {
    text.split([',', '/', '?', ' ']).next().is_some_and(|port| port.parse::<u16>().is_ok())
}

/// The password of the URL whose authority begins at `start`, or the token in place of its user.
fn url_credentials(text: &str, start: usize) -> Option<Range<usize>> {
    let word = &text[start..word_end(text, start)];
    let may_continue = word.rsplit_once(':').is_some_and(|(_, rest)| !starts_with_port(rest));
    let length = word.rfind('@').or_else(|| text[start..].rfind('@').filter(|_| may_continue))?;
    let colon = text[start..start + length].find(':').filter(|colon| colon + 1 < length);
    Some(start + colon.map_or(0, |colon| colon + 1)..start + length)
}

/// The password in `USER:PASSWORD@HOST` without a scheme, where `at` is the position of the `@`.
fn address_password(text: &str, at: usize) -> Option<Range<usize>> {
    let (user, password) = text[..at].rsplit(char::is_whitespace).next()?.split_once(':')?;
    let is_other_syntax =
        user.ends_with("file") || password.starts_with("//") || text[at..].starts_with("@sha256:");
    let word = text[..word_end(text, at)].rsplit(char::is_whitespace).next()?;
    (!is_other_syntax && !is_voter_list(word)).then(|| at - password.len()..at)
}

/// Whether a word is `ID@HOST:PORT,...`, alone or as the value of a setting.
fn is_voter_list(word: &str) -> bool {
    let is_voter = |voter: &str| {
        let parts = voter.split_once('@').and_then(|(id, at)| Some((id, at.rsplit_once(':')?)));
        parts.is_some_and(|(id, (host, port))| {
            id.parse::<i32>().is_ok() && port.parse::<u16>().is_ok() && !host.contains('@')
        })
    };
    let (name, list) = word.rsplit_once('=').unwrap_or(("", word));
    !name.contains([':', '@']) && list.trim_end_matches(',').split(',').all(is_voter)
}

/// The secrets that a program received as arguments, for removal from messages that quote them.
#[derive(Clone, Default)]
pub struct Secrets(BTreeSet<String>);

impl Secrets {
    /// The length from which a secret is redacted wherever it occurs. A shorter secret is redacted
    /// only as a whole word, because it also occurs in other words.
    const DISTINCTIVE_BYTES: usize = 8;

    /// Finds the secrets in these arguments.
    pub fn of(arguments: impl IntoIterator<Item = impl AsRef<std::ffi::OsStr>>) -> Self {
        let mut secrets = Self::default();
        secrets.extend(arguments);
        secrets
    }

    /// Takes each of these values for a secret.
    pub fn of_values(values: impl IntoIterator<Item = String>) -> Self {
        Self(values.into_iter().filter(|value| !value.is_empty()).collect())
    }

    /// Adds the secrets in these arguments, including a value that follows its name separately.
    pub fn extend(&mut self, arguments: impl IntoIterator<Item = impl AsRef<std::ffi::OsStr>>) {
        let mut follows_secret_name = false;
        for argument in arguments {
            let argument = argument.as_ref().to_string_lossy();
            if follows_secret_name && !argument.starts_with("--") {
                self.insert(&argument);
            }
            secret_ranges(&argument).into_iter().for_each(|range| self.insert(&argument[range]));
            follows_secret_name = awaits_secret(&argument);
        }
    }

    /// Adds a value and the parts that a parser may quote: JAAS options, list items and PEM lines.
    fn insert(&mut self, value: &str) {
        let quoted = ['"', '\''].into_iter().flat_map(|mark| value.split(mark).skip(1).step_by(2));
        let assigned =
            value.split([' ', ';', '&']).filter_map(|word| Some(word.split_once('=')?.1));
        for part in value.split([',', ';', '\n']).chain(quoted).chain(assigned).chain([value]) {
            let part = part.trim();
            if part.contains(char::is_alphanumeric) || (part == value && !part.is_empty()) {
                let debug = format!("{part:?}");
                self.0.extend(
                    [part, &printable(part), &debug[1..debug.len() - 1]].map(str::to_owned),
                );
            }
        }
    }

    /// Replaces every secret in a message.
    #[must_use]
    pub fn redact(&self, message: &str) -> String {
        let mut result = String::new();
        let mut rest = message;
        while let Some(character) = rest.chars().next() {
            let is_next = |secret: &&String| {
                rest.strip_prefix(secret.as_str()).is_some_and(|after| {
                    secret.len() >= Self::DISTINCTIVE_BYTES
                        || !(result.ends_with(char::is_alphanumeric)
                            || after.starts_with(char::is_alphanumeric))
                })
            };
            let longest = self.0.iter().filter(is_next).map(String::len).max();
            let (taken, after) = rest.split_at(longest.unwrap_or(character.len_utf8()));
            result += if longest.is_some() { REDACTED } else { taken };
            rest = after;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_once() {
        let escaped = printable("a\n\r\t\0\x1b[2J\x7f\u{9b}\u{2028}\u{202e}\u{2066}ä");
        assert_eq!(escaped, r"a\n\r\t\u{0}\u{1b}[2J\u{7f}\u{9b}\u{2028}\u{202e}\u{2066}ä");
        assert!(matches!(printable(&escaped), Cow::Borrowed(_)));
    }

    #[test]
    fn secrets_in_arguments_are_redacted() {
        for (argument, expected) in [
            ("--url=https://me:s3:c/r@t@h:81/x", "--url=https://me:***@h:81/x"),
            ("https://me:two words@h", "https://me:***@h"),
            ("https://abc@h/x?sig=abc", "https://***@h/x?***"),
            ("me:abc@h:9092", "me:***@h:9092"),
            ("me:abc=1@h:9092", "me:***@h:9092"),
            ("1@a:9093,me:abc@h:9092", "1@a:***@h:9092"),
            ("ssl.key.password=a --b", "ssl.key.password=***"),
            ("ssl.key.password = a", "ssl.key.password = ***"),
            ("ssl.key.password: a", "ssl.key.password: ***"),
            (
                "--set=x.sasl.jaas.config=M required user_a=\"b --c\";",
                "--set=x.sasl.jaas.config=***",
            ),
            ("--set ssl.key.password=a --rate 5", "--set ssl.key.password=*** --rate 5"),
            ("x=-----BEGIN PRIVATE KEY-----\nabc", "x=***"),
            ("exec@1s=curl -u me:abc h", "exec@1s=curl -u ***"),
            ("curl -H 'Authorization: Bearer abc'", "curl -H 'Authorization: ***"),
            ("tool --api-key abc", "tool --api-key ***"),
        ] {
            assert_eq!(redacted(argument), expected);
            assert!(!was_redacted(argument), "{argument}");
        }
        assert!(was_redacted("--set=ssl.key.password=***"));
    }

    #[test]
    fn arguments_without_secrets_are_unchanged_by_redaction() {
        for argument in [
            "http://secrets:8081",
            "secret-store:9092,b:9092",
            "--key=uniform:100",
            "--payload=file:/a@b",
            "--password-file=a",
            "kill@5s+1s",
            "1@a:9093,2@[::1]:9093,3@c:9093",
            "--override=controller.quorum.voters=1@a:9093,2@b:9093",
            "delegation.token.max.lifetime.ms=5",
            "ssl.key.password=${env:PASSWORD}",
        ] {
            assert_eq!(redacted(argument), argument);
        }
    }

    #[test]
    fn masking_replaces_each_byte_of_a_secret_and_keeps_the_other_arguments() {
        let words = |line: &[u8]| {
            let words = line.split(|byte| *byte == b'|');
            words.map(|word| OsString::from_vec(word.to_vec())).collect::<Vec<_>>()
        };
        for (line, expected) in [
            (&b"--add-scram|S=[name=a,password=b]"[..], "--add-scram|S=[name=a,password=**"),
            (b"--ssl.key.password|--a|--node.id|1", "--ssl.key.password|***|--node.id|1"),
            (b"--override=ssl.key.password=a --b", "--override=ssl.key.password=*****"),
            (b"-Xsasl.password=\xff\xc3\xa4|t", "-Xsasl.password=***|t"),
            (b"-X|sasl.jaas.config=M a=\"b\";", "-X|sasl.jaas.config=********"),
            (b"--schema-registry|https://a:bc@h/", "--schema-registry|https://a:**@h/"),
            (b"consume|password-resets|--follow", "consume|password-resets|--follow"),
            (b"--password-file|a|--token-file=b", "--password-file|a|--token-file=b"),
        ] {
            assert_eq!(masked(&words(line)), words(expected.as_bytes()));
        }
    }

    #[test]
    fn redacting_a_message_replaces_only_the_secrets_from_the_arguments() {
        let secrets =
            Secrets::of(["--secret", "a", "sasl.jaas.config=M required user_u=\"p\tq\";"]);
        assert_eq!(secrets.redact("invalid value 'a'"), "invalid value '***'");
        assert_eq!(secrets.redact("required: p\tq or p\\tq"), "required: *** or ***");
    }

    #[test]
    fn redaction_does_not_panic_on_any_combination_of_separators() {
        let pieces = ["://", ":", "@", "=", " ", "\u{2003}", "ä", "?", "\"", "--secret", "${"];
        for number in 0..pieces.len().pow(4) {
            let piece = |digit| pieces[number / pieces.len().pow(digit) % pieces.len()];
            let text: String = (0..4).map(piece).collect();
            let _ = Secrets::of([&text]).redact(&redacted(&text));
            assert_eq!(masked(&[text.clone().into()])[0].len(), text.len());
        }
    }
}
