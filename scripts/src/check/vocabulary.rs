//! Finds words in pages, messages, comments, test names and mutant names that the glossary in
//! CONTRIBUTING.md replaces.

use crate::check::structure::is_test;
use regex_lite::Regex;
use std::sync::LazyLock;
use syn::visit::{self, Visit};

const REJECTED: &str = "rot|rotted|rotten|damaged|anew|whoever|somebody|nobody|copiers?|mends?|mended|\
                        rights|rigs?|so long|so many|for good|logged in as|logs? in as|give up|given up|\
                        node of its own";
/// Words that prose may use in another sense, but that are never right in the name of a mutant.
/// "Cut", "copy" and "member" are missing, because each also is one of Weir's or Kafka's terms.
const REJECTED_IN_NAMES: &str = "who|whom|anyone|anybody|everyone|everybody|someone|(?:un)?ask(?:s|ed|ing)?|\
    answer(?:s|ed|ing)?|tell(?:s|ing)?|told|obey(?:s|ed|ing)?|doors?|twins?|judg(?:es?|ed|ing)|\
    troubles?|rooms?|rots|rotting|damag(?:es?|ing)|mending|silent|lack(?:s|ed|ing)?|mak(?:es?|ing)|\
    made|beg[aiu]n|begins|giv(?:es|ing) up|gave up|cuts? off|ha(?:s|ve) a vote|\
    on (?:its|their) way";
/// Keys and values of published JSON, which must not change.
const PUBLISHED: [&str; 4] =
    ["damaged", "damaged batch", "damaged record", "RECORDS LOST, REPEATED, REORDERED OR DAMAGED"];

/// Returns the words of `text` that the project's glossary rejects. Code spans, format
/// placeholders and dotted setting names are skipped, because they are names, not prose.
fn in_text(text: &str) -> Vec<String> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let words = REJECTED.replace(' ', r"\s+");
        Regex::new(&format!(r"(?i)`[^`\n]*`|\{{[\w:?.]*\}}|\w+(?:\.\w+){{3,}}|\b({words})\b"))
            .expect("the pattern is valid")
    });
    PATTERN
        .captures_iter(text)
        .filter_map(|found| Some(found.get(1)?.as_str().to_owned()))
        .collect()
}

/// The rejected words of a Markdown page, outside of the glossary that lists them.
pub(crate) fn in_page(page: &str) -> Vec<String> {
    page.split("\n## ")
        .filter(|section| !section.starts_with("Glossary\n"))
        .flat_map(in_text)
        .collect()
}

/// The rejected words in the name of a mutant.
pub(crate) fn in_mutant_name(name: &str) -> Vec<&str> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(&format!(r"(?i)\b(?:{REJECTED}|{REJECTED_IN_NAMES})\b"))
            .expect("the pattern is valid")
    });
    PATTERN.find_iter(name).map(|found| found.as_str()).collect()
}

/// The rejected words in the string literals and clap help of a file, without tests and assertions.
pub(crate) fn in_source(syntax: &syn::File) -> Vec<String> {
    let mut messages = Messages::default();
    messages.visit_file(syntax);
    messages.found
}

/// The rejected words in the comments and the test names of a source file.
pub(crate) fn in_comments_and_test_names(source: &str) -> Vec<String> {
    let (mut text, mut is_test) = (String::new(), false);
    for line in source.lines().map(str::trim) {
        is_test |= line == "#[test]";
        if let Some(comment) = line.strip_prefix("//") {
            // A phrase or a code span may continue on the next line.
            text += comment.trim_start_matches(['/', '!']);
        } else if let Some(signature) = line.strip_prefix("fn ").filter(|_| is_test) {
            text += &format!("\n.{}.\n", signature.replace('_', " "));
            is_test = false;
        } else {
            text += "\n.";
        }
    }
    in_text(&text)
}

#[derive(Default)]
struct Messages {
    found: Vec<String>,
    /// Whether clap turns the doc comments of the current item into help.
    is_help: bool,
}

impl Messages {
    fn tokens(&mut self, tokens: proc_macro2::TokenStream) {
        let mut is_attribute = false;
        for token in tokens {
            match &token {
                proc_macro2::TokenTree::Group(group) if !is_attribute => {
                    self.tokens(group.stream())
                }
                proc_macro2::TokenTree::Literal(text) => {
                    self.visit_lit(&syn::Lit::new(text.clone()))
                }
                _ => {}
            }
            is_attribute = matches!(token, proc_macro2::TokenTree::Punct(p) if p.as_char() == '#');
        }
    }
}

fn derives_clap(attributes: &[syn::Attribute]) -> bool {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    let mut names = lists.flat_map(|list| list.tokens.clone()).map(|token| token.to_string());
    names.any(|name| ["Parser", "Args", "Subcommand", "ValueEnum"].contains(&name.as_str()))
}

impl Visit<'_> for Messages {
    fn visit_item(&mut self, item: &syn::Item) {
        self.is_help = match item {
            syn::Item::Mod(module) if is_test(&module.attrs) => return,
            syn::Item::Struct(item) => derives_clap(&item.attrs),
            syn::Item::Enum(item) => derives_clap(&item.attrs),
            _ => false,
        };
        visit::visit_item(self, item);
    }

    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        match &attribute.meta {
            syn::Meta::List(list) if self.is_help => self.tokens(list.tokens.clone()),
            syn::Meta::NameValue(doc) if self.is_help => self.visit_expr(&doc.value),
            _ => {}
        }
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        match call.method == "expect" {
            true => self.visit_expr(&call.receiver),
            false => visit::visit_expr_method_call(self, call),
        }
    }

    fn visit_macro(&mut self, item: &syn::Macro) {
        let name = item.path.get_ident().map(ToString::to_string).unwrap_or_default();
        if !name.contains("assert") && name != "unreachable" {
            self.tokens(item.tokens.clone());
        }
    }

    fn visit_lit_str(&mut self, text: &syn::LitStr) {
        if !PUBLISHED.contains(&text.value().as_str()) {
            self.found.extend(in_text(&text.value()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutant_names_may_not_use_words_that_prose_may_use() {
        let name = "who asks is told of rot";
        assert_eq!(in_mutant_name(name), ["who", "asks", "told", "rot"]);
        assert_eq!(in_page(name), ["rot"]);
        assert!(in_mutant_name("a member whose task rotates keeps the whole cut").is_empty());
    }

    #[test]
    fn rejected_words_are_found_in_comments_and_test_names_but_not_in_code() {
        let source =
            "/// Waits so\n/// long. `rig`\nfn mend() {}\n#[test]\nfn log_is_made_anew() {}";
        assert_eq!(in_comments_and_test_names(source), ["so long", "anew"]);
    }

    #[test]
    fn rejected_words_are_found_in_pages_help_and_messages_but_not_in_assertions_or_tests() {
        let page = "Nobody rotates `rot` for\ngood.\n## Glossary\nrig\n## Next\nmend";
        assert_eq!(in_page(page), ["Nobody", "for\ngood", "mend"]);
        let source = r#"
            #[derive(clap::Args)] struct Options { /** So long */ wait: u8 }
            #[doc = "whoever"]
            fn f() { warning!("{rights} rotted"); assert!(x, "nobody"); g("anew", "damaged") }
            #[cfg(test)] mod tests { const A: &str = "rig"; }"#;
        assert_eq!(in_source(&syn::parse_file(source).unwrap()), ["So long", "rotted", "anew"]);
    }
}
