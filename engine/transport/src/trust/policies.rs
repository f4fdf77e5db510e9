//! Certificate policies (RFC 5280, section 6.1).
//!
//! Weir accepts any policy, so it matters only whether one is valid for the whole path. The deepest
//! level of the RFC's policy tree decides that, and unlike the tree it cannot grow exponentially.

use super::certificate::Certificate;
use super::der::{self, INTEGER, OID, SEQUENCE, Values, extension_id};
use super::rejection::Rejection;
use std::collections::BTreeSet;

const POLICIES: [u8; 3] = extension_id(32);
const MAPPINGS: [u8; 3] = extension_id(33);
const CONSTRAINTS: [u8; 3] = extension_id(36);
const INHIBIT_ANY_POLICY: [u8; 3] = extension_id(54);
/// The extensions that this module processes.
pub(super) const EXTENSIONS: [[u8; 3]; 4] = [POLICIES, MAPPINGS, CONSTRAINTS, INHIBIT_ANY_POLICY];
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// The state of RFC 5280's certificate policy validation between two certificates of a path. Each
/// `until_*` counter is the number of certificates that may follow before its restriction applies.
struct State<'c> {
    /// The OIDs of the certificate policies that are still valid for the path, and that the next
    /// certificate may assert.
    expected: BTreeSet<&'c [u8]>,
    until_explicit: usize,
    until_no_mapping: usize,
    until_no_any_policy: usize,
}

/// Checks a path that starts below the trust anchor and ends with the leaf.
pub(super) fn check(path: &[&Certificate]) -> Result<(), Rejection> {
    let mut state = State {
        expected: BTreeSet::from([ANY_POLICY]),
        until_explicit: usize::MAX,
        until_no_mapping: usize::MAX,
        until_no_any_policy: usize::MAX,
    };
    for (number, certificate) in (1..).zip(path) {
        state.advance(certificate, number == path.len()).ok_or(Rejection::Policy)?;
    }
    Ok(())
}

/// The elements of an extension that is a sequence of sequences.
fn entries<'c>(certificate: &'c Certificate, id: &[u8]) -> Option<Vec<Values<'c>>> {
    let Some(der) = certificate.extensions.get(id) else { return Some(Vec::new()) };
    Values::of_sequence(der)?.all(|values| values.take(SEQUENCE).map(Values))
}

impl<'c> State<'c> {
    fn advance(&mut self, certificate: &'c Certificate, is_leaf: bool) -> Option<()> {
        let is_counted = is_leaf || !certificate.is_self_issued();
        self.intersect(certificate, self.until_no_any_policy > 0 || !is_counted)?;
        if !is_leaf {
            self.map(certificate)?;
        }
        let empty_sequence: &[u8] = &[SEQUENCE, 0];
        let constraints = certificate.extensions.get(&CONSTRAINTS).unwrap_or(empty_sequence);
        let mut fields = Values::of_sequence(constraints)?;
        let limit = |content: Option<&[u8]>| content.map_or(Some(usize::MAX), der::count);
        let (explicit, no_mapping) = (limit(fields.take(0x80))?, limit(fields.take(0x81))?);
        fields.end()?;
        let no_any_policy = match certificate.extensions.get(&INHIBIT_ANY_POLICY) {
            Some(der) => der::count(der::only(der, INTEGER)?)?,
            None => usize::MAX,
        };
        for (counter, limit) in [
            (&mut self.until_explicit, explicit),
            (&mut self.until_no_mapping, no_mapping),
            (&mut self.until_no_any_policy, no_any_policy),
        ] {
            *counter = counter.saturating_sub(usize::from(is_counted)).min(limit);
        }
        // No valid policy can reappear and no counter rises, so checking at the leaf is enough.
        (!is_leaf || self.until_explicit > 0 || !self.expected.is_empty()).then_some(())
    }

    /// Narrows the set of valid certificate policies to those that this certificate also asserts.
    fn intersect(&mut self, certificate: &'c Certificate, allows_any_policy: bool) -> Option<()> {
        let is_critical = certificate.extensions.critical().any(|id| id == POLICIES);
        let mut valid = BTreeSet::new();
        for mut fields in entries(certificate, &POLICIES)? {
            match fields.take(OID)? {
                ANY_POLICY if allows_any_policy => valid.extend(&self.expected),
                ANY_POLICY => {}
                // Like Java, reject a critical policy qualifier: it is a notice no user would read.
                _ if is_critical && !fields.is_empty() && !self.expected.is_empty() => return None,
                id if self.expected.contains(id) || self.expected.contains(ANY_POLICY) => {
                    valid.insert(id);
                }
                _ => {}
            }
        }
        self.expected = valid;
        Some(())
    }

    /// Replaces each mapped policy with its equivalents, or removes it if mapping is inhibited.
    fn map(&mut self, certificate: &'c Certificate) -> Option<()> {
        let (mut mapped, mut equivalents) = (BTreeSet::new(), Vec::new());
        for mut fields in entries(certificate, &MAPPINGS)? {
            let (from, to) = (fields.take(OID)?, fields.take(OID)?);
            if [from, to].contains(&ANY_POLICY) {
                return None;
            }
            mapped.insert(from);
            let is_valid = self.expected.contains(from) || self.expected.contains(ANY_POLICY);
            equivalents.extend((is_valid && self.until_no_mapping > 0).then_some(to));
        }
        self.expected.retain(|id| !mapped.contains(id));
        self.expected.extend(equivalents);
        Some(())
    }
}
