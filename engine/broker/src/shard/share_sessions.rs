//! Share sessions (KIP-932), which track a member's partitions and detect lost or duplicate
//! requests. A session ends with its connection.

use crate::network::slots::{Slot, Slots};
use model::{ErrorCode, TopicPartition};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// The epoch of a request that opens a session.
pub(crate) const OPEN_EPOCH: i32 = 0;
/// The epoch of a request that closes a session.
pub(crate) const CLOSE_EPOCH: i32 = -1;

/// The share group member that owns a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) group: String,
    pub(crate) id: String,
}

#[derive(Debug)]
struct Session {
    /// The expected epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<TopicPartition>,
    /// Counts the responses with records, and selects the partition that is read first. The epoch
    /// would skip partitions, because throttled and empty responses advance it too.
    rotation: usize,
    peer: Option<SocketAddr>,
    slot: Slot,
}

/// The changes that one request makes to its share session.
pub(crate) struct Change<'a> {
    pub(crate) epoch: i32,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) added: &'a [TopicPartition],
    pub(crate) forgotten: &'a [TopicPartition],
}

/// The share sessions of one shard's connections.
pub(crate) struct ShareSessions {
    sessions: RefCell<BTreeMap<Member, Session>>,
    slots: Arc<Slots>,
}

impl ShareSessions {
    pub(crate) fn new(slots: Arc<Slots>) -> Self {
        Self { sessions: RefCell::default(), slots }
    }

    /// Applies a request to the member's session, and returns the session's partitions. Their order
    /// rotates with each request. A closing request gets all partitions that the session had.
    pub(crate) fn change(
        &self,
        member: &Member,
        change: &Change<'_>,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        let mut sessions = self.sessions.borrow_mut();
        if change.epoch == CLOSE_EPOCH {
            let ended = sessions.remove(member).ok_or(ErrorCode::ShareSessionNotFound)?;
            return Ok(Vec::from_iter(ended.partitions));
        }
        if change.epoch == OPEN_EPOCH {
            let slot = sessions.remove(member).map(|old| old.slot).or_else(|| self.slots.take());
            let slot = slot.ok_or(ErrorCode::ShareSessionLimitReached)?;
            let opened = Session {
                epoch: OPEN_EPOCH,
                partitions: BTreeSet::new(),
                rotation: 1,
                peer: change.peer,
                slot,
            };
            sessions.insert(member.clone(), opened);
        }
        let session = sessions.get_mut(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        if session.epoch != change.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch = if session.epoch == i32::MAX { 1 } else { session.epoch + 1 };
        session.peer = change.peer;
        // Removals come last, because a member lists a revoked partition once more with its final
        // acknowledgements.
        session.partitions.extend(change.added);
        change.forgotten.iter().for_each(|id| _ = session.partitions.remove(id));
        let mut partitions = Vec::from_iter(session.partitions.iter().copied());
        let first = session.rotation % partitions.len().max(1);
        partitions.rotate_left(first);
        Ok(partitions)
    }

    /// Rotates the order of a share session's partitions after the member has acquired records, so
    /// that its next fetch reads another partition first.
    pub(crate) fn on_delivery(&self, member: &Member) {
        if let Some(session) = self.sessions.borrow_mut().get_mut(member) {
            session.rotation += 1;
        }
    }

    /// Whether the member's session already contains all these partitions.
    pub(crate) fn has_all(&self, member: &Member, partitions: &[TopicPartition]) -> bool {
        let has = |session: &Session| partitions.iter().all(|id| session.partitions.contains(id));
        self.sessions.borrow().get(member).is_some_and(has)
    }

    /// Removes the sessions of a closed connection, and returns their members and partitions.
    pub(crate) fn on_closed(&self, peer: SocketAddr) -> Vec<(Member, Vec<TopicPartition>)> {
        let mut sessions = self.sessions.borrow_mut();
        let ended = sessions.extract_if(.., |_, session| session.peer == Some(peer));
        ended.map(|(member, session)| (member, Vec::from_iter(session.partitions))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    fn partition(index: i32) -> TopicPartition {
        TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) }
    }

    #[test]
    fn share_session_limit_spans_all_shards_and_a_closed_connection_frees_its_session() {
        let slots = Slots::new(2);
        let [first, second] = [0, 1].map(|_| ShareSessions::new(Arc::clone(&slots)));
        let peer = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let open = |sessions: &ShareSessions, port: u16| {
            let member = Member { group: "g".to_owned(), id: port.to_string() };
            let change =
                Change { epoch: OPEN_EPOCH, peer: Some(peer(port)), added: &[], forgotten: &[] };
            sessions.change(&member, &change).err()
        };
        assert_eq!([open(&first, 1), open(&first, 2)], [None, None]);
        assert_eq!(open(&second, 3), Some(ErrorCode::ShareSessionLimitReached));
        assert_eq!(open(&first, 1), None, "a member that reopens its session keeps its slot");
        first.on_closed(peer(2));
        assert_eq!(open(&second, 3), None);
    }

    #[test]
    fn share_session_reads_each_partition_first_in_turn_when_every_second_response_is_empty() {
        let sessions = ShareSessions::new(Slots::new(1));
        let (member, added) = (Member { group: "g".into(), id: "m".into() }, [0, 1].map(partition));
        let mut served = Vec::new();
        for epoch in 0..6 {
            let change = Change { epoch, peer: None, added: &added, forgotten: &[] };
            let first = sessions.change(&member, &change).unwrap()[0];
            if epoch % 2 == 0 {
                sessions.on_delivery(&member);
                served.push(first.partition.0);
            }
        }
        assert_eq!(served, [1, 0, 1]);
    }

    #[test]
    fn share_session_accepts_only_the_expected_epoch() {
        let sessions = ShareSessions::new(Slots::new(2));
        let member = |id: &str| Member { group: "g".to_owned(), id: id.to_owned() };
        let peer = |port| Some(SocketAddr::from(([127, 0, 0, 1], port)));
        let send = |id: &str, epoch, added: &[i32], forgotten: &[i32]| {
            let all = |indexes: &[i32]| indexes.iter().copied().map(partition).collect::<Vec<_>>();
            let (added, forgotten) = (all(added), all(forgotten));
            let change = Change { epoch, peer: peer(1), added: &added, forgotten: &forgotten };
            let mut found = sessions.change(&member(id), &change)?;
            found.sort_unstable();
            Ok::<_, ErrorCode>(found.iter().map(|one| one.partition.0).collect::<Vec<_>>())
        };
        assert_eq!(send("a", 1, &[0], &[]), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(send("a", 0, &[0, 1], &[]), Ok(vec![0, 1]));
        assert_eq!(send("a", 1, &[2, 1, 0], &[0]), Ok(vec![1, 2]));
        // The member repeats a request whose response was lost, and must open a new session.
        assert_eq!(send("a", 1, &[], &[]), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(send("a", 0, &[3], &[]), Ok(vec![3]));
        assert_eq!(send("b", 0, &[3], &[]), Ok(vec![3]));
        assert_eq!(send("c", 0, &[3], &[]), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(send("b", -1, &[], &[]), Ok(vec![3]));
        assert_eq!(send("b", -1, &[], &[]), Err(ErrorCode::ShareSessionNotFound));
        assert!(sessions.on_closed(peer(2).unwrap()).is_empty());
        assert_eq!(sessions.on_closed(peer(1).unwrap()), vec![(member("a"), vec![partition(3)])]);
        assert_eq!(send("a", 1, &[], &[]), Err(ErrorCode::ShareSessionNotFound));
    }
}
