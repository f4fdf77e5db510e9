//! Rereads all partitions after the load, to detect records that were lost after they were
//! consumed.

use crate::workers::consumer::{Consumer, ConsumerOutcome};
use crate::workers::reader;
use crate::workers::verifier::{Seen, Span};
use client::{Connection, end_offsets, start_offsets, within};
use runtime::{clock, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::fetch::FetchLimits;

const RETRY: Duration = Duration::from_millis(100);
/// The timeout of one request, including any leader refresh.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A broker whose log ends before an offset that was already consumed may be a stale leader. The
/// reread accepts such a log end offset only after this time, which exceeds the default broker
/// session timeout.
const STALE_LEADER_GRACE: Duration = Duration::from_secs(10);

/// The records that the cluster still stores after the run.
#[derive(Default)]
pub(crate) struct StoredRecords {
    /// The sequence numbers found, by partition and producer.
    seen: BTreeMap<(usize, u32), Seen>,
    /// The partitions in which retention has deleted the first records of the run.
    pub(crate) trimmed: BTreeSet<usize>,
}

impl StoredRecords {
    /// The sequence numbers below `sent` that the reread did not find for a producer in a
    /// partition. Those in `excused`, and records that retention may have deleted, are excluded.
    pub(crate) fn missing(
        &self,
        slot: usize,
        producer: u32,
        sent: u64,
        excused: &[Span],
    ) -> Vec<Span> {
        let nothing = Seen::default();
        let seen = self.seen.get(&(slot, producer)).unwrap_or(&nothing);
        let mut gone = seen.lost(sent, excused);
        if self.trimmed.contains(&slot) {
            gone.retain(|(first, _)| seen.first().is_some_and(|oldest| *first > oldest));
        }
        gone
    }
}

/// The progress of rereading one partition.
struct PartitionCursor {
    slot: usize,
    offset: i64,
    /// The log end offset, once the leader has returned it.
    end: Option<i64>,
    /// The offset that consumers reached. A leader with a lower log end offset is queried again.
    read_before: i64,
    /// Whether the last log end offset was below `read_before`.
    is_short: bool,
    /// Whether the topic's retention may have deleted records of the run.
    may_be_trimmed: bool,
}

impl Consumer {
    /// Rereads each partition from the run's first offset. `read_before` holds the offsets that
    /// consumers reached, and `may_be_trimmed` returns whether a topic's retention may have deleted
    /// records of the run.
    ///
    /// # Errors
    /// A partition made no progress within `--drain-timeout`, or `stops` returned true.
    pub(crate) async fn read_again(
        &self,
        read_before: &[i64],
        may_be_trimmed: impl Fn(&str) -> bool,
        stops: impl Fn() -> bool,
    ) -> Result<StoredRecords, String> {
        let (mut kept, mut outcome) = (StoredRecords::default(), ConsumerOutcome::default());
        let (mut connections, leaders, mut is_stale) =
            (BTreeMap::new(), self.known_leaders(), true);
        let timeout = self.args.drain_timeout.max(STALE_LEADER_GRACE + REQUEST_TIMEOUT);
        let mut trusted_from = None;
        for (slot, &read_before) in read_before.iter().enumerate() {
            let mut place = PartitionCursor {
                slot,
                offset: self.starts[slot],
                end: None,
                read_before,
                is_short: false,
                may_be_trimmed: may_be_trimmed(self.layout.place(slot).0),
            };
            let mut moved_at = clock::now();
            while place.end.is_none_or(|end| place.offset < end) {
                if stops() {
                    return Err("the reread was interrupted".to_owned());
                }
                if trusted_from.is_some_and(|from| clock::now() >= from) {
                    place.read_before = 0;
                }
                let before = place.offset;
                let step = async {
                    if std::mem::take(&mut is_stale) {
                        leaders.refresh().await;
                    }
                    let leader = &leaders.by_slot()[slot].clone();
                    if connections.get(leader).is_none_or(Connection::is_due_for_renewal) {
                        let connection = Connection::open(leader, &self.args.client()).await?;
                        connections.insert(leader.clone(), connection);
                    }
                    let connection = connections.get_mut(leader).expect("inserted above");
                    self.step(connection, &mut place, &mut kept, &mut outcome).await
                };
                let stepped = within(REQUEST_TIMEOUT, step).await;
                let why = stepped.unwrap_or_else(|| Err("the request timed out".to_owned())).err();
                if place.offset > before {
                    moved_at = clock::now();
                } else if clock::now() >= moved_at + timeout {
                    let (topic, partition) = self.layout.place(slot);
                    let why = why.as_deref().unwrap_or("the leader returned no records");
                    return Err(format!("{topic}-{partition} at offset {before}: {why}"));
                }
                if place.is_short {
                    trusted_from.get_or_insert(clock::now() + STALE_LEADER_GRACE);
                }
                if why.is_some() {
                    (is_stale, place.end) = (true, None);
                    connections.clear();
                    timer::sleep(RETRY).await;
                }
            }
        }
        kept.seen = outcome.seen;
        Ok(kept)
    }

    /// Requests the partition's log start and end offsets if they are unknown, and otherwise
    /// fetches its next records.
    async fn step(
        &self,
        connection: &mut Connection,
        place: &mut PartitionCursor,
        kept: &mut StoredRecords,
        outcome: &mut ConsumerOutcome,
    ) -> Result<(), String> {
        let (topic, partition) = self.layout.place(place.slot);
        if place.end.is_none() {
            let start = start_offsets(connection, topic, &[partition]).await?.remove(&partition);
            let end = end_offsets(connection, topic, &[partition]).await?.remove(&partition);
            let (start, end) =
                start.zip(end).ok_or("the leader did not return the log end offset")?;
            place.is_short = end < place.read_before;
            if place.is_short {
                return Err(format!(
                    "the log ends at offset {end}, but was read up to {}",
                    place.read_before
                ));
            }
            if start > place.offset && place.may_be_trimmed {
                // Discard the partition's earlier records, because the deleted range would look
                // like a gap after them.
                outcome.seen.retain(|(slot, _), _| *slot != place.slot);
                kept.trimmed.insert(place.slot);
            }
            (place.offset, place.end) = (place.offset.max(start), Some(end));
            return Ok(());
        }
        let mut position = (place.slot, place.offset);
        let requested = std::iter::once(self.ask_for(position));
        let limits =
            FetchLimits { read_committed: self.limits().read_committed, ..reader::BULK_LIMITS };
        let (version, frame) =
            reader::fetch_once(connection, &mut Vec::new(), limits, requested).await?;
        let taken = self.take_response(&frame, version, &mut position, outcome);
        place.offset = position.1;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_deleted_by_retention_are_not_lost_but_later_gaps_are() {
        let mut seen = Seen::default();
        for number in [4, 5, 8] {
            seen.see(number);
        }
        let mut kept = StoredRecords { seen: [((0, 7), seen)].into(), ..StoredRecords::default() };
        assert_eq!(kept.missing(0, 7, 10, &[(1, 2)]), [(0, 1), (2, 4), (6, 8), (9, 10)]);
        assert_eq!(kept.missing(0, 8, 3, &[]), [(0, 3)]);
        kept.trimmed.insert(0);
        assert_eq!(kept.missing(0, 7, 10, &[(1, 2)]), [(6, 8), (9, 10)]);
        assert_eq!(kept.missing(0, 8, 3, &[]), []);
    }
}
