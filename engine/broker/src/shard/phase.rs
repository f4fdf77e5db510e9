//! The progress of a shard from its start to its stop.

use runtime::notify::Notify;
use runtime::turns::Turns;
use std::cell::Cell;
use std::rc::Rc;

/// The steps that a shard has reached. Each flag is set once and never cleared.
#[derive(Default)]
pub(crate) struct Phase {
    /// The shard has opened its logs.
    pub(crate) ready: Cell<bool>,
    /// Startup allows the shard to accept clients.
    pub(crate) begun: Cell<bool>,
    /// The node has been asked to stop, so tasks start no new work.
    pub(crate) stopping: Cell<bool>,
    /// The shard has closed its logs.
    pub(crate) stopped: Cell<bool>,
    /// Wakes the tasks that wait for one of these flags.
    pub(crate) changed: Notify,
    /// On shard 0, it orders the periodic producer checkpoints and that of the shutdown.
    pub(crate) producer_checkpoints: Rc<Turns<()>>,
}
