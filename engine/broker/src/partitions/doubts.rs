//! The open transactions of a leader whose markers may be lost.
//!
//! No coordinator sends the marker of a completed transaction again, so the producer's next batch or
//! marker would join the two transactions. A doubt holds both back until the coordinator has
//! responded.

use model::{ErrorCode, Offset, Producer, ProducerId};
use partition::Producers;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// What a leader knows of an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DoubtLevel {
    /// The replica has every record of the previous leader, which may have found the transaction
    /// undecided. Nothing waits.
    Inherited,
    /// No other replica vouches for the log, but nothing shows a loss.
    Possible,
    /// The log has lost records.
    Likely,
    /// No decision was found, and the coordinator has yet to retire the producer ID.
    Fencing,
    /// The transaction stays open until an operator ends it.
    Undecided,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    pub(crate) producer: Producer,
    /// The first offset of the transaction.
    pub(crate) first: Offset,
    pub(crate) level: DoubtLevel,
}

impl Doubt {
    /// Whether the coordinators know no decision.
    pub(crate) fn is_undecided(self) -> bool {
        matches!(self.level, DoubtLevel::Fencing | DoubtLevel::Undecided)
    }
}

/// The doubts of one partition.
#[derive(Clone, Default)]
pub(crate) struct Doubts(RefCell<BTreeMap<ProducerId, Doubt>>);

impl Doubts {
    /// Doubts every open transaction. Returns whether any is open.
    pub(crate) fn raise(&self, producers: &Producers, level: DoubtLevel) -> bool {
        let doubts = producers.iter().filter_map(|one| {
            Some((one.producer.id, Doubt { producer: one.producer, first: one.open_since?, level }))
        });
        self.0.replace(doubts.collect());
        !self.0.borrow().is_empty()
    }

    pub(crate) fn of(&self, id: ProducerId) -> Option<Doubt> {
        self.0.borrow().get(&id).copied()
    }

    pub(crate) fn all(&self) -> Vec<Doubt> {
        self.0.borrow().values().copied().collect()
    }

    pub(crate) fn set_level(&self, id: ProducerId, level: DoubtLevel) {
        self.0.borrow_mut().entry(id).and_modify(|doubt| doubt.level = level);
    }

    pub(crate) fn end(&self, id: ProducerId) {
        self.0.borrow_mut().remove(&id);
    }

    /// Whether a later leader, which knows of no loss, could still join two transactions.
    pub(crate) fn need_this_leader(&self) -> bool {
        let is_urgent = |it: &Doubt| matches!(it.level, DoubtLevel::Likely | DoubtLevel::Fencing);
        self.0.borrow().values().any(is_urgent)
    }

    /// Checks that a batch or a coordinator's marker of this producer may be appended.
    ///
    /// # Errors
    /// The retriable `NotEnoughReplicas` until the coordinator has responded, and
    /// `InvalidProducerEpoch` if it knows no decision.
    pub(crate) fn admit(&self, id: ProducerId) -> Result<(), ErrorCode> {
        match self.of(id).map(|doubt| doubt.level) {
            None | Some(DoubtLevel::Inherited) => Ok(()),
            Some(DoubtLevel::Possible | DoubtLevel::Likely) => Err(ErrorCode::NotEnoughReplicas),
            Some(_) => Err(ErrorCode::InvalidProducerEpoch),
        }
    }
}
