//! The versions of the transaction protocol.

/// The variant of the transaction protocol that a simulated producer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// The producer adds each partition with AddPartitionsToTxn.
    V1,
    /// Produce adds the partition implicitly, and each transaction has its own epoch (KIP-890).
    V2,
}
