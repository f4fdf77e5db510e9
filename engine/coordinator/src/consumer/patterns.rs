//! Topics that members want by pattern: a regular expression that matches the whole name, matched here (KIP-848).

use crate::step::Topics;
use regex_lite::{Regex, RegexBuilder};
use std::collections::{BTreeMap, BTreeSet};

/// What a compiled pattern may take: matching costs at most its size times the length of all names.
const COMPILED_BYTES_MAX: usize = 64 * 1024;
/// Different ones in one partition of `__consumer_offsets`.
const PATTERNS_MAX: usize = 1000;
/// How deep its brackets may go.
const NESTED_MAX: u32 = 50;

/// The patterns in use, and the topics that match each. Many groups have the same ones: each is matched once.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    /// The topics that there were when patterns were matched last; none while there are no patterns.
    names: BTreeSet<String>,
    known: BTreeMap<String, (Regex, BTreeSet<String>)>,
}

/// Compiles a pattern.
///
/// # Errors
/// Why it is none, or too large.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    let build = |text: &str| {
        let builder = &mut RegexBuilder::new(text);
        let limited = builder.size_limit(COMPILED_BYTES_MAX).nest_limit(NESTED_MAX);
        limited.build().map_err(|error| error.to_string())
    };
    let bare = without_quotes(pattern);
    // By itself first: within brackets `a)|(b` would be one, and match parts of names.
    build(&bare).and_then(|_| build(&format!("^(?:{bare})$")))
}

/// `\Q...\E`, which RE2 knows and many a client writes, spelled out.
fn without_quotes(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some((before, quoted)) = rest.split_once("\\Q") {
        // A backslash before it makes it something else.
        if before.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            out.push_str(before);
            out.push_str("\\Q");
            rest = quoted;
            continue;
        }
        let (literal, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
        out.push_str(before);
        out.push_str(&regex_lite::escape(literal));
        rest = after;
    }
    out.push_str(rest);
    out
}

impl Patterns {
    /// The topics that match; none for what is no pattern.
    pub(crate) fn topics_of(&mut self, pattern: &str, topics: &dyn Topics) -> &BTreeSet<String> {
        if self.known.is_empty() {
            self.names = topics.names().map(str::to_owned).collect();
        }
        let names = &self.names;
        let (_, topics) = self.known.entry(pattern.to_owned()).or_insert_with(|| {
            // Patterns were looked at when their members brought them; what the log holds may be anything.
            let regex =
                compile(pattern).unwrap_or_else(|_| Regex::new("$.^").expect("matches nothing"));
            let topics = names.iter().filter(|name| regex.is_match(name)).cloned().collect();
            (regex, topics)
        });
        topics
    }

    /// The same, of a pattern that `topics_of` has seen.
    pub(crate) fn matched(&self, pattern: &str) -> Option<&BTreeSet<String>> {
        self.known.get(pattern).map(|(_, topics)| topics)
    }

    /// Whether there is no place for another one.
    pub(crate) fn is_full(&self) -> bool {
        self.known.len() >= PATTERNS_MAX
    }

    /// Forgets those that are not used any more.
    pub(crate) fn keep(&mut self, in_use: &BTreeSet<String>) {
        self.known.retain(|pattern, _| in_use.contains(pattern));
    }

    /// Matches the names of topics that were created, and forgets those that were deleted.
    pub(crate) fn on_changed_topics(&mut self, changed: &[&str], topics: &dyn Topics) {
        if self.known.is_empty() {
            return self.names.clear();
        }
        for name in changed {
            let exists = topics.find(name).is_some();
            let matching = self.known.values_mut().filter(|(regex, _)| regex.is_match(name));
            for names in matching.map(|(_, names)| names).chain([&mut self.names]) {
                match exists {
                    true => names.insert((*name).to_owned()),
                    false => names.remove(*name),
                };
            }
        }
    }

    /// These are the topics now. Only names that are new are matched.
    pub(crate) fn on_topics(&mut self, topics: &dyn Topics) {
        if self.known.is_empty() {
            self.names.clear();
            return;
        }
        let names: BTreeSet<String> = topics.names().map(str::to_owned).collect();
        for (regex, topics) in self.known.values_mut() {
            topics.retain(|name| names.contains(name));
            let new = names.difference(&self.names).filter(|name| regex.is_match(name));
            topics.extend(new.cloned());
        }
        self.names = names;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TopicId;

    #[test]
    fn a_pattern_matches_whole_names_and_follows_the_topics() {
        let topics = |names: &[&str]| -> BTreeMap<String, (TopicId, i32)> {
            names.iter().map(|name| ((*name).to_owned(), (TopicId::ZERO, 1))).collect()
        };
        let mut patterns = Patterns::default();
        let in_use = BTreeSet::from(["a.*".to_owned(), "b|c".to_owned()]);
        let first = topics(&["a1", "ba", "b", "bc"]);
        assert_eq!(*patterns.topics_of("a.*", &first), BTreeSet::from(["a1".to_owned()]));
        assert_eq!(*patterns.topics_of("b|c", &first), BTreeSet::from(["b".to_owned()]));
        assert!(patterns.topics_of("(", &first).is_empty());
        let second = topics(&["a2", "c", "b"]);
        patterns.keep(&in_use);
        patterns.on_topics(&second);
        assert_eq!(patterns.matched("a.*"), Some(&BTreeSet::from(["a2".to_owned()])));
        assert_eq!(patterns.topics_of("b|c", &second).len(), 2);
        assert_eq!(patterns.matched("("), None, "nobody uses it any more");
        patterns.keep(&BTreeSet::new());
        patterns.on_topics(&second);
        assert!(patterns.names.is_empty());
        assert_eq!(patterns.topics_of(".", &second).len(), 2);
    }

    #[test]
    fn quoted_text_is_meant_as_it_is() {
        let matches = |pattern: &str, name: &str| compile(pattern).unwrap().is_match(name);
        assert!(matches(r"\Qa.b\E.*", "a.b-c") && !matches(r"\Qa.b\E.*", "axb"));
        assert!(matches(r"x\Q.", "x.") && !matches(r"x\Q.", "xy"));
        assert!(compile(r"\\Qa").is_ok());
    }

    #[test]
    fn what_would_explode_is_refused() {
        for pattern in ["((a{100}){100}){100}", "(", "a)|(b", "a{99999999}", &"(".repeat(10_000)] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
        let many: Vec<String> = (0..50).map(|number| format!("orders-{number}")).collect();
        assert!(compile(&many.join("|")).is_ok());
        // Slow where a matcher goes back; not here.
        assert!(!compile("(a*)*b").unwrap().is_match(&"a".repeat(249)));
    }
}
