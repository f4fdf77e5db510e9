//! The stable codes under which `result.json` counts errors, beside their messages.
//!
//! A code is `SOURCE.NAME`. The name is Kafka's name of the error that the broker returned, or
//! `CLIENT_ERROR` if it returned none: the connection failed, timed out or carried invalid data.

use model::ErrorCode;
use std::collections::BTreeMap;

/// Starts the message of a produce error after which the records were sent again.
pub(crate) const RETRIED: &str = "retried: ";
/// Kafka's highest error code is far below this.
const CODES_MAX: i16 = 255;

fn name_in(message: &str) -> String {
    let words: Vec<&str> =
        message.split(|one: char| !one.is_ascii_alphanumeric() && one != '_').collect();
    let errors = (-1..=CODES_MAX).map(ErrorCode::from_code).filter(|one| *one != ErrorCode::None);
    let mut names = errors.map(ErrorCode::name);
    names.find(|name| words.contains(&name.as_str())).unwrap_or_else(|| "CLIENT_ERROR".to_owned())
}

/// Sums the counts of the producers' and the consumers' error messages by stable error code, such
/// as `produce.MESSAGE_TOO_LARGE`.
pub(crate) fn count(
    of_producers: &BTreeMap<String, u64>,
    of_consumers: &BTreeMap<String, u64>,
) -> BTreeMap<String, u64> {
    let mut codes = BTreeMap::new();
    for (messages, source) in [(of_producers, "produce"), (of_consumers, "consume")] {
        for (message, count) in messages {
            let source = if message.starts_with(RETRIED) { "produce_retry" } else { source };
            *codes.entry(format!("{source}.{}", name_in(message))).or_default() += count;
        }
    }
    codes
}

/// Whether a producer found a broker's disk full or failed.
pub(crate) fn has_storage_error(codes: &BTreeMap<String, u64>) -> bool {
    let has = |source: &str| codes.contains_key(&format!("{source}.KAFKA_STORAGE_ERROR"));
    has("produce") || has("produce_retry")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_do_not_depend_on_the_wording_of_messages() {
        let counts = |all: &[&str]| all.iter().map(|one| ((*one).to_owned(), 2)).collect();
        let produced = ["retried: NOT_LEADER_OR_FOLLOWER", "MESSAGE_TOO_LARGE", "reset", "timeout"];
        let codes = count(&counts(&produced), &counts(&["fetch OFFSET_OUT_OF_RANGE."]));
        let expected = [
            ("consume.OFFSET_OUT_OF_RANGE", 2),
            ("produce.CLIENT_ERROR", 4),
            ("produce.MESSAGE_TOO_LARGE", 2),
            ("produce_retry.NOT_LEADER_OR_FOLLOWER", 2),
        ];
        assert_eq!(codes, expected.map(|(code, count)| (code.to_owned(), count)).into());
    }
}
