//! JAAS syntax: the value of `sasl.jaas.config`, and the sections of a JAAS file.
//!
//! Quotes, escapes and comments follow Java's `StreamTokenizer`. Errors never quote the text,
//! because it holds passwords.

use std::collections::BTreeMap;

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One JAAS entry: a login module and its options.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The class name of the login module.
    pub module: String,
    /// The options by name.
    pub options: BTreeMap<String, String>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a JAAS entry with {} options", self.options.len())
    }
}

impl Login {
    /// Parses `package.Module required name="value" ...;`.
    ///
    /// # Errors
    /// The text is not exactly one entry.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut parser = Parser { rest: text };
        let entry = parser.entry().and_then(|entry| match parser.is_at_end() {
            true => Ok(entry),
            false => Err("nothing after the first ';'"),
        });
        entry.map_err(|expected| {
            format!(
                "sasl.jaas.config: expected {expected}; the form is: \
                 org.apache.kafka.common.security.plain.PlainLoginModule required \
                 username=\"NAME\" password=\"PASSWORD\";"
            )
        })
    }

    /// Returns a required option.
    ///
    /// # Errors
    /// The option is missing.
    pub fn option(&self, name: &str) -> Result<String, String> {
        let found = self.options.get(name).cloned();
        found.ok_or_else(|| format!("sasl.jaas.config: add the option {name}=\"...\""))
    }

    /// Formats the entry, including its passwords, as a value of `sasl.jaas.config`.
    #[must_use]
    pub fn to_setting(&self) -> String {
        let quote = |text: &str| {
            let text = text.replace('\\', "\\\\").replace('"', "\\\"");
            format!("\"{}\"", text.replace('\n', "\\n").replace('\r', "\\r"))
        };
        let options = self.options.iter().map(|(k, v)| format!(" {}={}", quote(k), quote(v)));
        format!("{} required{};", quote(&self.module), options.collect::<String>())
    }
}

/// Parses a JAAS file into its sections, such as `KafkaServer`.
///
/// # Errors
/// The message names the line and what was expected there.
pub fn read_file(text: &str) -> Result<BTreeMap<String, Vec<Login>>, String> {
    let mut parser = Parser { rest: text };
    parser.sections().map_err(|expected| {
        let line = 1 + text[..text.len() - parser.rest.len()].matches('\n').count();
        format!("line {line}: expected {expected}")
    })
}

/// The error is a description of the expected token.
type Parsed<T> = Result<T, &'static str>;

struct Parser<'t> {
    rest: &'t str,
}

impl Parser<'_> {
    fn sections(&mut self) -> Parsed<BTreeMap<String, Vec<Login>>> {
        let mut sections = BTreeMap::new();
        while !self.is_at_end() {
            let name = self.name("a section name such as KafkaServer")?;
            self.expect('{', "'{' after the section name")?;
            let mut entries = Vec::new();
            while !self.accept('}') {
                entries.push(self.entry()?);
            }
            self.expect(';', "';' after '}'")?;
            if sections.insert(name, entries).is_some() {
                return Err("each section only once");
            }
        }
        Ok(sections)
    }

    fn entry(&mut self) -> Parsed<Login> {
        const FLAG: &str = "\"required\" after the login module";
        let module = self.name("a login module")?;
        if !CONTROL_FLAGS.contains(&self.name(FLAG)?.to_ascii_lowercase().as_str()) {
            return Err(FLAG);
        }
        let mut options = BTreeMap::new();
        while !self.accept(';') {
            let name = self.name("an option or a final ';'")?;
            self.expect('=', "'=' after the option name")?;
            options.insert(name, self.token(";\"'", "a value after '='")?);
        }
        Ok(Login { module, options })
    }

    fn skip_blanks_and_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|c| c <= ' ');
            let end = match self.rest.strip_prefix("/*") {
                Some(comment) => comment.split_once("*/"),
                // In Java, a single slash also starts a line comment.
                None if self.rest.starts_with('/') => self.rest.split_once(['\n', '\r']),
                None => return,
            };
            self.rest = end.map_or("", |(_, rest)| rest);
        }
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_blanks_and_comments();
        self.rest.is_empty()
    }

    fn accept(&mut self, symbol: char) -> bool {
        self.skip_blanks_and_comments();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, symbol: char, expected: &'static str) -> Parsed<()> {
        self.accept(symbol).then_some(()).ok_or(expected)
    }

    /// `#` starts no comment in JAAS. It is an error, so that the options after it never count.
    fn name(&mut self, expected: &'static str) -> Parsed<String> {
        self.token(";\"'={}/#\\,", expected)
    }

    /// Reads a quoted string, or a word that ends at a blank, a comment or one of `delimiters`.
    fn token(&mut self, delimiters: &str, expected: &'static str) -> Parsed<String> {
        if let Some(quote) = ['"', '\''].into_iter().find(|quote| self.accept(*quote)) {
            return self.quoted(quote).ok_or("a closing quote on the same line");
        }
        let end = self.rest.find(|c| c <= ' ' || delimiters.contains(c));
        let word = &self.rest[..end.unwrap_or(self.rest.len())];
        let comment = ["//", "/*"].into_iter().filter_map(|start| word.find(start)).min();
        let (word, rest) = self.rest.split_at(comment.unwrap_or(word.len()));
        self.rest = rest;
        (!word.is_empty()).then(|| word.to_owned()).ok_or(expected)
    }

    fn next_if(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let c = self.rest.chars().next().filter(|c| is_wanted(*c))?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.next_if(|c| c != '\n' && c != '\r')? {
                '\\' => text.push(self.escaped()?),
                c if c == quote => return Some(text),
                c => text.push(c),
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match self.next_if(|_| true)? {
            first @ '0'..='7' => {
                let digits = std::iter::from_fn(|| self.next_if(|c| c.is_digit(8)));
                let digits =
                    [first].into_iter().chain(digits.take(if first <= '3' { 2 } else { 1 }));
                char::from(digits.fold(0, |code, digit| code * 8 + (digit as u8 - b'0')))
            }
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::for_fuzzing;

    #[test]
    fn quotes_escapes_and_comments_are_read_as_in_java() {
        for (options, value) in [
            (r#"a="q\"\\;=""#, "q\"\\;="),
            ("a = 'x \"y\" // z'", "x \"y\" // z"),
            (r#"/* b="1" c="2" */ a=true/* d="3" */"#, "true"),
            ("// b=\"1\" c=\"2\"\n a=x / d=\"3\" e=\"4\"\n", "x"),
            (r#""a"="\101\477\b\q""#, "A'7\x08q"),
            ("a=''", ""),
        ] {
            let login = Login::read(&format!("a.B REQUIRED {options}; // end")).unwrap();
            assert_eq!(login.options, [("a".to_owned(), value.to_owned())].into(), "{options}");
        }
        assert!(Login::read("a.B required;").unwrap().option("x").unwrap_err().contains("x="));
    }

    #[test]
    fn errors_do_not_quote_the_text() {
        for text in [
            "",
            "secret",
            "M;",
            "M nope a=\"secret\";",
            "M required a=\"secret;",
            "M required a=\"secret\n\";",
            "M required secret;",
            "M required a=\"secret\"",
            "M required #a=\"secret\" b=\"secret\";",
            "M required /* a=\"secret\";",
            "M required; N required a=secret;",
        ] {
            let why = Login::read(text).unwrap_err();
            assert!(why.starts_with("sasl.jaas.config") && !why.contains("secret"), "{why}");
        }
    }

    #[test]
    fn a_file_has_sections_with_several_entries() {
        let text = "KafkaServer{\r\n A required a=1;\n B optional;\n};\n/* Old {}; */ Client {};";
        let sections = read_file(text).unwrap();
        assert_eq!((sections.len(), sections["KafkaServer"].len()), (2, 2));
        assert!(read_file("A {\n M required a=b\n};").unwrap_err().starts_with("line 3"));
        assert!(read_file("A {}; A {};").is_err());
    }

    #[test]
    fn fuzz_entries_round_trip_and_arbitrary_text_does_not_panic() {
        let (mut random, runs) = for_fuzzing();
        let alphabet: Vec<char> = "a37 \n\r\\\"'=;{}/*#ä😀".chars().collect();
        let mut text = || -> String {
            let length = random.below(12);
            (0..length).map(|_| alphabet[random.below(alphabet.len() as u64) as usize]).collect()
        };
        for _ in 0..runs {
            let login =
                Login { module: text(), options: [(text(), text()), (text(), text())].into() };
            let commented = format!("/*{} */{}", text().replace('/', ""), login.to_setting());
            assert_eq!(Login::read(&commented).as_ref(), Ok(&login), "{commented:?}");
            assert_eq!(read_file(&format!("S {{{commented}}};")).unwrap()["S"], [login]);
            let _ = read_file(&format!("S {{ M required a={}{}", text(), text()));
        }
    }
}
