//! Hands a connection over to the shard that owns its work, which saves a hop per request.

use crate::network::connection_limits::ConnectionPermit;
use crate::network::slots::Slot;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use std::cell::RefCell;
use std::collections::VecDeque;
use transport::PackedStream;
use transport::authenticator::Login;

/// The shard preference that a request implies for its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShardPreference {
    /// The request implies no preference.
    Anywhere,
    /// The connection stays on its current shard.
    Here,
    /// The connection belongs on this shard.
    At(usize),
    /// The connection belongs on one of the shards that currently serve load, chosen in turn by its
    /// sequence number (`ClientConnection::number`).
    Active,
    /// The connection belongs on one of the shards that currently serve load, as with `Active`, but
    /// a later request may name a better shard.
    ActiveForNow,
}

/// The state that moves with a connection, apart from the stream that owns its socket.
pub(crate) struct ClientConnection {
    /// An index into `Node::listeners`.
    pub(crate) listener: u16,
    pub(crate) login: Login,
    /// The received bytes that no shard has processed. They are present only after a move.
    pub(crate) unread: Vec<u8>,
    /// The connection's sequence number among the broker's producer and consumer connections, which
    /// selects its shard. It is assigned at the first such request.
    pub(crate) number: Option<usize>,
    /// The fetch session that its first unread request continues, or 0.
    pub(crate) fetch_session: i32,
    /// The end of its throttle time.
    pub(crate) muted_until: Option<Nanos>,
}

impl ClientConnection {
    pub(crate) fn new(listener: u16, login: Login) -> Self {
        Self {
            listener,
            login,
            unread: Vec::new(),
            number: None,
            fetch_session: 0,
            muted_until: None,
        }
    }
}

/// The permits that a connection holds against the connection limits, on whichever shard it runs.
pub(crate) type Permits = (Option<(Slot, ConnectionPermit)>, Option<ConnectionPermit>);

/// A connection in transit between two shards. It keeps its permits during the move.
pub(crate) struct Moving {
    pub(crate) stream: PackedStream,
    pub(crate) client: ClientConnection,
    pub(crate) permits: Permits,
}

/// The connections that were handed to a shard and that it has not started to serve.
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
