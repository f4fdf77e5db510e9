//! Finds out through the bucket whether the source cluster of a restore still runs.
//!
//! The restore may run where it cannot reach the brokers, and a heartbeat cannot distinguish a
//! broker that has just been killed from one that is about to write again. So the restore writes a
//! random challenge text to the bucket, which every running broker copies into the object in which
//! it reports its upload progress.

use crate::source::Source;
use remote_storage::Identity;
use remote_storage::cut::{ProgressEntry, question_key, read_progress};
use remote_storage::failure::Failure;
use runtime::buffer::SharedBytes;
use runtime::{clock, timer};
use std::time::Duration;

/// The time that a restore allows for a source broker's requests to the bucket, in addition to
/// twice that broker's polling interval, before it concludes that the broker has stopped.
const MARGIN: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);

/// Reads from the bucket each source broker's polling interval, and the last challenge text from a
/// restore that it has echoed. Brokers with data format 6 may have published neither.
async fn brokers(source: &Source) -> Result<Vec<(u64, String)>, Failure> {
    let lines = read_progress(&source.archive, source.owner.generation).await?;
    let broker = |line| match line {
        ProgressEntry::Broker { poll_ms, answer } => Some((poll_ms, answer)),
        ProgressEntry::Partition(..) => None,
    };
    Ok(lines.into_iter().filter_map(broker).collect())
}

/// Writes a random challenge text to the bucket, and fails if a broker of the source cluster echoes
/// it, which shows that the cluster still runs.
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
