//! Feeds the threshold's control with windows that the simulated disks rarely produce.

use super::disk::DiskState;
use super::threshold::ThresholdControl;
use super::window::{Window, Write, WriteKind};
use model::write_rule::{Flush, Need, journaled_share};
use runtime::clock::Nanos;

const FLUSH_BYTES: u32 = 100_000;
const MILLISECOND: u64 = 1_000_000;

/// One second with a write in each millisecond, of these kinds in turn.
fn window(kinds: &[WriteKind], latency_ms: u64) -> Window {
    let (mut window, bytes) = (Window::default(), u64::from(FLUSH_BYTES));
    for (at_ms, &kind) in (1_000..2_000).zip(kinds.iter().cycle()) {
        let [started, since, ended] =
            [latency_ms, 1, 0].map(|before| Nanos((at_ms - before) * MILLISECOND));
        let record_bytes = if kind == WriteKind::Unsynced { 0 } else { bytes };
        window.add(&Write { kind, shard: 0, bytes, record_bytes, started, ended }, since);
    }
    window
}

#[test]
fn deep_queue_that_beats_the_journal_is_not_probed_although_its_flushes_seem_slow() {
    let disk = DiskState { has_queue: true, slow_flush_ns: Some(12 * MILLISECOND), pacing: None };
    let mut control = ThresholdControl::default();
    let mut share_after = |window: Window| {
        control.on_flush(FLUSH_BYTES);
        control.on_window(&window, &disk);
        let flush = Flush { bytes: FLUSH_BYTES, need: Need::Fsync { unsynced_bytes: 0 } };
        journaled_share(flush, control.threshold(&disk))
    };
    let probed = share_after(window(&[WriteKind::Frame, WriteKind::Unsynced], 10));
    let shares = [(); 30].map(|()| share_after(window(&[WriteKind::Synced], 100)));
    assert!(shares.iter().all(|share| *share < probed) && shares[29] == 0.0, "{shares:?}");
}
