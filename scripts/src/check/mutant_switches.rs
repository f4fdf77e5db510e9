//! Compiles many mutants into one build: a function gets one more body for each, selected by an
//! environment variable.

use std::collections::BTreeMap;
use std::ops::Range;

/// The environment variable that names the mutant to enable.
pub(crate) const SWITCH: &str = "WEIR_MUTANT";

/// An edit: its name, a text that occurs once in the file, and the replacement.
pub(crate) type Switch<'a> = (&'a str, &'a str, &'a str);

/// Finds the body of the outermost function that contains `text`, in code formatted by rustfmt.
/// Returns `None` if there is no such function, or if it cannot have alternative bodies because it
/// is `const` or returns `impl Trait`.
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

/// Returns the code with each edit behind its runtime switch. `body_around` must find a function
/// for every edit.
pub(crate) fn with_switches(code: &str, switches: &[Switch<'_>]) -> String {
    let mut bodies: BTreeMap<(usize, usize), String> = BTreeMap::new();
    for (name, from, to) in switches {
        let body = body_around(code, from).expect("the edit is inside a function");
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
    fn body_around_accepts_only_text_in_a_non_const_function_without_impl_return() {
        let body = body_around(CODE, "1 + 2").unwrap();
        assert!(CODE[body.clone()].trim().starts_with("fn inner"));
        assert_eq!(body_around(CODE, "four"), Some(body));
        for text in ["= 3", "&self", "five", "six", "2\n    }\n\n    fn all"] {
            assert_eq!(body_around(CODE, text), None, "{text}");
        }
    }

    #[test]
    fn each_mutant_gets_its_own_copy_of_the_function_body_before_the_original() {
        let code = with_switches(CODE, &[("a", "1 +", "7 +"), ("b", "+ 2", "+ 8")]);
        let places =
            ["\"a\"", "7 + 2", "\"b\"", "1 + 8", "1 + 2"].map(|text| code.find(text).unwrap());
        assert!(places.is_sorted() && !code.contains("7 + 8"), "{code}");
    }
}
