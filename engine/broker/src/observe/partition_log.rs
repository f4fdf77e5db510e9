//! The names, events and errors of partitions as they appear in the broker's log.

use config::logging::{Level, event, line};
use metadata::image::MetadataImage;
use model::{Offset, TopicPartition};

/// A partition's name in log lines, such as `orders-3`. A deleted topic appears by its ID.
pub(crate) fn partition_name(image: &MetadataImage, id: TopicPartition) -> String {
    let topic = image.by_id.get(&id.topic_id);
    topic.map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.partition))
}

/// Logs what recovery discarded from a partition's log, which now ends at `end`.
pub(crate) fn log_recovery(name: &str, end: Offset, recovered: &storage::Recovered) {
    let log = |level, sentence: &str| {
        line(level, "partitions", &event!("{sentence}", partition = name, offset = end));
    };
    if let Some(doubtful) = &recovered.doubtful {
        log(Level::Warn, &doubtful.event());
    }
    if recovered.left_batches_behind {
        log(
            Level::Warn,
            "The shared-memory tail is corrupt or does not continue the log; acks=1 records from \
             this offset on are lost.",
        );
    }
}

/// A storage error, followed by the operator's remedy if there is one.
pub(crate) fn with_remedy(error: &storage::StorageError) -> String {
    match error {
        storage::StorageError::Corrupt { .. } => format!(
            "{error}; restore the file from a backup, or stop the broker and run `weir repair`"
        ),
        _ => error.to_string(),
    }
}
