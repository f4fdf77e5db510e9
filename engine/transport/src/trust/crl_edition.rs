//! Orders the CRLs that a CA publishes over time, so that an older one cannot undo a revocation.

use super::crl::{Crl, Scope};
use super::distinguished_name::DistinguishedName;
use super::signature::PublicKey;
use super::time::date;
use std::cmp::Ordering;

/// The place of a CRL in its series. A series has one issuer, one key and one scope (RFC 5280,
/// section 5.2.3), and CRLs of different series have no order.
#[derive(Clone, Debug)]
pub(super) struct Edition {
    issuer: DistinguishedName,
    key_id: Vec<u8>,
    signer: Option<PublicKey>,
    scope: Scope,
    number: Option<Vec<u8>>,
    this_update: u64,
}

impl Edition {
    pub(super) fn of(list: &Crl) -> Self {
        Self {
            issuer: list.issuer.clone(),
            key_id: list.key_id.clone(),
            signer: list.signer.get().cloned(),
            scope: list.scope.clone(),
            number: list.number.clone(),
            this_update: list.this_update,
        }
    }

    pub(super) fn is_in_series_of(&self, other: &Self) -> bool {
        let has_same_key = match (&self.signer, &other.signer) {
            (Some(own), Some(other)) => own == other,
            _ => self.key_id == other.key_id,
        };
        has_same_key && self.issuer == other.issuer && self.scope == other.scope
    }

    /// A higher CRL number or a later date is enough to count as newer. A CA whose counter was
    /// reset, or whose clock was set back, can therefore still revoke.
    fn is_older_than(&self, other: &Self) -> bool {
        let numbers = self.number.as_ref().zip(other.number.as_ref());
        // DER encodes an integer in the fewest bytes, so a longer one is larger.
        let by_number = numbers.map(|(own, other)| (own.len(), own).cmp(&(other.len(), other)));
        let orders = [by_number, Some(self.this_update.cmp(&other.this_update))];
        orders.contains(&Some(Ordering::Less)) && !orders.contains(&Some(Ordering::Greater))
    }

    /// Fails if `offered` has CRLs of this series, and all of them are older than this one.
    pub(super) fn check_not_replaced_by_older(&self, offered: &[Self]) -> Result<(), String> {
        let series = || offered.iter().filter(|one| one.is_in_series_of(self));
        match series().map(|one| one.this_update).max() {
            Some(issued) if series().all(|one| one.is_older_than(self)) => Err(format!(
                "the CRL of {:?} that was issued at {} is older than the one that was loaded \
                 before, issued at {}; restore the newer CRL, or create one: openssl ca -gencrl \
                 -out NEW.crl",
                self.issuer.formatted().unwrap_or_default(),
                date(issued),
                date(self.this_update)
            )),
            _ => Ok(()),
        }
    }
}
