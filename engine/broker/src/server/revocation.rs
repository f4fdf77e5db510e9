//! Ends the connections of a SCRAM user whose credential has been deleted.

use crate::observe::audit::address_of;
use crate::shard::shard::Shard;
use auth::sasl_server::Mechanism;
use auth::scram::Hash;
use config::logging::warning_of;
use runtime::socket::Socket;
use std::cell::{Cell, RefCell};
use transport::authenticator::Login;

/// The credential on which a connection's access rests. The connection and its acceptor share it.
#[derive(Default)]
pub(super) struct Access {
    credential: RefCell<Option<(Hash, String)>>,
    is_revoked: Cell<bool>,
}

impl Access {
    /// Notes the credential of an authenticated client. It may have been deleted during the SASL
    /// exchange, or while the connection moved between shards.
    pub(super) fn on_login(&self, shard: &Shard, login: &Login, socket: &Socket) {
        let (attempt, is_enabled) = (login.attempt(), shard.node.config.closes_deleted_users);
        if is_enabled
            && login.is_known()
            && !login.is_authenticating()
            && let Some(Mechanism::Scram(hash)) = Mechanism::named(attempt.mechanism)
            && let Some(user) = attempt.user
        {
            self.credential.replace(Some((hash, user.to_owned())));
            self.check(shard, socket);
        }
    }

    /// Closes the connection if its credential no longer exists.
    pub(super) fn check(&self, shard: &Shard, socket: &Socket) {
        let Some((hash, user)) = &*self.credential.borrow() else { return };
        if shard.image().secured.credential(*hash, user).is_none() && !self.is_revoked.replace(true)
        {
            let peer = socket.peer_address();
            warning_of!(
                peer,
                "Closed a connection of a deleted user.",
                user = user,
                mechanism = hash.mechanism(),
                address = address_of(peer)
            );
            socket.shutdown();
        }
    }

    /// Whether the connection must not start the requests that it has already received.
    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked.get()
    }
}
