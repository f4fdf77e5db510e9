//! The results of the APIs that change the states of share partitions.

use model::{ErrorCode, TopicId};
use wire::messages::{ShareStatePartitionResult, ShareStateTopicResult};

/// A topic's entry in the response, from the index and the result of each partition.
pub(super) fn topic_result(
    topic_id: TopicId,
    results: impl Iterator<Item = (i32, Result<(), ErrorCode>)>,
) -> ShareStateTopicResult {
    let partitions = results.map(|(partition, result)| ShareStatePartitionResult {
        partition,
        error_code: result.err().unwrap_or(ErrorCode::None).code(),
        error_message: result.err().map(|error| error.meaning().to_owned()),
    });
    ShareStateTopicResult { topic_id, partitions: partitions.collect() }
}
