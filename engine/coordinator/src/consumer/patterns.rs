//! Server-side resolution of regular expression subscriptions. A pattern must match the whole topic
//! name (KIP-848).

use crate::step::Topics;
use regex_lite::{Regex, RegexBuilder};
use std::collections::{BTreeMap, BTreeSet};

/// The size limit of a compiled pattern. The cost of matching is at most this size times the total
/// length of the topic names.
const COMPILED_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of distinct patterns in one partition of `__consumer_offsets`.
const PATTERNS_MAX: usize = 1000;
/// The maximum nesting depth of a pattern.
const NESTED_MAX: u32 = 50;

/// A cache of the patterns in use and the topics that match each. Groups share it, so each distinct
/// pattern is matched once.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    /// The topic names at the time of the last match. The set is not maintained while there are no
    /// patterns.
    names: BTreeSet<String>,
    known: BTreeMap<String, (Regex, BTreeSet<String>)>,
}

/// Compiles a pattern so that it matches whole names.
///
/// # Errors
/// Returns a message if the pattern is invalid or too large.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    let build = |text: &str| {
        let builder = &mut RegexBuilder::new(text);
        let limited = builder.size_limit(COMPILED_BYTES_MAX).nest_limit(NESTED_MAX);
        limited.build().map_err(|error| error.to_string())
    };
    let bare = without_quotes(pattern);
    // Compile the pattern alone first. Inside the anchoring group, `a)|(b` would be valid and would
    // match parts of names.
    build(&bare).and_then(|_| build(&format!("^(?:{bare})$")))
}

/// Replaces each `\Q...\E` section with its escaped text. RE2 supports this syntax, and many
/// clients use it.
fn without_quotes(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some((before, quoted)) = rest.split_once("\\Q") {
        // The backslash is itself escaped, so this is not the start of a quote.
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
    /// The topics that match the pattern, which is cached on first use. An invalid pattern matches
    /// nothing.
    pub(crate) fn topics_of(&mut self, pattern: &str, topics: &dyn Topics) -> &BTreeSet<String> {
        if self.known.is_empty() {
            self.names = topics.names().map(str::to_owned).collect();
        }
        let names = &self.names;
        let (_, topics) = self.known.entry(pattern.to_owned()).or_insert_with(|| {
            // Patterns from requests have been validated, but a pattern from the log may be
            // invalid.
            let regex =
                compile(pattern).unwrap_or_else(|_| Regex::new("$.^").expect("matches nothing"));
            let topics = names.iter().filter(|name| regex.is_match(name)).cloned().collect();
            (regex, topics)
        });
        topics
    }

    /// The topics that match a cached pattern, or `None` if `topics_of` has not cached it.
    pub(crate) fn matched(&self, pattern: &str) -> Option<&BTreeSet<String>> {
        self.known.get(pattern).map(|(_, topics)| topics)
    }

    /// Whether the cache has reached `PATTERNS_MAX`.
    pub(crate) fn is_full(&self) -> bool {
        self.known.len() >= PATTERNS_MAX
    }

    /// Evicts the patterns that are not in `in_use`.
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

    /// Updates all patterns from the full topic list. Only new names are matched.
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
    fn pattern_matches_whole_names_and_tracks_topic_changes() {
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
        assert_eq!(patterns.matched("("), None, "an unused pattern is evicted");
        patterns.keep(&BTreeSet::new());
        patterns.on_topics(&second);
        assert!(patterns.names.is_empty());
        assert_eq!(patterns.topics_of(".", &second).len(), 2);
    }

    #[test]
    fn quoted_text_matches_literally() {
        let matches = |pattern: &str, name: &str| compile(pattern).unwrap().is_match(name);
        assert!(matches(r"\Qa.b\E.*", "a.b-c") && !matches(r"\Qa.b\E.*", "axb"));
        assert!(matches(r"x\Q.", "x.") && !matches(r"x\Q.", "xy"));
        assert!(compile(r"\\Qa").is_ok());
    }

    #[test]
    fn invalid_or_oversized_pattern_is_rejected() {
        for pattern in ["((a{100}){100}){100}", "(", "a)|(b", "a{99999999}", &"(".repeat(10_000)] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
        let many: Vec<String> = (0..50).map(|number| format!("orders-{number}")).collect();
        assert!(compile(&many.join("|")).is_ok());
        // This pattern takes exponential time in a backtracking engine, but not in this one.
        assert!(!compile("(a*)*b").unwrap().is_match(&"a".repeat(249)));
    }
}
