//! Compiles many mutants into one build: a function gets one more body for each, selected by an
//! environment variable.

use std::collections::BTreeMap;
use std::ops::Range;

/// Set to the name of an edit, it switches that on.
pub(crate) const SWITCH: &str = "WEIR_MUTANT";

/// An edit: its name, a text that a file holds once, and what comes in its place.
pub(crate) type Switch<'a> = (&'a str, &'a str, &'a str);

/// The body of the outermost function around a text, in code as rustfmt leaves it. `None`: there is none, or it cannot have
/// two bodies.
pub(crate) fn body_around(code: &str, text: &str) -> Option<Range<usize>> {
    let at = code.find(text)?;
    let mut line_at = 0;
    for line in code[..at].split_inclusive('\n') {
        let (from, words) = (&code[line_at..], line.trim_start());
        let first = line_at;
        line_at += line.len();
        let before_fn = words.split_once("fn ").map(|(before, _)| before.split_whitespace());
        let is_qualifier = |word: &str| word.starts_with("pub") || word == "async";
        if !before_fn.is_some_and(|mut before| before.all(is_qualifier)) {
            continue;
        }
        let (head, _) = from.split_once("{\n")?;
        let end = format!("\n{}}}\n", &line[..line.len() - words.len()]);
        let has_body = !head.contains(";\n") && !head.contains("}\n");
        let Some(end) = from.find(&end).filter(|_| has_body) else { continue };
        let body = first + head.len() + 1..first + end + 1;
        if body.start <= at && at + text.len() <= body.end {
            let returns = head.rsplit_once(") -> ").map_or("", |(_, returns)| returns);
            return (!returns.contains("impl ")).then_some(body);
        }
    }
    None
}

/// The code with these edits behind their switches; `body_around` has found a place for each.
pub(crate) fn with_switches(code: &str, switches: &[Switch<'_>]) -> String {
    let mut bodies: BTreeMap<(usize, usize), String> = BTreeMap::new();
    for (name, from, to) in switches {
        let body = body_around(code, from).expect("it has a place");
        let is_on = format!(
            "{{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); \
             *ON.get_or_init(|| std::env::var({SWITCH:?}).is_ok_and(|name| name == {name:?})) }}"
        );
        let edited = code[body.clone()].replace(from, to);
        *bodies.entry((body.start, body.end)).or_default() +=
            &format!("if {is_on} {{{edited}}} else ");
    }
    let mut out = code.to_owned();
    for ((start, end), others) in bodies.into_iter().rev() {
        out.replace_range(start..end, &format!("{others}{{{}}}", &code[start..end]));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = "const MOST: u8 = 3;\ntrait T {\n    fn none();\n    fn empty() {}\n}\nimpl T {\n    pub(crate) async fn one(\n        &self,\n    \
                        ) -> u8 {\n        fn inner() {\n            four();\n        }\n        1 + 2\n    }\n\n    \
                        fn all() -> impl Sized {\n        five()\n    }\n\n    const fn fixed() {\n        six()\n    }\n}\n";

    #[test]
    fn only_what_is_within_a_plain_function_gets_a_switch() {
        let body = body_around(CODE, "1 + 2").unwrap();
        assert!(CODE[body.clone()].trim().starts_with("fn inner"));
        assert_eq!(body_around(CODE, "four"), Some(body));
        for text in ["= 3", "&self", "five", "six", "2\n    }\n\n    fn all"] {
            assert_eq!(body_around(CODE, text), None, "{text}");
        }
    }

    #[test]
    fn each_edit_has_a_body_of_its_own_before_the_true_one() {
        let code = with_switches(CODE, &[("a", "1 +", "7 +"), ("b", "+ 2", "+ 8")]);
        let places =
            ["\"a\"", "7 + 2", "\"b\"", "1 + 8", "1 + 2"].map(|text| code.find(text).unwrap());
        assert!(places.is_sorted() && !code.contains("7 + 8"), "{code}");
    }
}
