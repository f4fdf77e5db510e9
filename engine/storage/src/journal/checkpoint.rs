//! Fsyncs the segments of the logs that have appends in a journal's previous file.
//!
//! With thousands of logs, doing that at once would take the disk from the producers for seconds. A
//! checkpoint therefore advances as the current file fills, and ends shortly before it is full.

use crate::directory::tenant::Tenant;
use model::Offset;
use runtime::notify::Notify;
use runtime::{clock, timer};
use std::cell::Cell;
use std::rc::Weak;
use std::time::Duration;

/// The number of logs that are fsynced together, so that they share the file system's commits.
const WAVE_LOGS: usize = 32;
const SHORT_WAVES: usize = 3;
/// The part of the current file that is filled when a checkpoint should end.
const FILLED_AT_END: f64 = 0.875;
/// The number of calls of `hurry` after which all logs of a checkpoint are due.
const HURRY_STEPS: f64 = 8.0;
/// The longest time for which a wave waits for the current file to fill.
const WAVE_DELAY_MAX: Duration = Duration::from_secs(2);
/// The backoff after a transient error, such as a full disk.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The progress of a journal's checkpoint, of which one runs at a time.
#[derive(Default)]
pub(super) struct Checkpoint {
    /// Set until the previous file is free or an error delays that.
    is_advancing: Cell<bool>,
    /// The part of the current file that is filled. It is 1 once a frame has found no room.
    filled: Cell<f64>,
    on_filled: Notify,
    on_end: Notify,
}

impl Checkpoint {
    pub(super) fn on_filled(&self, filled: f64) {
        self.filled.set(self.filled.get().max(filled));
        self.on_filled.notify();
    }

    /// Advances the checkpoint by one step, as if the current file had filled further.
    pub(super) fn hurry(&self) {
        self.on_filled((self.filled.get() + FILLED_AT_END / HURRY_STEPS).min(FILLED_AT_END));
    }

    /// Whether the journal is full, and gets room without any help.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_advancing.get() && self.filled.get() >= 1.0
    }

    pub(super) async fn until_not_awaited(&self) {
        self.on_end.until(|| (!self.is_awaited()).then_some(())).await;
    }

    pub(super) fn begin(&self) {
        self.is_advancing.set(true);
        self.filled.set(0.0);
    }

    /// Releases the appends that wait for room. What is left of the checkpoint is no longer paced.
    pub(super) fn end(&self) {
        self.is_advancing.set(false);
        self.on_filled(1.0);
        self.on_end.notify();
    }

    /// Fsyncs all that these logs have journaled so far. Returns false after a permanent failure.
    pub(super) async fn run(&self, logs: Vec<Weak<dyn Tenant>>, has_slow_flush: bool) -> bool {
        let with_state = |log: Weak<dyn Tenant>| Some((log.upgrade()?.journaled(), log));
        let mut logs = Vec::from_iter(logs.into_iter().filter_map(with_state));
        // In the order of their next write-behind, most logs need no write of the checkpoint's.
        logs.sort_by_key(|((_, until_write), _)| *until_write);
        // Slow flushes stall the journal, and several short stalls delay producers less than one.
        let short_wave = logs.len().div_ceil(SHORT_WAVES).clamp(SHORT_WAVES, WAVE_LOGS);
        let wave_logs = if has_slow_flush { short_wave } else { WAVE_LOGS };
        let step = if logs.len() > wave_logs { FILLED_AT_END / logs.len() as f64 } else { 0.0 };
        let is_whole = Cell::new(true);
        for (number, wave) in logs.chunks(wave_logs).enumerate() {
            let deadline = clock::now() + WAVE_DELAY_MAX;
            let prepare = async |index: usize| {
                let ((end, _), log) = &wave[index];
                let due = (number * wave_logs + index + 1) as f64 * step;
                let turn = self.on_filled.until(|| (self.filled.get() >= due).then_some(()));
                timer::before(Some(deadline), turn).await;
                if let Some(log) = log.upgrade() {
                    log.prepare_sync(*end).await;
                }
            };
            runtime::all((0..wave.len()).map(&prepare).collect()).await;
            let syncs = wave.iter().map(|((end, _), log)| self.sync(log, *end, &is_whole));
            runtime::all(syncs.collect()).await;
        }
        is_whole.get()
    }

    async fn sync(&self, log: &Weak<dyn Tenant>, end: Offset, is_whole: &Cell<bool>) {
        while let Some(log) = log.upgrade() {
            let Err(error) = log.sync_segments(end).await else { return };
            self.end();
            if !error.is_transient() {
                return is_whole.set(false);
            }
            timer::sleep(RETRY_DELAY).await;
        }
    }
}
