//! A request as its connection read it.

use crate::observe::audit::address_of;
use crate::observe::security_counts::SecurityCounts;
use crate::quotas::client::ClientQuotas;
use auth::authorizer::StandardAuthorizer;
use auth::{ANONYMOUS, Identity};
use runtime::buffer::SharedBytes;
use std::net::SocketAddr;
use std::sync::Arc;

/// A request frame: its payload, and where the body begins in it.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) payload: SharedBytes,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) body_at: u32,
    /// Who sent it, if its connection knows.
    pub(crate) peer: Option<SocketAddr>,
    /// Who that is; `None`: nobody has to know here.
    pub(crate) asker: Option<Arc<RequestPrincipal>>,
    /// The listener that its connection came through, of `Node::listeners`.
    pub(crate) listener: u16,
    /// A fetch may wait for records as long as it asks to: there is memory for that.
    pub(crate) may_wait: bool,
    /// `None` if no quota applies to the client.
    pub(crate) quotas: Option<Arc<ClientQuotas>>,
}

/// Whom rules and controllers know as the sender of a request.
pub(crate) struct RequestPrincipal {
    pub(crate) who: Arc<Identity>,
    /// Whether its rights are looked at.
    pub(crate) guard: Option<Arc<StandardAuthorizer>>,
    pub(crate) counts: Arc<SecurityCounts>,
}

/// What a response needs of its request.
#[derive(Clone, Copy)]
pub(crate) struct ResponseTo {
    /// The version to answer in.
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

impl Request {
    /// What its response needs of it.
    pub(crate) fn response_to(&self) -> ResponseTo {
        ResponseTo { version: self.version, correlation_id: self.correlation_id }
    }

    /// The client's principal and address, for the log.
    pub(crate) fn identity(&self) -> Identity {
        let anonymous =
            || Identity { principal: ANONYMOUS.to_owned(), host: address_of(self.peer) };
        self.asker.as_ref().map_or_else(anonymous, |asker| Identity::clone(&asker.who))
    }

    pub(crate) fn body(&self) -> wire::primitives::Reader<'_> {
        wire::primitives::Reader::new(self.body_bytes())
    }

    pub(crate) fn shared_body(&self) -> SharedBytes {
        self.payload.slice(self.body_at as usize..self.payload.len())
    }

    pub(crate) fn body_bytes(&self) -> &[u8] {
        &self.payload[self.body_at as usize..]
    }

    /// Who asks, as group members are shown.
    pub(crate) fn client(&self) -> coordinator::Client {
        let header = wire::header::RequestHeader::read(&self.payload).ok();
        let id = header.and_then(|(_, header, _)| header.client_id).unwrap_or_default();
        let host =
            self.peer.map_or_else(|| "/unknown".to_owned(), |peer| format!("/{}", peer.ip()));
        let mut id = String::from_utf8_lossy(id).into_owned();
        // Replacement characters can make it longer than a group's record allows.
        while id.len() > i16::MAX as usize {
            id.pop();
        }
        coordinator::Client { id, host }
    }
}
