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

    /// Adds errors for the partitions at these indexes.
    pub(crate) fn with_errors(mut self, errors: &[(u32, ErrorCode)]) -> Self {
        for &(index, error) in errors {
            Arc::make_mut(self.0.get_or_insert_default()).insert(index, Err(error));
        }
        self
    }

    /// The verification guard of the partition at `index`, if it needed a verification.
    ///
    /// # Errors
    /// The verification failed.
    pub(crate) fn of(&self, index: u32) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.0.as_ref().and_then(|results| results.get(&index).copied()).transpose()
    }
}
