//! Closes a connection whose SCRAM credential has been deleted or whose certificate is revoked.

use crate::observe::audit;
use crate::shard::shard::Shard;
use auth::Identity;
use auth::sasl_server::Mechanism;
use auth::scram::{Credential, Hash};
use runtime::socket::Socket;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use transport::PeerCertificate;
use transport::authenticator::Login;

/// The credentials on which a connection's access rests. The connection and its acceptor share it.
#[derive(Default)]
pub(super) struct Access {
    /// The SCRAM credential or certificate with which the client authenticated, or `None` if it
    /// used nothing that can be revoked.
    proof: RefCell<Option<Box<Proof>>>,
    is_revoked: Cell<bool>,
}

struct Proof {
    who: Arc<Identity>,
    /// The SCRAM mechanism's hash function, the user name and the credential with which the client
    /// authenticated.
    scram: Option<(Hash, String, Credential)>,
    certificate: Option<Arc<PeerCertificate>>,
}

impl Access {
    /// Records the SCRAM credential and the certificate with which a client has authenticated, and
    /// checks them at once. They may have been revoked during the SASL exchange, or while the
    /// connection moved between shards.
    pub(super) fn on_login(&self, shard: &Shard, login: &Login, socket: &Socket) {
        let scram = || {
            let credential =
                login.credential().filter(|_| shard.node.config.closes_deleted_users)?;
            let Mechanism::Scram(hash) = login.mechanism()? else { return None };
            let user = login.identity().principal.strip_prefix("User:")?;
            Some((hash, user.to_owned(), credential.clone()))
        };
        let (scram, certificate) = (scram(), login.certificate.clone());
        if scram.is_some() || certificate.is_some() {
            let who = Arc::clone(login.identity());
            self.proof.replace(Some(Box::new(Proof { who, scram, certificate })));
            self.check_credential(shard, socket);
            self.check_certificate(socket);
        }
    }

    /// Closes the connection if its credential has been deleted, even if the user exists again.
    pub(super) fn check_credential(&self, shard: &Shard, socket: &Socket) {
        let Some(proof) = &mut *self.proof.borrow_mut() else { return };
        let Some((hash, user, proved)) = &mut proof.scram else { return };
        match shard.image().secured.credential(*hash, user) {
            // Keep the current credential, because a metadata snapshot resets its change history.
            Some(current) if current.continues(proved) => proved.clone_from(current),
            _ if self.is_revoked.replace(true) => {}
            _ => {
                audit::user_deleted(&proof.who, socket.peer_address(), user, *hash);
                socket.shutdown();
            }
        }
    }

    /// Closes the connection if a CRL revokes its certificate.
    pub(super) fn check_certificate(&self, socket: &Socket) {
        let Some(proof) = &*self.proof.borrow() else { return };
        if proof.certificate.as_ref().is_some_and(|one| one.is_revoked())
            && !self.is_revoked.replace(true)
        {
            audit::certificate_revoked(&proof.who, socket.peer_address());
            socket.shutdown();
        }
    }

    /// Whether the connection must not start the requests that it has already received.
    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked.get()
    }
}
