//! Feeds the threshold's control with windows that the simulated disks rarely produce.

use super::disk::DiskState;
use super::threshold::ThresholdControl;
use super::window::{Window, Write, WriteKind};
use model::write_rule::{Flush, Need, journaled_share};
use runtime::clock::Nanos;

const FLUSH_BYTES: u32 = 100_000;
const MILLISECOND: u64 = 1_000_000;
/// A saturated disk whose flushes seem slow, so that the journal starts with all of them.
const DISK: DiskState =
    DiskState { has_queue: true, slow_flush_ns: Some(12 * MILLISECOND), pacing: None };

/// One second with this number of writes, of these kinds in turn.
fn window(kinds: &[WriteKind], writes: u64, megabytes: u64, latency_ms: u64) -> Window {
    let (mut window, gap) = (Window::default(), 1_000 * MILLISECOND / writes);
    let bytes = megabytes * 1_000_000 / writes;
    for (number, &kind) in (writes..2 * writes).zip(kinds.iter().cycle()) {
        let [started, since, ended] =
            [latency_ms * MILLISECOND, gap, 0].map(|before| Nanos(number * gap - before));
        let record_bytes = if kind == WriteKind::Unsynced { 0 } else { bytes };
        window.add(&Write { kind, shard: 0, bytes, record_bytes, started, ended }, since);
    }
    window
}

fn journaled(megabytes: u64) -> Window {
    window(&[WriteKind::Frame, WriteKind::Unsynced], 1_000, megabytes, 10)
}

/// Direct flushes of 100 MB in a deep queue.
fn direct(writes: u64) -> Window {
    window(&[WriteKind::Synced], writes, 100, 200)
}

/// The journal's share after each of the windows.
fn shares(windows: impl IntoIterator<Item = Window>) -> Vec<f64> {
    let mut control = ThresholdControl::default();
    let share_after = |window: Window| {
        control.on_flush(FLUSH_BYTES);
        control.on_window(&window, &DISK);
        let flush = Flush { bytes: FLUSH_BYTES, need: Need::Fsync { unsynced_bytes: 0 } };
        journaled_share(flush, control.threshold(&DISK))
    };
    windows.into_iter().map(share_after).collect()
}

#[test]
fn deep_queue_that_beats_the_journal_is_not_probed_although_its_flushes_seem_slow() {
    let shares = shares([journaled(100)].into_iter().chain([direct(1_000); 30]));
    assert!(shares.is_sorted_by(|earlier, later| earlier >= later), "{shares:?}");
    assert_eq!(shares[30], 0.0);
}

#[test]
fn probe_waits_for_its_first_direct_flushes_but_not_for_ever() {
    let shares = shares([journaled(100); 5]);
    let tenths = Vec::from_iter(shares.iter().map(|share| (10.0 * share).round()));
    assert_eq!(tenths, [5.0, 5.0, 5.0, 5.0, 10.0]);
}

#[test]
fn burst_credit_does_not_raise_the_share_of_the_journal_while_operations_are_spare() {
    let windows = [journaled(120), direct(2_000)].into_iter().chain([direct(500); 10]);
    let shares = shares(windows);
    assert_eq!(shares[11], 0.0, "{shares:?}");
}
