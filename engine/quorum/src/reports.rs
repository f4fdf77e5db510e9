//! The events that a controller passes to the process's log, and the queue of metadata changes that
//! are logged only once they are committed.

use auth::Identity;
use auth::acl::{Kind, Operation};
use controller::Event;
use std::collections::VecDeque;
use std::net::SocketAddr;
use transport::authenticator::Attempt;
use wire::ApiKey;

/// An event for the log. Peers can provoke all but `Decisions`, so the receiver rate-limits those.
pub enum Report<'a> {
    /// Changes of the cluster metadata.
    Decisions(&'a [Event]),
    /// The controller closed a connection because of the peer's mistake.
    Closed {
        /// The peer's address.
        peer: Option<SocketAddr>,
        /// A description of what the peer did wrong.
        reason: &'a str,
    },
    /// A peer has proved its identity.
    Authenticated {
        /// The name of the controller listener.
        listener: &'a str,
        /// The peer's principal and address.
        who: &'a Identity,
        /// The SASL mechanism, or `TLS`.
        mechanism: &'static str,
    },
    /// The controller closed a connection because a CRL revokes its certificate.
    Revoked {
        /// The peer's principal and address.
        who: &'a Identity,
        /// The peer's address.
        peer: Option<SocketAddr>,
    },
    /// The authorizer allowed an operation.
    Allowed {
        /// The peer, or the client of a forwarded request.
        who: &'a Identity,
        /// The API of the request.
        key: ApiKey,
        /// The operation that the request needs.
        operation: Operation,
        /// The type and name of the resource.
        resource: (Kind, &'a str),
    },
    /// A client sent an admin request directly. The forwarding broker audits the others.
    AdminRequest {
        /// The client.
        who: &'a Identity,
        /// The API of the request.
        key: ApiKey,
        /// The `client.id` in its header.
        client_id: &'a str,
    },
    /// A TLS handshake or a SASL authentication failed.
    LoginFailed {
        /// The name of the controller listener.
        listener: &'a str,
        /// The peer's address.
        peer: Option<SocketAddr>,
        /// The mechanism and the claimed user.
        attempt: Attempt<'a>,
        /// The cause of the failure.
        reason: &'a str,
    },
    /// The authorizer denied an operation.
    Denied {
        /// The identity of the client that was denied. For a forwarded request, it is the original
        /// client and not the broker.
        who: &'a Identity,
        /// The API of the request.
        key: ApiKey,
        /// The operation that the request needs.
        operation: Operation,
        /// The type and name of the resource.
        resource: (Kind, &'a str),
    },
}

/// The log events of metadata changes that are not committed yet. The events of each record batch
/// are stored with that batch's end offset.
#[derive(Default)]
pub(crate) struct Uncommitted(VecDeque<(i64, Vec<Event>)>);

impl Uncommitted {
    pub(crate) fn push(&mut self, end: i64, events: Vec<Event>) {
        if !events.is_empty() {
            self.0.push_back((end, events));
        }
    }

    /// Takes the events of the records below the high watermark.
    pub(crate) fn take_committed(&mut self, high_watermark: i64) -> Vec<Event> {
        let count = self.0.partition_point(|(end, _)| *end <= high_watermark);
        self.0.drain(..count).flat_map(|(_, events)| events).collect()
    }

    /// Takes all events of uncommitted metadata changes, because this controller is no longer
    /// active. Its successor may commit their records without logging them, so the events are
    /// marked with `committed=unknown` instead of being dropped.
    pub(crate) fn take_in_doubt(&mut self) -> Vec<Event> {
        let mut events = self.take_committed(i64::MAX);
        events.iter_mut().for_each(|event| event.text.push_str(" committed=unknown"));
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use controller::EventKind;

    #[test]
    fn metadata_change_event_is_logged_after_its_commit_or_marked_as_committed_unknown() {
        let event = |text: &str| {
            vec![Event { kind: EventKind::Change, text: text.to_owned(), is_requested: false }]
        };
        let mut waiting = Uncommitted::default();
        waiting.push(5, event("One."));
        waiting.push(8, event("Two."));
        assert_eq!(waiting.take_committed(4), []);
        assert_eq!(waiting.take_committed(7), event("One."));
        assert_eq!(waiting.take_in_doubt(), event("Two. committed=unknown"));
    }
}
