//! Filters records by their fields, as in `value.total >= 100 and header.source = web`.

use super::decimal::Decimal;
use super::json_tokens::{Tokens, string};
use crate::records::decoding::DecodedRecord;
use client::ConsumedRecord;
use runtime::clock::{self, Nanos};
use serde_json::json;
use std::borrow::Cow;
use std::cmp::Ordering;

const USAGE: &str = "Write FIELD OPERATOR VALUE, such as value.customer.country = DE. A field starts \
                     with key, value or header, and the operators are = != < <= > >= and ~. Join \
                     conditions with \"and\", and put a value with spaces in double quotes.";
/// Each operator precedes those that are its prefix.
const OPERATORS: [&str; 8] = ["!=", "<=", ">=", "==", "=", "<", ">", "~"];
const CONDITIONS_MAX: usize = 16;
/// Deeper values satisfy no condition. This bounds the stack.
const DEPTH_MAX: usize = 128;

#[derive(Debug, PartialEq)]
enum Field {
    /// The path below the key (0) or the value (1).
    Part(usize, Vec<String>),
    Header(String),
}

#[derive(Debug, PartialEq)]
struct Condition {
    field: Field,
    operator: &'static str,
    /// For `~`, this is in lower case.
    operand: String,
    /// The operand, if it is a number.
    number: Option<Decimal>,
}

/// Conditions that must all hold.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Filter(Vec<Condition>);

impl Filter {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (mut conditions, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let invalid =
                || format!("The filter is invalid at {:?}. {USAGE}", format!("{rest:.40}"));
            let (condition, after) = Condition::parse(rest).ok_or_else(invalid)?;
            conditions.push(condition);
            rest = match after.trim_start().split_once(char::is_whitespace) {
                Some((word, next)) if word.eq_ignore_ascii_case("and") => next.trim_start(),
                _ if after.is_empty() => "",
                _ => return Err(invalid()),
            };
        }
        match conditions.len() {
            ..=CONDITIONS_MAX => Ok(Self(conditions)),
            _ => Err(format!("A filter has at most {CONDITIONS_MAX} conditions.")),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a condition is on the key (0) or the value (1).
    pub(super) fn reads(&self, part: usize) -> bool {
        self.0.iter().any(|one| matches!(one.field, Field::Part(own, _) if own == part))
    }

    /// The test ends soon after `deadline`, and its result is then meaningless.
    pub(super) fn matches(
        &self,
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
        deadline: Nanos,
    ) -> bool {
        let (shown, mut validated) = (decoded.shown(record), [None, None]);
        self.0.iter().all(|condition| match &condition.field {
            _ if clock::now() >= deadline => false,
            Field::Part(part, path) => condition.holds_in(
                validated[*part].get_or_insert_with(|| Content::of(shown[*part])),
                path,
                deadline,
            ),
            Field::Header(name) => {
                let mut named = record.headers.iter().filter(|(key, _)| key == name);
                named.any(|(_, value)| {
                    condition.holds_in(&Content::of(value.as_deref()), &[], deadline)
                })
            }
        })
    }
}

/// A key, a value or a header. Bytes that are not JSON count as a string.
enum Content<'a> {
    Json(Tokens<'a>),
    Text(Cow<'a, str>),
}

impl<'a> Content<'a> {
    fn of(bytes: Option<&'a [u8]>) -> Self {
        let bytes = bytes.unwrap_or(b"null");
        Tokens::of(bytes).map_or_else(|| Self::Text(String::from_utf8_lossy(bytes)), Self::Json)
    }
}

impl Condition {
    /// Returns the first condition and the text after it.
    fn parse(text: &str) -> Option<(Self, &str)> {
        let (name, rest) = text.split_at(text.find(['!', '<', '>', '=', '~'])?);
        let operator = OPERATORS.into_iter().find(|operator| rest.starts_with(operator))?;
        let name = name.replace("[]", "").replace("[*]", "").replace('[', ".").replace(']', "");
        let mut path = name.trim().split('.').map(str::to_owned);
        let (root, path): (String, Vec<String>) = (path.next()?, path.collect());
        let field = match root.as_str() {
            _ if path.iter().any(String::is_empty) => return None,
            "key" => Field::Part(0, path),
            "value" => Field::Part(1, path),
            "header" | "headers" if !path.is_empty() => Field::Header(path.join(".")),
            _ => return None,
        };
        let rest = rest[operator.len()..].trim_start();
        let (operand, length) = match rest.chars().next()? {
            '"' => {
                let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
                (strings.next()?.ok()?, strings.byte_offset())
            }
            '\'' => {
                rest[1..].split_once('\'').map(|(text, _)| (text.to_owned(), text.len() + 2))?
            }
            '!' | '<' | '>' | '=' | '~' => return None,
            _ => rest.split_whitespace().next().map(|word| (word.to_owned(), word.len()))?,
        };
        let number = Decimal::parse(&operand);
        let operand = if operator == "~" { operand.to_lowercase() } else { operand };
        Some((Self { field, operator, operand, number }, &rest[length..]))
    }

    fn holds_in(&self, content: &Content, path: &[String], deadline: Nanos) -> bool {
        match content {
            Content::Json(tokens) => {
                let mut tokens = tokens.clone();
                self.holds_below(tokens.take(), &mut tokens, path, 0, deadline)
            }
            Content::Text(text) => path.is_empty() && self.holds_for_string(text),
        }
    }

    /// Tests the value that starts with the token `first`, and takes all of it unless it matches.
    /// A missing field satisfies no condition, and an array satisfies one if any element does.
    fn holds_below<'a>(
        &self,
        first: &'a str,
        tokens: &mut Tokens<'a>,
        path: &[String],
        depth: usize,
        deadline: Nanos,
    ) -> bool {
        match (first, path) {
            _ if depth > DEPTH_MAX => tokens.finish_value(first, drop),
            ("[", _) => {
                let wanted = path.first().and_then(|step| step.parse::<usize>().ok());
                let rest = &path[usize::from(wanted.is_some())..];
                for index in 0.. {
                    if index % 1024 == 0 && clock::now() >= deadline {
                        return true;
                    }
                    let Some(item) = tokens.take_item() else { break };
                    if wanted.is_some_and(|wanted| wanted != index) {
                        tokens.finish_value(item, drop);
                    } else if self.holds_below(item, tokens, rest, depth + 1, deadline) {
                        return true;
                    }
                }
            }
            ("{", [wanted, rest @ ..]) => {
                while let Some(name) = tokens.take_item() {
                    let (_colon, field) = (tokens.take(), tokens.take());
                    if string(name).as_deref() != Some(wanted) {
                        tokens.finish_value(field, drop);
                    } else if self.holds_below(field, tokens, rest, depth + 1, deadline) {
                        return true;
                    }
                }
            }
            (_, []) => return self.holds_for_value(first, tokens),
            _ => {}
        }
        false
    }

    /// An object, a boolean or null is compared as JSON without white space.
    fn holds_for_value<'a>(&self, first: &'a str, tokens: &mut Tokens<'a>) -> bool {
        if let Some(text) = string(first) {
            return self.holds_for_string(&text);
        }
        if let Some(number) = Decimal::parse(first) {
            return self.holds(first, self.number.as_ref().map(|operand| number.compare(operand)));
        }
        let mut text = String::new();
        tokens.finish_value(first, |token| match string(token) {
            Some(Cow::Owned(unescaped)) => text += &json!(unescaped).to_string(),
            _ => text += token,
        });
        self.holds(&text, (text == self.operand).then_some(Ordering::Equal))
    }

    fn holds_for_string(&self, text: &str) -> bool {
        self.holds(text, Some(text.cmp(&self.operand)))
    }

    fn holds(&self, text: &str, order: Option<Ordering>) -> bool {
        match self.operator {
            "~" => text.to_lowercase().contains(&self.operand),
            "!=" => !order.is_some_and(Ordering::is_eq),
            "<" => order.is_some_and(Ordering::is_lt),
            "<=" => order.is_some_and(Ordering::is_le),
            ">" => order.is_some_and(Ordering::is_gt),
            ">=" => order.is_some_and(Ordering::is_ge),
            _ => order.is_some_and(Ordering::is_eq),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_compare_fields_of_the_key_the_value_and_the_headers() {
        let value = r#"{"id":9007199254740993,"total":9.5,"to":{"city":"Bad Ems"},"note":null,
            "amount": 10.000000000000000007 , "big":100000000000000000000000000000000000000001,
            "x":-115.20512236537351, "\u00e9": {"q": ["\"]\u00e9\\", [], {}]},
            "items":[{"sku":"a"},{"sku":"b"}]}"#;
        let record = ConsumedRecord {
            offset: 0,
            timestamp_ms: 0,
            is_log_append_time: false,
            key: Some("k-1".into()),
            value: Some(value.into()),
            headers: vec![("trace.id".to_owned(), Some("7".into()))],
        };
        let matches = |text| {
            Filter::parse(text).unwrap().matches(
                &record,
                &DecodedRecord::default(),
                Nanos(u64::MAX),
            )
        };
        for text in [
            "value.id=9007199254740993",
            "value.amount = 10.0000000000000000070 and value.amount < 10.000000000000000008",
            "value.amount != 10 and value.big > 1e41 and value.x = -115.20512236537351",
            "value.é.q ~ ]É and value.é ~ ]é and value.é.q.2 = {}",
            "value.total < 10 AND key = k-1 and header.trace.id >= 7",
            r#"value.to.city == "Bad Ems" and value.to.city ~ 'd e'"#,
            "value.items.sku = b and value.items.0.sku != b and value.items[1].sku = b and value.note = null",
        ] {
            assert!(matches(text), "{text}");
        }
        for text in
            ["value.id = 9007199254740992", "value.missing != 1", "value.note < 1", "key = k"]
        {
            assert!(!matches(text), "{text}");
        }
        for text in [
            "id = 1",
            "value.id",
            "value.id =",
            "key = a b",
            "key = a and",
            "key = \"a",
            "key <> 1",
        ] {
            assert!(Filter::parse(text).unwrap_err().contains("FIELD OPERATOR VALUE"), "{text}");
        }
    }
}
