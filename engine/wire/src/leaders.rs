//! Leader hints in error responses (KIP-951). They let a client switch to the current leader
//! without a Metadata request.

use crate::message::TaggedFields;
use crate::primitives::{put_count, put_no_tags, put_string};
use model::{BrokerId, ErrorCode, LeaderEpoch, TopicRef};

/// A partition's current leader and its advertised endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderHint<'a> {
    /// The broker id that clients know.
    pub id: BrokerId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The advertised host.
    pub host: &'a str,
    /// The advertised port.
    pub port: u16,
    /// The broker's rack.
    pub rack: Option<&'a str>,
}

/// Collects the leader hints of one response. `find` is called for each partition that failed with
/// `NotLeaderOrFollower` or `FencedLeaderEpoch`.
pub struct LeaderHints<'a, F> {
    find: F,
    leaders: Vec<LeaderHint<'a>>,
}

impl LeaderHints<'static, fn(TopicRef<'_>, i32) -> Option<LeaderHint<'static>>> {
    /// A collector that never adds a hint.
    #[must_use]
    pub fn none() -> Self {
        Self { find: |_, _| None, leaders: Vec::new() }
    }
}

impl<'a, F: Fn(TopicRef<'_>, i32) -> Option<LeaderHint<'a>>> LeaderHints<'a, F> {
    /// Creates an empty collector that looks up leaders with `find`.
    pub fn new(find: F) -> Self {
        Self { find, leaders: Vec::new() }
    }

    /// Adds the current leader to a partition's tagged fields, if the error calls for it and the
    /// leader is known.
    pub(crate) fn put(
        &mut self,
        fields: &mut TaggedFields,
        tag: u64,
        error: ErrorCode,
        (topic, partition): (TopicRef<'_>, i32),
    ) {
        if !matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
            return;
        }
        let Some(leader) = (self.find)(topic, partition) else { return };
        fields.put(tag, |out| {
            out.extend_from_slice(&leader.id.0.to_be_bytes());
            out.extend_from_slice(&leader.epoch.0.to_be_bytes());
            put_no_tags(out, true);
        });
        if self.leaders.iter().all(|reported| reported.id != leader.id) {
            self.leaders.push(leader);
        }
    }

    /// Adds the endpoints of the hinted leaders to the response's tagged fields.
    pub(crate) fn put_nodes(&self, fields: &mut TaggedFields) {
        if self.leaders.is_empty() {
            return;
        }
        fields.put(0, |out| {
            put_count(out, Some(self.leaders.len()), true);
            for leader in &self.leaders {
                out.extend_from_slice(&leader.id.0.to_be_bytes());
                put_string(out, Some(leader.host), true);
                out.extend_from_slice(&i32::from(leader.port).to_be_bytes());
                put_string(out, leader.rack, true);
                put_no_tags(out, true);
            }
        });
    }
}
