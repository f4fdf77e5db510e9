//! Filters records by their fields, as in `value.total >= 100 and header.source = web`.

use crate::records::decoding::DecodedRecord;
use client::ConsumedRecord;
use serde_json::Value;
use std::cmp::Ordering;

const USAGE: &str = "Write FIELD OPERATOR VALUE, such as value.customer.country = DE. A field starts \
                     with key, value or header, and the operators are = != < <= > >= and ~. Join \
                     conditions with \"and\", and put a value with spaces in double quotes.";
/// Each operator precedes those that are its prefix.
const OPERATORS: [&str; 8] = ["!=", "<=", ">=", "==", "=", "<", ">", "~"];
const CONDITIONS_MAX: usize = 16;
/// Larger text is not parsed, because parsed JSON takes many times its memory.
const JSON_BYTES_MAX: usize = 4 << 20;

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
    operand: String,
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

    pub(super) fn matches(&self, record: &ConsumedRecord, decoded: &DecodedRecord) -> bool {
        let (shown, mut parsed) = (decoded.shown(record), [None, None]);
        self.0.iter().all(|condition| match &condition.field {
            Field::Part(part, path) => condition
                .holds_below(parsed[*part].get_or_insert_with(|| as_json(shown[*part])), path),
            Field::Header(name) => {
                let mut named = record.headers.iter().filter(|(key, _)| key == name);
                named.any(|(_, value)| condition.holds_below(&as_json(value.as_deref()), &[]))
            }
        })
    }
}

/// Bytes that are not JSON count as a string.
fn as_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let parsed = (bytes.len() <= JSON_BYTES_MAX).then(|| serde_json::from_slice(bytes).ok());
    parsed.flatten().unwrap_or_else(|| String::from_utf8_lossy(bytes).into())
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
        Some((Self { field, operator, operand }, &rest[length..]))
    }

    /// A missing field satisfies no condition, and an array satisfies one if any element does.
    fn holds_below(&self, value: &Value, path: &[String]) -> bool {
        match (value, path) {
            (Value::Array(items), _) => {
                match path.first().and_then(|step| step.parse::<usize>().ok()) {
                    Some(index) => {
                        items.get(index).is_some_and(|item| self.holds_below(item, &path[1..]))
                    }
                    None => items.iter().any(|item| self.holds_below(item, path)),
                }
            }
            (_, [name, rest @ ..]) => {
                value.get(name).is_some_and(|field| self.holds_below(field, rest))
            }
            (Value::String(text), []) => self.holds(text, Some(text.cmp(&self.operand))),
            (Value::Number(number), []) => {
                let text = number.to_string();
                self.holds(&text, compare_numbers(&text, &self.operand))
            }
            (other, []) => {
                let text = other.to_string();
                self.holds(&text, (text == self.operand).then_some(Ordering::Equal))
            }
        }
    }

    fn holds(&self, text: &str, order: Option<Ordering>) -> bool {
        match self.operator {
            "~" => text.to_lowercase().contains(&self.operand.to_lowercase()),
            "!=" => !order.is_some_and(Ordering::is_eq),
            "<" => order.is_some_and(Ordering::is_lt),
            "<=" => order.is_some_and(Ordering::is_le),
            ">" => order.is_some_and(Ordering::is_gt),
            ">=" => order.is_some_and(Ordering::is_ge),
            _ => order.is_some_and(Ordering::is_eq),
        }
    }
}

/// Integers are compared exactly, because a double holds only 53 bits.
fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    match (left.parse::<i128>(), right.parse::<i128>()) {
        (Ok(left), Ok(right)) => Some(left.cmp(&right)),
        _ => left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_compare_fields_of_the_key_the_value_and_the_headers() {
        let value = r#"{"id":9007199254740993,"total":9.5,"to":{"city":"Bad Ems"},"note":null,
            "items":[{"sku":"a"},{"sku":"b"}]}"#;
        let record = ConsumedRecord {
            offset: 0,
            timestamp_ms: 0,
            is_log_append_time: false,
            key: Some("k-1".into()),
            value: Some(value.into()),
            headers: vec![("trace.id".to_owned(), Some("7".into()))],
        };
        let matches =
            |text| Filter::parse(text).unwrap().matches(&record, &DecodedRecord::default());
        for text in [
            "value.id=9007199254740993",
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
