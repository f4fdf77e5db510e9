//! Delays a flush until the group of the journal's next frame closes, where the write policy keeps
//! groups open. The flush then includes the appends that arrive meanwhile, which would otherwise
//! wait for one more frame.

use crate::directory::log_dir::LogDir;
use crate::log::log::Log;
use runtime::clock::{self, Nanos};
use runtime::timer;

/// A group waits for the write-behind of its logs for at most this many lingers.
const LINGERS_MAX: u64 = 16;

impl Log {
    /// Starts the log's write-behind if it is due, because the disk is idle while the group is open.
    /// A `durable` flush then waits until the group closes.
    pub(super) async fn join_group(&self, home: &LogDir, durable: bool) {
        let Some(journal) = &home.journal else { return };
        if let Some(log) = self.weak().upgrade().filter(|_| self.state.borrow().lags()) {
            log.write_behind();
            runtime::yield_now().await;
        }
        if !durable {
            return;
        }
        journal.until_committed().await;
        let Some(Nanos(first)) = home.policy.next_frame_at() else { return };
        let linger_ns = home.policy.linger_ns().unwrap_or(0);
        // All logs check at the same times, so they submit in the same turn.
        let (now, checks) = (clock::now(), (0..LINGERS_MAX).map(|n| Nanos(first + n * linger_ns)));
        for at in checks.filter(|at| *at > now) {
            timer::sleep_until(at).await;
            if home.writes_behind.get() == 0 {
                break;
            }
        }
    }
}
