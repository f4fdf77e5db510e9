//! A connection on its way to the shard that has its work.

use crate::network::connection_limits::ConnectionPermit;
use crate::network::open_files::ConnectionPlace;
use runtime::notify::Notify;
use std::cell::RefCell;
use std::collections::VecDeque;
use transport::PackedStream;
use transport::authenticator::Login;

/// Where a request says that its connection is served best.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// It does not say.
    Anywhere,
    /// Where it is, for good.
    Here,
    /// By this shard.
    At(usize),
}

/// What a connection takes along. Its socket is the stream's.
pub(crate) struct ClientConnection {
    /// Of `Node::listeners`.
    pub(crate) listener: u16,
    pub(crate) login: Login,
    /// What it has sent and no shard has begun; it has moved if there is any.
    pub(crate) unread: Vec<u8>,
}

/// What a connection counts against, wherever it is served.
pub(crate) type Places = (Option<(ConnectionPlace, ConnectionPermit)>, Option<ConnectionPermit>);

/// See the file's first line.
pub(crate) struct Moving {
    pub(crate) stream: PackedStream,
    pub(crate) visitor: ClientConnection,
    pub(crate) places: Places,
}

/// Those that have come to a shard, until it serves them.
#[derive(Default)]
pub(crate) struct Arrivals {
    waiting: RefCell<VecDeque<Moving>>,
    came: Notify,
}

impl Arrivals {
    pub(crate) fn push(&self, moving: Moving) {
        self.waiting.borrow_mut().push_back(moving);
        self.came.notify();
    }

    pub(crate) async fn next(&self) -> Moving {
        self.came.until(|| self.waiting.borrow_mut().pop_front()).await
    }
}
