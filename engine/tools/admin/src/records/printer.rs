//! Writes standard output on a thread of its own, so that a slow reader does not stop heartbeats.

use crate::output;
use runtime::{thread, timer};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;

const POLL_FIRST: Duration = Duration::from_micros(100);
const POLL_LAST: Duration = Duration::from_millis(10);

/// The handle of the thread. Each `start` is followed by one `finished`.
pub(super) struct Printer {
    chunks: Sender<Vec<u8>>,
    outcomes: Receiver<bool>,
}

impl Printer {
    pub(super) fn new() -> Result<Self, String> {
        let ((chunks, pending), (finished, outcomes)) = (channel::<Vec<u8>>(), channel());
        let print =
            move || pending.iter().all(|chunk| finished.send(output::write(&chunk)).is_ok());
        thread::spawn("output", None, print).map_err(|error| error.to_string())?;
        Ok(Self { chunks, outcomes })
    }

    pub(super) fn start(&self, chunk: Vec<u8>) {
        // If the thread has ended, `finished` returns false.
        let _ = self.chunks.send(chunk);
    }

    /// Whether the whole chunk was written. The wait may be cancelled and repeated.
    pub(super) async fn finished(&self) -> bool {
        let mut pause = POLL_FIRST;
        loop {
            match self.outcomes.try_recv() {
                Err(TryRecvError::Empty) => timer::sleep(pause).await,
                outcome => return outcome == Ok(true),
            }
            pause = (pause * 2).min(POLL_LAST);
        }
    }
}
