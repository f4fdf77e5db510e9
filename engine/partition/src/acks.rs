//! Decides when a batch is acknowledged, from `acks`, the topic's durability setting and the ISR.

use crate::leader::Level;
use model::ErrorCode;

/// The `acks` value of a produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 0: none.
    None,
    /// 1: the leader has it.
    Leader,
    /// -1: every replica in sync has it.
    All,
}

impl Acks {
    /// What a request's number means; `None` for numbers that mean nothing.
    #[must_use]
    pub fn from_code(code: i16) -> Option<Self> {
        match code {
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            -1 => Some(Self::All),
            _ => None,
        }
    }
}

/// The durability that a topic requires before a batch is acknowledged (`weir.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// As their producers' acks ask.
    Acks,
    /// In memory: written soon.
    Memory,
    /// Written: survives kill -9.
    Os,
    /// Synced: survives a power cut.
    Disk,
}

/// The replication state of a partition, as far as it affects acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// All that are to have it.
    pub replicas: usize,
    /// Those that have what is committed.
    pub in_sync: usize,
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
}

impl Replication {
    /// Whether the leader may take records, if `is_cut_off` says whether its session with the controllers has run out.
    ///
    /// # Errors
    /// `NotLeaderOrFollower`: another replica may have been elected uncleanly, and no follower in sync would tell this
    /// leader by staying away.
    pub fn check_leads(self, is_cut_off: impl FnOnce() -> bool) -> Result<Self, ErrorCode> {
        assert!(self.in_sync <= self.replicas, "who is in sync is a replica");
        if self.replicas > 1 && self.in_sync <= 1 && is_cut_off() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(self)
    }

    /// Whether enough are in sync to commit anything. As in Kafka never more are needed than the partition has.
    ///
    /// # Errors
    /// `NotEnoughReplicas`.
    pub fn check_in_sync(self) -> Result<(), ErrorCode> {
        assert!(self.in_sync <= self.replicas, "who is in sync is a replica");
        if self.in_sync < self.in_sync_min.min(self.replicas) {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        Ok(())
    }
}

/// The point at which the producer receives its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// As soon as the batch is in memory.
    AtOnce,
    /// Once the batch has reached its level.
    WhenReached,
    /// Once all that are in sync have it, too.
    WhenCommitted,
}

/// The durability level that a batch must reach, and when it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// Consumers see it, and all before it, once it is so safe.
    pub level: Level,
    /// And its producer is answered then.
    pub answer: Answer,
}

impl Demand {
    /// What these acks ask of a topic of this durability.
    ///
    /// # Errors
    /// `NotEnoughReplicas`: all of them are asked for, and too few are in sync.
    pub fn of(
        acks: Acks,
        durability: Durability,
        replication: Replication,
    ) -> Result<Self, ErrorCode> {
        assert!(replication.in_sync <= replication.replicas, "who is in sync is a replica");
        if acks == Acks::All {
            replication.check_in_sync()?;
        }
        let level = match durability {
            Durability::Acks if acks == Acks::All => Level::Durable,
            Durability::Disk => Level::Durable,
            Durability::Acks | Durability::Memory | Durability::Os => Level::Written,
        };
        let answer = match acks {
            Acks::None => Answer::AtOnce,
            // What others have is not only in this one's memory.
            Acks::All if replication.replicas > 1 => Answer::WhenCommitted,
            _ if durability == Durability::Memory => Answer::AtOnce,
            _ => Answer::WhenReached,
        };
        Ok(Self { level, answer })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_cut_off_and_alone_in_sync_takes_nothing() {
        let leads = |replicas, in_sync, is_cut_off| {
            Replication { replicas, in_sync, in_sync_min: 1 }.check_leads(|| is_cut_off).is_ok()
        };
        assert!(!leads(3, 1, true));
        assert!(leads(3, 1, false) && leads(3, 2, true) && leads(1, 1, true));
    }

    const ALONE: Replication = Replication { replicas: 1, in_sync: 1, in_sync_min: 1 };

    fn of(code: i16, durability: Durability) -> (Level, Answer) {
        let acks = Acks::from_code(code).expect("a number that means something");
        let demand = Demand::of(acks, durability, ALONE).expect("one of one is in sync");
        (demand.level, demand.answer)
    }

    #[test]
    fn acks_decide_unless_the_topic_does() {
        use Answer::{AtOnce, WhenReached};
        use Level::{Durable, Written};
        let cases = [
            (0, Durability::Acks, Written, AtOnce),
            (1, Durability::Acks, Written, WhenReached),
            (-1, Durability::Acks, Durable, WhenReached),
            (0, Durability::Memory, Written, AtOnce),
            (1, Durability::Memory, Written, AtOnce),
            (-1, Durability::Memory, Written, AtOnce),
            (0, Durability::Os, Written, AtOnce),
            (1, Durability::Os, Written, WhenReached),
            (-1, Durability::Os, Written, WhenReached),
            (0, Durability::Disk, Durable, AtOnce),
            (1, Durability::Disk, Durable, WhenReached),
            (-1, Durability::Disk, Durable, WhenReached),
        ];
        for (code, durability, level, answer) in cases {
            assert_eq!(of(code, durability), (level, answer), "acks={code}, {durability:?}");
        }
        assert!([-2, 2, i16::MAX].iter().all(|code| Acks::from_code(*code).is_none()));
    }

    #[test]
    fn all_in_sync_means_no_more_than_there_are() {
        let refused = Err(ErrorCode::NotEnoughReplicas);
        for (replicas, in_sync, in_sync_min, fits) in
            [(1, 1, 2, true), (3, 1, 2, false), (3, 2, 2, true), (3, 2, 5, false), (3, 3, 5, true)]
        {
            let replication = Replication { replicas, in_sync, in_sync_min };
            let all = Demand::of(Acks::All, Durability::Acks, replication);
            assert_eq!(all.is_ok(), fits, "{replication:?}");
            assert!(fits || all == refused);
            assert!(Demand::of(Acks::Leader, Durability::Acks, replication).is_ok());
        }
    }
}
