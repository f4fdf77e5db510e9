//! Asks through the bucket whether the source cluster still runs.
//!
//! The restore may run where it cannot reach the brokers, and a heartbeat cannot tell a broker that
//! has just been killed from one that is about to write again. So it writes a random question,
//! which every running broker copies into its progress object.

use crate::remote_storage::restore::source::Source;
use remote_storage::Identity;
use remote_storage::cut::{ProgressEntry, question_key, read_progress};
use remote_storage::failure::Failure;
use runtime::buffer::SharedBytes;
use runtime::{clock, timer};
use std::time::Duration;

/// A broker gets this time for its requests, in addition to twice its interval.
const MARGIN: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);

/// The interval and the last answer of each broker. Those of data format 6 may have published none.
async fn brokers(source: &Source) -> Result<Vec<(u64, String)>, Failure> {
    let lines = read_progress(&source.archive, source.owner.generation).await?;
    let broker = |line| match line {
        ProgressEntry::Broker { poll_ms, answer } => Some((poll_ms, answer)),
        ProgressEntry::Partition(..) => None,
    };
    Ok(lines.into_iter().filter_map(broker).collect())
}

/// Fails if a broker of the source cluster answers.
pub(super) async fn check_stopped(source: &Source) -> Result<(), Failure> {
    let Some(poll_ms) = brokers(source).await?.iter().map(|(poll_ms, _)| *poll_ms).max() else {
        return Ok(());
    };
    let (question, key) = (Identity::random_id().to_string(), question_key(&source.archive.layout));
    source.archive.bucket.put(&key, &[SharedBytes::copy_of(question.as_bytes())]).await?;
    let deadline =
        clock::now() + (Duration::from_millis(poll_ms.saturating_mul(2)).min(WAIT_MAX) + MARGIN);
    while clock::now() < deadline {
        timer::sleep(POLL).await;
        if brokers(source).await?.iter().any(|(_, response)| *response == question) {
            return Err(Failure::Mismatch(format!(
                "cluster {} is still running, and a restore would fence it permanently; stop it, try \
                 the restore with --rehearse, or pass --force",
                source.owner.cluster_id
            )));
        }
    }
    Ok(())
}
