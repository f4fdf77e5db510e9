//! Writes metadata snapshots, which bound the size of the log (KIP-630).

use crate::batches;
use crate::error::QuorumError;
use crate::log::Snapshot;
use crate::node::Node;
use crate::reserve;
use crate::voters;
use controller::state::State;
use raft::LogEnd;
use runtime::clock;
use wire::control_records::{ControlRecord, SnapshotFooter, SnapshotHeader};

/// The maximum number of records per snapshot batch.
const RECORDS_PER_BATCH: usize = 1_000;
/// After a snapshot, the metadata log keeps its last `snapshot_after_bytes / RETAINED_DIVISOR`
/// bytes, so that a slightly lagging replica needs no snapshot.
const RETAINED_DIVISOR: usize = 4;

/// Replaces a committed prefix of the metadata log with a snapshot once the log reaches
/// `snapshot_after_bytes`. The snapshot is postponed if disk space is short, or if a metadata
/// transaction is open at the end of the prefix.
pub(crate) fn create_if_due(node: &Node) -> Result<(), QuorumError> {
    let after = node.settings.snapshot_after_bytes;
    let created = {
        let log = node.log.borrow();
        let place = log.latest_snapshot_end(node.high_watermark(), after / RETAINED_DIVISOR);
        let Some(end) = place.filter(|_| log.bytes().len() >= after) else { return Ok(()) };
        let replaced = log.snapshot.as_ref().map_or(0, |old| old.bytes.len()) + log.bytes().len();
        if !reserve::has_room(&node.settings.dir, replaced) {
            return Ok(());
        }
        let voters = log.voters_at(end.offset).map_or(Vec::new(), |(_, voters)| voters.to_vec());
        let voters = [voters::version(), node.voters_record(&voters)];
        let state = log.state_at(end.offset)?;
        if state.is_in_transaction() {
            return Ok(());
        }
        Snapshot::new(end, bytes_of(&state, voters, end.epoch))?
    };
    node.log.borrow_mut().install_snapshot(created);
    node.changed.notify();
    Ok(())
}

fn bytes_of(state: &State, voters: [ControlRecord; 2], epoch: i32) -> Vec<u8> {
    let last_contained_log_timestamp = clock::unix_ms();
    let header = SnapshotHeader { last_contained_log_timestamp, ..Default::default() };
    let first: Vec<_> = [ControlRecord::SnapshotHeader(header)].into_iter().chain(voters).collect();
    let mut bytes = batches::of_control(&first, LogEnd { epoch, offset: 0 });
    let mut offset = first.len() as i64;
    for records in state.records().chunks(RECORDS_PER_BATCH) {
        bytes.extend(batches::of_records(records, LogEnd { epoch, offset }));
        offset += records.len() as i64;
    }
    let footer = ControlRecord::SnapshotFooter(SnapshotFooter::default());
    bytes.extend(batches::of_control(&[footer], LogEnd { epoch, offset }));
    bytes
}
