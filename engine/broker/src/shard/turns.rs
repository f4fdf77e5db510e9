//! Preserves the order of a connection's Produce requests when one of them yields.

use runtime::turns::{Turn, Turns};
use std::net::SocketAddr;
use std::rc::Rc;

/// A queue per connection of the Produce requests that have exceeded a time slice. Later requests
/// of that connection wait behind them.
#[derive(Default)]
pub(crate) struct SlowProduces(Rc<Turns<Option<SocketAddr>>>);

impl SlowProduces {
    /// Joins the connection's queue, or returns `None` if it is empty.
    pub(crate) fn turn_behind(&self, peer: Option<SocketAddr>) -> Option<Turn<Option<SocketAddr>>> {
        self.0.has_queue(&peer).then(|| self.take(peer))
    }

    /// Joins the end of the connection's queue.
    pub(crate) fn take(&self, peer: Option<SocketAddr>) -> Turn<Option<SocketAddr>> {
        self.0.take(peer)
    }
}
