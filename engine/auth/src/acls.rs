//! The ACLs of a cluster and their evaluation.
//!
//! DENY overrides ALLOW. An operation that no ACL allows is denied, except that the authorizer may
//! be configured to allow access to resources without any ACL.

use crate::Identity;
use crate::acl::{ANY, Acl, Filter, Kind, Operation};
use crate::host::HostRange;
use rpds::RedBlackTreeMapSync as Map;
use std::collections::BTreeMap;

/// The principal that matches every user.
const WILDCARD_PRINCIPAL: &str = "User:*";

/// The UUID that identifies an ACL in the metadata log.
pub type AclId = [u8; 16];

/// The ACLs of one resource pattern, by principal. Identical ACLs can have different ids.
type OfPattern = Map<String, BTreeMap<AclId, Acl>>;

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OfKind {
    literal: Map<String, OfPattern>,
    prefixed: Map<String, OfPattern>,
    /// The number of prefixes of each length. Only those parts of a name are looked up.
    lengths: BTreeMap<usize, usize>,
}

impl OfKind {
    fn named(&mut self, is_prefix: bool) -> &mut Map<String, OfPattern> {
        if is_prefix { &mut self.prefixed } else { &mut self.literal }
    }

    /// The patterns that match a resource's name.
    fn matching(&self, name: &str) -> impl Iterator<Item = &OfPattern> {
        let literal = [name, ANY].into_iter().filter_map(|name| self.literal.get(name));
        let prefixes = self.lengths.keys().filter_map(|length| name.get(..*length));
        literal.chain(prefixes.filter_map(|prefix| self.prefixed.get(prefix)))
    }
}

/// All ACLs of a cluster, with indexes by resource and by principal. A clone shares its entries, so
/// a change costs the same at any number of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    all: Map<AclId, Acl>,
    kinds: BTreeMap<Kind, OfKind>,
    by_principal: Map<String, Map<AclId, ()>>,
}

impl Acls {
    /// Whether there are no ACLs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The number of ACLs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.all.size()
    }

    /// All ACLs, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&AclId, &Acl)> {
        self.all.iter()
    }

    /// Whether an identical ACL exists.
    #[must_use]
    pub fn has(&self, acl: &Acl) -> bool {
        let Some(of) = self.kinds.get(&acl.kind) else { return false };
        let named = if acl.is_prefix { &of.prefixed } else { &of.literal };
        let known = named.get(&acl.name).and_then(|known| known.get(&acl.principal));
        known.is_some_and(|known| known.values().any(|known| known == acl))
    }

    /// Adds an ACL, replacing any with the same id.
    pub fn insert(&mut self, id: AclId, acl: Acl) {
        self.remove(&id);
        let of = self.kinds.entry(acl.kind).or_default();
        if acl.is_prefix {
            *of.lengths.entry(acl.name.len()).or_default() += 1;
        }
        entry(entry(of.named(acl.is_prefix), &acl.name), &acl.principal).insert(id, acl.clone());
        entry(&mut self.by_principal, &acl.principal).insert_mut(id, ());
        self.all.insert_mut(id, acl);
    }

    /// The ACL with this id.
    #[must_use]
    pub fn get(&self, id: &AclId) -> Option<&Acl> {
        self.all.get(id)
    }

    /// Removes an ACL. Returns whether it existed.
    pub fn remove(&mut self, id: &AclId) -> bool {
        let Some(acl) = self.all.get(id).cloned() else { return false };
        self.all.remove_mut(id);
        let ids = entry(&mut self.by_principal, &acl.principal);
        ids.remove_mut(id);
        if ids.is_empty() {
            self.by_principal.remove_mut(&acl.principal);
        }
        let of = self.kinds.get_mut(&acl.kind).expect("a stored ACL is indexed by type");
        if acl.is_prefix {
            take_one(&mut of.lengths, &acl.name.len());
        }
        let named = of.named(acl.is_prefix);
        let pattern = entry(named, &acl.name);
        let own = entry(pattern, &acl.principal);
        own.remove(id);
        if own.is_empty() {
            pattern.remove_mut(&acl.principal);
        }
        if pattern.is_empty() {
            named.remove_mut(&acl.name);
        }
        if of.literal.is_empty() && of.prefixed.is_empty() {
            self.kinds.remove(&acl.kind);
        }
        true
    }

    /// The ACLs that match a filter.
    #[must_use]
    pub fn find(&self, filter: &Filter<'_>) -> Vec<(AclId, Acl)> {
        let candidates: BTreeMap<&AclId, &Acl> = match (filter.name, filter.principal) {
            (Some(name), principal) => {
                let patterns = self.kinds.values().flat_map(|of| of.matching(name));
                let mut found = BTreeMap::new();
                for pattern in patterns {
                    match principal {
                        Some(principal) => {
                            found.extend(pattern.get(principal).into_iter().flatten())
                        }
                        None => found.extend(pattern.values().flatten()),
                    }
                }
                found
            }
            (None, Some(principal)) => self.of_principal(principal).collect(),
            (None, None) => self.all.iter().collect(),
        };
        let found = candidates.into_iter().filter(|(_, acl)| filter.matches(acl));
        found.map(|(id, acl)| (*id, acl.clone())).collect()
    }

    fn of_principal(&self, principal: &str) -> impl Iterator<Item = (&AclId, &Acl)> {
        let ids = self.by_principal.get(principal).into_iter().flat_map(Map::keys);
        ids.map(|id| (id, &self.all[id]))
    }

    /// Whether the ACLs allow a client an operation on a resource. Returns `None` if no ACL applies
    /// to the resource, for any principal.
    #[must_use]
    pub fn decide(
        &self,
        client: &Identity,
        operation: Operation,
        kind: Kind,
        name: &str,
    ) -> Option<bool> {
        let of = self.kinds.get(&kind)?;
        let (mut has_acl, mut allowed) = (false, false);
        for pattern in of.matching(name) {
            has_acl = true;
            let own = [&*client.principal, WILDCARD_PRINCIPAL]
                .into_iter()
                .filter_map(|one| pattern.get(one));
            for acl in own.flat_map(BTreeMap::values) {
                if applies_to(acl, client) && covers(acl, operation) {
                    if !acl.allows {
                        return Some(false);
                    }
                    allowed = true;
                }
            }
        }
        has_acl.then_some(allowed)
    }

    /// Whether the ACLs allow a client the operation on at least one resource of this type.
    #[must_use]
    pub fn allow_any(&self, client: &Identity, operation: Operation, kind: Kind) -> bool {
        let of_kind = |acl: &&Acl| {
            let is_meant = acl.operation == operation || acl.operation == Operation::All;
            acl.kind == kind && applies_to(acl, client) && is_meant
        };
        let own = self.of_principal(&client.principal).chain(self.of_principal(WILDCARD_PRINCIPAL));
        let (allowing, denying): (Vec<&Acl>, Vec<&Acl>) =
            own.map(|(_, acl)| acl).filter(of_kind).partition(|acl| acl.allows);
        let is_all = |acl: &Acl| !acl.is_prefix && acl.name == ANY;
        if denying.iter().any(|acl| is_all(acl)) {
            return false;
        }
        let is_denied = |acl: &&Acl| {
            let denies = |other: &&Acl| match other.is_prefix {
                true => acl.name.starts_with(&other.name),
                false => !acl.is_prefix && acl.name == other.name,
            };
            !is_all(acl) && denying.iter().any(denies)
        };
        allowing.iter().any(|acl| !is_denied(acl))
    }
}

/// The value of a key, which is inserted if it is missing.
fn entry<'m, V: Clone + Default>(map: &'m mut Map<String, V>, key: &str) -> &'m mut V {
    if !map.contains_key(key) {
        map.insert_mut(key.to_owned(), V::default());
    }
    map.get_mut(key).expect("the key was just inserted")
}

/// Decrements a count, and removes the key at zero.
fn take_one<K: Ord>(counted: &mut BTreeMap<K, usize>, key: &K) {
    let left = counted.get_mut(key).expect("an inserted key has a count");
    *left -= 1;
    if *left == 0 {
        counted.remove(key);
    }
}

/// Whether an ACL's principal and host match a client.
fn applies_to(acl: &Acl, client: &Identity) -> bool {
    let is_named = acl.principal == WILDCARD_PRINCIPAL || acl.principal == client.principal;
    let is_in_range =
        || HostRange::parse(&acl.host).is_some_and(|range| range.contains(&client.host));
    is_named && (acl.host == ANY || acl.host == client.host || is_in_range())
}

/// Whether an ACL covers an operation. An ALLOW also covers the implied Describe or
/// DescribeConfigs, but a DENY does not.
fn covers(acl: &Acl, operation: Operation) -> bool {
    use Operation as O;
    let implies = match operation {
        O::Describe => matches!(acl.operation, O::Read | O::Write | O::Delete | O::Alter),
        O::DescribeConfigs => acl.operation == O::AlterConfigs,
        _ => false,
    };
    acl.operation == O::All || acl.operation == operation || (acl.allows && implies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::CLUSTER;

    const ALLOW: bool = true;
    const DENY: bool = false;

    fn client(principal: &str, host: &str) -> Identity {
        Identity { principal: principal.to_owned(), host: host.to_owned() }
    }

    fn of(rules: &[(&str, &str, &str, Operation, bool)]) -> Acls {
        let mut acls = Acls::default();
        for (number, (name, principal, host, operation, allows)) in rules.iter().enumerate() {
            let (is_prefix, name) = match name.strip_suffix("..") {
                Some(begin) => (true, begin),
                None => (false, *name),
            };
            let (principal, host) = ((*principal).to_owned(), (*host).to_owned());
            let (operation, allows, name) = (*operation, *allows, name.to_owned());
            let kind = Kind::Topic;
            let acl = Acl { kind, is_prefix, name, principal, host, operation, allows };
            acls.insert([number as u8; 16], acl);
        }
        acls
    }

    #[test]
    fn deny_overrides_allow() {
        use Operation::{All, Alter, AlterConfigs, Describe, DescribeConfigs, Read, Write};
        let acls = of(&[
            ("orders", "User:a", "*", Read, ALLOW),
            ("ord..", "User:a", "*", Write, ALLOW),
            ("orders-secret", "User:a", "*", All, DENY),
            ("*", "User:b", "10.0.0.1", All, ALLOW),
            ("orders", "User:b", "*", Write, DENY),
            ("open", "User:*", "*", AlterConfigs, ALLOW),
            ("six", "User:a", "0:0:0:0:0:0:0:1", Read, ALLOW),
        ]);
        let (a, b, far) = (
            client("User:a", "10.0.0.9"),
            client("User:b", "10.0.0.1"),
            client("User:b", "10.0.0.2"),
        );
        let is = |who: &Identity, operation, name| acls.decide(who, operation, Kind::Topic, name);
        assert_eq!(is(&a, Read, "orders"), Some(true));
        assert_eq!(is(&a, Write, "orders"), Some(true));
        assert_eq!(is(&a, Alter, "orders"), Some(false));
        assert_eq!(is(&a, Describe, "orders-2"), Some(true), "Write implies Describe");
        assert_eq!(is(&a, Read, "orders-2"), Some(false));
        assert_eq!(is(&a, Describe, "orders-secret"), Some(false));
        assert_eq!(is(&b, Read, "orders"), Some(true));
        assert_eq!(is(&b, Write, "orders"), Some(false));
        assert_eq!(is(&b, Describe, "orders"), Some(true), "denying Write leaves Describe");
        assert_eq!(is(&far, Read, "orders"), Some(false));
        assert_eq!(is(&a, DescribeConfigs, "open"), Some(true));
        assert_eq!(is(&client("User:a", "::1"), Read, "six"), Some(true));
        assert_eq!(is(&a, Read, "ör"), Some(false), "prefixes end at character boundaries");
        assert_eq!(acls.decide(&a, Alter, Kind::Cluster, CLUSTER), None);
    }

    #[test]
    fn a_deny_for_a_range_holds_within_that_range() {
        let acls = of(&[
            ("t", "User:a", "10.0.0.0/8", Operation::Read, ALLOW),
            ("t", "User:a", "10.1.0.0/16", Operation::All, DENY),
        ]);
        let may = |host| acls.decide(&client("User:a", host), Operation::Read, Kind::Topic, "t");
        assert_eq!(["10.2.0.1", "10.1.0.1", "11.0.0.1"].map(may), [true, false, false].map(Some));
    }

    #[test]
    fn identical_acls_are_removed_separately_by_id() {
        let mut acls = of(&[
            ("t..", "User:a", "*", Operation::Read, ALLOW),
            ("t..", "User:a", "*", Operation::Read, ALLOW),
        ]);
        let a = client("User:a", "x");
        let may = |acls: &Acls| acls.decide(&a, Operation::Read, Kind::Topic, "t1");
        assert!(acls.remove(&[0; 16]) && !acls.remove(&[0; 16]));
        assert_eq!(may(&acls), Some(true), "the identical ACL remains");
        assert!(acls.remove(&[1; 16]));
        assert_eq!((may(&acls), acls), (None, Acls::default()));
    }

    #[test]
    fn allow_any_needs_an_allowed_resource_that_is_not_denied() {
        use Operation::{All, Describe, Read, Write};
        let may = |rules: &[_]| {
            let acls = of(rules);
            acls.allow_any(&client("User:a", "x"), Write, Kind::Topic)
        };
        assert!(!may(&[]));
        assert!(may(&[("t", "User:a", "*", Write, ALLOW)]));
        assert!(may(&[("t", "User:*", "x", All, ALLOW)]));
        assert!(!may(&[("t", "User:a", "y", Write, ALLOW), ("t", "User:a", "*", Read, ALLOW)]));
        assert!(!may(&[("t", "User:a", "*", Write, ALLOW), ("t", "User:a", "*", All, DENY)]));
        assert!(!may(&[
            ("tt..", "User:a", "*", Write, ALLOW),
            ("t..", "User:a", "*", Write, DENY)
        ]));
        assert!(may(&[("t..", "User:a", "*", Write, ALLOW), ("t", "User:a", "*", Write, DENY)]));
        assert!(may(&[("*", "User:a", "*", Write, ALLOW), ("t..", "User:a", "*", Write, DENY)]));
        assert!(!may(&[("*", "User:a", "*", Write, ALLOW), ("*", "User:*", "*", Write, DENY)]));
        assert!(may(&[("t", "User:a", "*", Write, ALLOW), ("t", "User:a", "*", Describe, DENY)]));
    }
}
