//! Transaction verification results (KIP-890), which travel between shards with a Produce request.

use model::ErrorCode;
use partition::VerificationGuard;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The verification guard or error of each partition, by position in the request. Most requests
/// need no verification and allocate nothing.
#[derive(Clone, Default)]
pub(crate) struct Verifications(Option<Arc<BTreeMap<u32, Result<VerificationGuard, ErrorCode>>>>);

impl Verifications {
    pub(crate) fn new(of: BTreeMap<u32, Result<VerificationGuard, ErrorCode>>) -> Self {
        Self((!of.is_empty()).then(|| Arc::new(of)))
    }

    /// The same, with these places refused.
    pub(crate) fn refusing(mut self, places: &[(u32, ErrorCode)]) -> Self {
        for &(index, error) in places {
            Arc::make_mut(self.0.get_or_insert_default()).insert(index, Err(error));
        }
        self
    }

    /// The proof for what is at this place, if it needed one.
    ///
    /// # Errors
    /// The coordinator refused.
    pub(crate) fn of(&self, index: u32) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.0.as_ref().and_then(|proofs| proofs.get(&index).copied()).transpose()
    }
}
