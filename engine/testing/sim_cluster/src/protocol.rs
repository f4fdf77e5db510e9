//! How a producer asks for its transactions.

/// The variant of the transaction protocol that a simulated producer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Each partition is announced.
    V1,
    /// A produce announces its partition, and each transaction has an epoch of its own (KIP-890).
    V2,
}
