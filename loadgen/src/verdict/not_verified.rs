//! The reasons why loadgen can neither find an acknowledged record nor prove its loss.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NotVerified {
    NoConsumers,
    EndedEarly,
    NotDrained,
    NotReadable,
    RereadFailed,
    Unconfirmed,
    Retention,
    Compaction,
    Unexplained,
}

impl NotVerified {
    /// The clause that follows "not verified, because".
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::NoConsumers => "the run had no consumers",
            Self::EndedEarly => "the run or one of its workers ended early",
            Self::NotDrained => "the consumers were still behind at the end; raise --drain-timeout",
            Self::NotReadable => {
                "the high watermark or the last stable offset was still behind at the end; check \
                 the followers and open transactions, or raise --drain-timeout"
            }
            Self::RereadFailed => "the reread of the partitions failed",
            Self::Unconfirmed => "a leader did not confirm that it had processed all requests",
            Self::Retention => "retention deleted offsets before a consumer read them",
            Self::Compaction => "compaction removed offsets before a consumer read them",
            Self::Unexplained => {
                "their offsets are gone, and loadgen cannot tell whether the topic's settings allow \
                 that; loadgen needs DescribeConfigs on the topic, and a retention.bytes that is -1 \
                 or that the run exceeds"
            }
        }
    }
}
