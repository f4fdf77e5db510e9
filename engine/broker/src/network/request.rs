//! A request frame with the context of its connection.

use crate::observe::audit::address_of;
use crate::observe::security_counts::SecurityCounts;
use crate::quotas::client::ClientQuotas;
use auth::authorizer::StandardAuthorizer;
use auth::{ANONYMOUS, Identity};
use runtime::buffer::SharedBytes;
use std::net::SocketAddr;
use std::sync::Arc;

/// A request frame with its parsed header. Clones share the payload.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) payload: SharedBytes,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) body_at: u32,
    /// The client's address, if it is known.
    pub(crate) peer: Option<SocketAddr>,
    /// The sender's identity. It is `None` on a plaintext listener without an authorizer or an
    /// audit log.
    pub(crate) principal: Option<Arc<RequestPrincipal>>,
    /// The connection's listener, as an index into `Node::listeners`.
    pub(crate) listener: u16,
    /// Whether the memory budget of waiting fetches had room for this fetch, so that it may wait
    /// for its full `max_wait_ms`.
    pub(crate) may_wait: bool,
    /// `None` if no quota applies to the client.
    pub(crate) quotas: Option<Arc<ClientQuotas>>,
}

/// The sender of a request, for authorization, auditing and forwarding.
pub(crate) struct RequestPrincipal {
    pub(crate) identity: Arc<Identity>,
    /// The authorizer, if one is configured.
    pub(crate) guard: Option<Arc<StandardAuthorizer>>,
    pub(crate) counts: Arc<SecurityCounts>,
}

/// The fields of a request's header that its response needs.
#[derive(Clone, Copy)]
pub(crate) struct ResponseTo {
    /// The version in which the response is encoded.
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

impl Request {
    /// The header fields that the response needs.
    pub(crate) fn response_to(&self) -> ResponseTo {
        ResponseTo { version: self.version, correlation_id: self.correlation_id }
    }

    /// The client's principal and address, for the log.
    pub(crate) fn identity(&self) -> Identity {
        let anonymous =
            || Identity { principal: ANONYMOUS.to_owned(), host: address_of(self.peer) };
        self.principal
            .as_ref()
            .map_or_else(anonymous, |requester| Identity::clone(&requester.identity))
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

    /// The client ID and host, as group descriptions show them.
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
