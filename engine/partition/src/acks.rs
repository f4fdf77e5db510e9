//! Decides when a batch is acknowledged, from `acks`, the topic's durability setting and the ISR.

use crate::leader::Level;
use model::ErrorCode;

/// The `acks` value of a produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: the producer expects no response.
    None,
    /// `acks=1`: the leader has the batch.
    Leader,
    /// `acks=-1`: every replica in the ISR has the batch.
    All,
}

impl Acks {
    /// Parses the `acks` field of a request. Returns `None` for an invalid value.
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
    /// The producer's `acks` decides: `acks=all` requires an fsync, and other values a write.
    Acks,
    /// The leader does not wait for its own write, which follows shortly.
    Memory,
    /// The batch is written and survives a process crash.
    Os,
    /// The batch is fsynced and survives a power failure.
    Disk,
}

/// The replication state of a partition, as far as it affects acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// The replication factor.
    pub replicas: usize,
    /// The size of the ISR.
    pub in_sync: usize,
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
}

impl Replication {
    /// Checks that the leader may accept records. `is_session_expired` returns whether the broker's
    /// session with the controller has expired.
    ///
    /// # Errors
    /// `NotLeaderOrFollower` if the session has expired and the leader is the only ISR member of a
    /// replicated partition. Another replica may have been elected uncleanly, and there is no ISR
    /// follower whose missing fetches would stop this leader from committing.
    pub fn check_leads(self, is_session_expired: impl FnOnce() -> bool) -> Result<Self, ErrorCode> {
        assert!(self.in_sync <= self.replicas, "the ISR is a subset of the replicas");
        if self.replicas > 1 && self.in_sync <= 1 && is_session_expired() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(self)
    }

    /// Checks that the ISR is large enough to commit records. As in Kafka, the minimum is capped at
    /// the replication factor.
    ///
    /// # Errors
    /// `NotEnoughReplicas` if the ISR is too small.
    pub fn check_in_sync(self) -> Result<(), ErrorCode> {
        assert!(self.in_sync <= self.replicas, "the ISR is a subset of the replicas");
        if self.in_sync < self.in_sync_min.min(self.replicas) {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        Ok(())
    }
}

/// The point at which the producer receives its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckPoint {
    /// As soon as the batch is in memory.
    AtOnce,
    /// When the batch is written or fsynced on the leader, whichever its durability level requires.
    WhenReached,
    /// When the high watermark has passed the batch.
    WhenCommitted,
}

/// The durability level that a batch must reach, and when it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckRequirement {
    /// The level that the batch must reach before consumers can see it.
    pub level: Level,
    /// When the producer receives its response.
    pub ack_point: AckPoint,
}

impl AckRequirement {
    /// Derives the requirement from the request's `acks` and the topic's durability.
    ///
    /// # Errors
    /// `NotEnoughReplicas` for `acks=all` if the ISR is too small.
    pub fn of(
        acks: Acks,
        durability: Durability,
        replication: Replication,
    ) -> Result<Self, ErrorCode> {
        assert!(replication.in_sync <= replication.replicas, "the ISR is a subset of the replicas");
        if acks == Acks::All {
            replication.check_in_sync()?;
        }
        let level = match durability {
            Durability::Acks if acks == Acks::All => Level::Durable,
            Durability::Disk => Level::Durable,
            Durability::Acks | Durability::Memory | Durability::Os => Level::Written,
        };
        let response = match acks {
            Acks::None => AckPoint::AtOnce,
            // With followers, `acks=all` waits for the ISR even if the topic's durability is
            // `Memory`.
            Acks::All if replication.replicas > 1 => AckPoint::WhenCommitted,
            _ if durability == Durability::Memory => AckPoint::AtOnce,
            _ => AckPoint::WhenReached,
        };
        Ok(Self { level, ack_point: response })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sole_isr_member_with_expired_session_rejects_records() {
        let leads = |replicas, in_sync, is_cut_off| {
            Replication { replicas, in_sync, in_sync_min: 1 }.check_leads(|| is_cut_off).is_ok()
        };
        assert!(!leads(3, 1, true));
        assert!(leads(3, 1, false) && leads(3, 2, true) && leads(1, 1, true));
    }

    const ALONE: Replication = Replication { replicas: 1, in_sync: 1, in_sync_min: 1 };

    fn of(code: i16, durability: Durability) -> (Level, AckPoint) {
        let acks = Acks::from_code(code).expect("the acks value is valid");
        let demand =
            AckRequirement::of(acks, durability, ALONE).expect("the only replica is in the ISR");
        (demand.level, demand.ack_point)
    }

    #[test]
    fn acks_set_the_level_unless_topic_durability_overrides_it() {
        use AckPoint::{AtOnce, WhenReached};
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
        for (code, durability, level, response) in cases {
            assert_eq!(of(code, durability), (level, response), "acks={code}, {durability:?}");
        }
        assert!([-2, 2, i16::MAX].iter().all(|code| Acks::from_code(*code).is_none()));
    }

    #[test]
    fn min_isr_is_capped_at_the_replication_factor() {
        let refused = Err(ErrorCode::NotEnoughReplicas);
        for (replicas, in_sync, in_sync_min, fits) in
            [(1, 1, 2, true), (3, 1, 2, false), (3, 2, 2, true), (3, 2, 5, false), (3, 3, 5, true)]
        {
            let replication = Replication { replicas, in_sync, in_sync_min };
            let all = AckRequirement::of(Acks::All, Durability::Acks, replication);
            assert_eq!(all.is_ok(), fits, "{replication:?}");
            assert!(fits || all == refused);
            assert!(AckRequirement::of(Acks::Leader, Durability::Acks, replication).is_ok());
        }
    }
}
