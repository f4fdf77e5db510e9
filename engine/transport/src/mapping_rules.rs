//! `ssl.principal.mapping.rules`: the mapping from a distinguished name to a principal name.

use regex_lite::Regex;

const SETTING: &str = "ssl.principal.mapping.rules";
const SYNTAX: &str =
    "write DEFAULT or RULE:PATTERN/REPLACEMENT/[L|U], for example RULE:^CN=(.*?),.*$/$1/L";

/// An ordered list of mapping rules. The first rule that matches the whole name applies.
#[derive(Clone, Debug, Default)]
pub struct NameRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace {
        anchored: Regex,
        pattern: Regex,
        /// The rule's parsed replacement text, or `None` if Java would reject it. In that case, as
        /// in Kafka, only the clients whose names match the rule fail to authenticate.
        replacement: Option<Vec<Piece>>,
        convert_case: fn(&str) -> String,
    },
}

/// One element of a mapping rule's replacement text: a literal character, or a reference to a regex
/// capture group.
#[derive(Clone, Copy, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl NameRules {
    /// Parses a comma-separated list of `RULE:PATTERN/REPLACEMENT/[L|U]` and `DEFAULT`.
    ///
    /// # Errors
    /// A rule is malformed, or its pattern uses unsupported syntax.
    pub fn read(text: &str) -> Result<Self, String> {
        let is_separator = |c: char| c == ',' || c <= ' ';
        let (mut rules, mut rest) = (Vec::new(), properties::trim(text));
        while !rest.is_empty() {
            let invalid =
                |reason: &str| format!("{SETTING}: rule {} is invalid; {reason}", rules.len() + 1);
            let (rule, after) = parse_rule(rest.trim_start_matches(is_separator))
                .map_err(|reason| invalid(&reason))?;
            if !after.is_empty() && !after.trim_start().starts_with(',') {
                return Err(invalid(SYNTAX));
            }
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }
        Ok(Self(rules))
    }

    /// Maps a distinguished name to a principal name.
    ///
    /// # Errors
    /// No rule matches, or the replacement of the matching rule is invalid.
    pub fn name(&self, distinguished: &str) -> Result<String, String> {
        if self.0.is_empty() {
            return Ok(distinguished.to_owned());
        }
        for (number, rule) in (1..).zip(&self.0) {
            let Rule::Replace { anchored, pattern, replacement, convert_case } = rule else {
                return Ok(distinguished.to_owned());
            };
            if anchored.is_match(distinguished) {
                let pieces = replacement.as_ref().ok_or_else(|| {
                    format!("{SETTING}: rule {number} has a $ that names no group; write \\$ for a dollar sign")
                })?;
                return Ok(convert_case(&replace_all(pattern, pieces, distinguished)));
            }
        }
        Err(format!("no rule of {SETTING} matches {distinguished:?}; add a rule, or DEFAULT"))
    }
}

/// Parses one rule, and returns it with the remaining text.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or(SYNTAX)?;
    let (replacement, rest) = split_at_slash(rest).ok_or(SYNTAX)?;
    let (convert_case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (str::to_lowercase, rest),
        Some(("U", rest)) => (str::to_uppercase, rest),
        _ => (str::to_owned, rest),
    };
    let compile = |pattern: &str| {
        Regex::new(pattern).map_err(|error| format!("rewrite its pattern: {error}"))
    };
    let pattern = compile(&translate_pattern(pattern)?)?;
    let anchored = compile(&format!(r"\A(?:{pattern})\z"))?;
    let replacement = parse_replacement(replacement, &pattern);
    Ok((Rule::Replace { anchored, pattern, replacement, convert_case }, rest))
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// Rewrites or rejects Java syntax that the regex library would accept with another meaning.
fn translate_pattern(java: &str) -> Result<String, &'static str> {
    let (mut pattern, mut chars, mut is_in_class) = (String::new(), java.chars().peekable(), false);
    while let Some(c) = chars.next() {
        match c {
            '\\' => {
                if !matches!(chars.peek(), Some('<' | '>')) {
                    pattern.push(c);
                }
                pattern.extend(chars.next());
                continue;
            }
            // Java's `.` excludes more line terminators than the regex library's, so list them all.
            '.' if !is_in_class && !java.contains("(?s") => {
                pattern.push_str("[^\\n\\r\u{85}\u{2028}\u{2029}]");
                continue;
            }
            '[' if is_in_class => {
                return Err("rewrite its pattern without nested character classes");
            }
            '[' | ']' => is_in_class = c == '[',
            '*' | '+' | '?' | '}' if !is_in_class && chars.peek() == Some(&'+') => {
                return Err("rewrite its pattern without possessive quantifiers");
            }
            _ => {}
        }
        pattern.push(c);
    }
    Ok(pattern)
}

/// Parses Java's replacement syntax: `$1`, `${name}`, and a backslash before a literal character.
fn parse_replacement(text: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let groups = pattern.captures_len() - 1;
    let digit = |text: &str| Some(text.chars().next()?.to_digit(10)? as usize);
    let (mut pieces, mut chars) = (Vec::new(), text.chars());
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        pieces.push(match c {
            '\\' => Piece::Literal(chars.next()?),
            '$' if rest.starts_with('{') => {
                let (name, rest) = rest[1..].split_once('}')?;
                chars = rest.chars();
                Piece::Group(pattern.capture_names().position(|group| group == Some(name))?)
            }
            '$' if digit(rest)? <= groups => {
                // As in Java, `$12` takes as many digits as still give an existing group number.
                let mut group = 0;
                while let Some(next) =
                    digit(chars.as_str()).filter(|next| group * 10 + next <= groups)
                {
                    group = group * 10 + next;
                    chars.next();
                }
                Piece::Group(group)
            }
            // Kafka keeps a reference to a missing group as text, if the pattern has any group.
            '$' if groups == 0 => return None,
            _ => Piece::Literal(c),
        });
    }
    Some(pieces)
}

/// Replaces every match. Unlike the regex library, Java finds an empty match right after a match.
fn replace_all(pattern: &Regex, pieces: &[Piece], text: &str) -> String {
    let (mut result, mut copied, mut start) = (String::new(), 0, 0);
    while let Some(groups) = pattern.captures_at(text, start)
        && let Some(found) = groups.get(0)
    {
        result.push_str(&text[copied..found.start()]);
        for piece in pieces {
            match *piece {
                Piece::Literal(c) => result.push(c),
                Piece::Group(index) => result.extend(groups.get(index).map(|group| group.as_str())),
            }
        }
        (copied, start) = (found.end(), found.end());
        if found.is_empty() {
            let Some(next) = text[start..].chars().next() else { break };
            start += next.len_utf8();
        }
    }
    result + &text[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_mapping_rules_apply_replacements_as_java_regexes_do() {
        for (rules, expected) in [
            ("", Some("CN=Ann,OU=Dev")),
            ("RULE:^CN=(.*),OU=Ops$/$1/ ,, DEFAULT,", Some("CN=Ann,OU=Dev")),
            ("RULE:^CN=(?<cn>[^,]*),.*$/${cn}/U", Some("ANN")),
            (r"RULE:^CN=(.*?),OU=(.*?)$/$1\@$2/L", Some("ann@dev")),
            (r"RULE:^CN=(.*?),\/?\<?.*$/$1\/\$x\\/", Some(r"Ann/$x\")),
            ("RULE:^CN=(.*?),.*$/$1@$2/", Some("Ann@$2")),
            ("RULE:^CN=(.*?),.*$/$12$01/", Some("Ann2Ann")),
            ("RULE:(.)(.)(.)(.)(.)(.)(.)(.)(.)(.)(.).*/$11$12/", Some("DC2")),
            ("RULE:CN=(.*?),(x)?.*?/$1$2/", Some("AnnOU=Dev")),
            ("RULE:.*/user/", Some("useruser")),
            ("RULE:CN=Ann/x/", None),
            ("RULE:^.*$/$1/,DEFAULT", None),
            ("RULE:^(.*)$/${cn}/,DEFAULT", None),
            ("RULE:^(.*)$/$x/,DEFAULT", None),
        ] {
            let name = NameRules::read(rules).unwrap().name("CN=Ann,OU=Dev");
            assert_eq!(name.ok().as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn dot_in_a_principal_mapping_pattern_does_not_match_any_java_line_terminator() {
        let rules = NameRules::read("RULE:^CN=([a-z]*).*$/$1/").unwrap();
        assert_eq!(rules.name("CN=admin 2").as_deref(), Ok("admin"));
        assert!("\n\r\u{85}\u{2028}".chars().all(|c| rules.name(&format!("CN=admin{c}")).is_err()));
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for rules in [
            "RULE:a",
            "RULE:a/b",
            "nope",
            ",",
            "DEFAULT x",
            "RULE:(/x/",
            "RULE:a)|(b/x/",
            "RULE:.*+a/x/",
        ] {
            assert!(NameRules::read(rules).unwrap_err().starts_with(SETTING), "{rules}");
        }
    }
}
