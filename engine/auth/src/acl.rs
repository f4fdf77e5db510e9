//! ACL bindings and filters, with the numeric codes of the Kafka protocol.

use crate::host::HostRange;

/// Defines an enum together with its protocol codes.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$of:meta])* $value:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(i8)]
        pub enum $name { $($(#[$of])* $value = $number,)* }

        impl $name {
            /// Parses a protocol code. Returns `None` unless the code is valid in an ACL.
            #[must_use]
            pub fn of(number: i8) -> Option<Self> {
                match number { $($number => Some(Self::$value),)* _ => None }
            }

            /// The protocol code.
            #[must_use]
            pub fn number(self) -> i8 {
                self as i8
            }
        }
    };
}

numbered! {
    /// The type of resource to which an ACL applies.
    Kind {
        /// A topic, identified by its name.
        Topic = 2,
        /// A group of any type.
        Group = 3,
        /// The cluster, whose resource name is always `CLUSTER`.
        Cluster = 4,
        /// A producer's transactional id.
        TransactionalId = 5,
        /// A delegation token. Weir issues none, but ACLs may refer to them.
        DelegationToken = 6,
        /// A user on whose behalf delegation tokens are created.
        User = 7,
    }
}

numbered! {
    /// The operation that an ACL allows or denies.
    #[allow(missing_docs)]
    Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

/// The resource name of the cluster.
pub const CLUSTER: &str = "kafka-cluster";
/// The wildcard for a resource name, a principal name (after `User:`) or a host.
pub const ANY: &str = "*";

/// The filter code that matches any value.
pub const ANY_NUMBER: i8 = 1;
/// The pattern type of a filter that matches every ACL that applies to a resource name.
pub const MATCH: i8 = 2;
/// The pattern type of a whole name, or of the wildcard.
pub const LITERAL: i8 = 3;
/// The pattern type of a prefix.
pub const PREFIXED: i8 = 4;
/// The permission type that overrides `ALLOW`.
pub const DENY: i8 = 2;
/// The permission type that grants access.
pub const ALLOW: i8 = 3;

/// An ACL binding: it allows or denies one operation on a resource pattern to a principal and host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The resource type.
    pub kind: Kind,
    /// Whether the pattern type is PREFIXED instead of LITERAL.
    pub is_prefix: bool,
    /// The resource name or prefix. A literal `*` matches every name.
    pub name: String,
    /// `User:NAME`, or `User:*`.
    pub principal: String,
    /// An IP address, a CIDR range, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// True for ALLOW and false for DENY.
    pub allows: bool,
}

impl Acl {
    /// Validates a new ACL, which is given in the numbers of the protocol.
    ///
    /// # Errors
    /// A field is invalid, or the ACL denies access but could never match a client.
    pub fn new(
        resource: (i8, i8, &str),
        principal: &str,
        host: &str,
        operation: i8,
        permission: i8,
    ) -> Result<Self, String> {
        let acl = Self::stored(resource, principal, host, operation, permission)?;
        // An ALLOW that matches no client is harmless, and earlier releases stored it.
        if acl.allows { Ok(acl) } else { check_can_match(principal, host).map(|()| acl) }
    }

    /// Reads an existing ACL. Kafka and earlier releases stored any principal and any host.
    ///
    /// # Errors
    /// The resource, the operation or the permission is invalid.
    pub fn stored(
        (kind, pattern, name): (i8, i8, &str),
        principal: &str,
        host: &str,
        operation: i8,
        permission: i8,
    ) -> Result<Self, String> {
        let of = Kind::of(kind).ok_or_else(|| format!("resource type {kind} is not valid"))?;
        if !matches!(pattern, LITERAL | PREFIXED) {
            return Err(format!("pattern type {pattern} is neither LITERAL nor PREFIXED"));
        }
        if !matches!(permission, ALLOW | DENY) {
            return Err(format!("permission type {permission} is neither ALLOW nor DENY"));
        }
        if name.is_empty() {
            return Err("the resource name is empty".to_owned());
        }
        if of == Kind::Cluster && name != CLUSTER {
            return Err(format!("the cluster resource must have the name {CLUSTER}"));
        }
        Ok(Self {
            kind: of,
            is_prefix: pattern == PREFIXED,
            name: name.to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: Operation::of(operation)
                .ok_or_else(|| format!("operation {operation} is not valid"))?,
            allows: permission == ALLOW,
        })
    }

    /// The code of the pattern type, LITERAL or PREFIXED.
    #[must_use]
    pub fn pattern(&self) -> i8 {
        if self.is_prefix { PREFIXED } else { LITERAL }
    }

    /// The code of the permission type, ALLOW or DENY.
    #[must_use]
    pub fn permission(&self) -> i8 {
        if self.allows { ALLOW } else { DENY }
    }
}

/// Checks the principal and the host of an ACL.
///
/// # Errors
/// One of them could never match a client.
pub fn check_can_match(principal: &str, host: &str) -> Result<(), String> {
    if principal.strip_prefix("User:").is_none_or(str::is_empty) {
        return Err(format!("the principal {principal:?} matches no client; write User:NAME"));
    }
    if host == ANY || HostRange::parse(host).is_some() {
        return Ok(());
    }
    Err(format!("the host {host:?} matches no client; write an IP address, a CIDR range or *"))
}

/// The filter of a DescribeAcls or DeleteAcls request. An ACL must match every field that is set.
#[derive(Clone, Debug, Default)]
pub struct Filter<'f> {
    /// The resource type, or 1 for any.
    pub kind: i8,
    /// The pattern type: 1 for any, 2 (MATCH) for every pattern that applies to the named resource,
    /// 3 for literal and 4 for prefixed.
    pub pattern: i8,
    /// The resource name, or `None` for any.
    pub name: Option<&'f str>,
    /// The principal, or `None` for any.
    pub principal: Option<&'f str>,
    /// The host, or `None` for any.
    pub host: Option<&'f str>,
    /// The operation, or 1 for any.
    pub operation: i8,
    /// The permission type, or 1 for any.
    pub permission: i8,
}

impl Filter<'_> {
    /// Validates the filter's codes.
    ///
    /// # Errors
    /// A code is unknown.
    pub fn check(&self) -> Result<(), String> {
        let is_known = |number: i8, known: bool| number == ANY_NUMBER || known;
        let unknown = if !is_known(self.kind, Kind::of(self.kind).is_some()) {
            ("resource type", self.kind)
        } else if !is_known(self.pattern, matches!(self.pattern, MATCH | LITERAL | PREFIXED)) {
            ("pattern type", self.pattern)
        } else if !is_known(self.operation, Operation::of(self.operation).is_some()) {
            ("operation", self.operation)
        } else if !is_known(self.permission, matches!(self.permission, ALLOW | DENY)) {
            ("permission type", self.permission)
        } else {
            return Ok(());
        };
        Err(format!("{} {} is not valid", unknown.0, unknown.1))
    }

    /// Whether the filter matches an ACL.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let is = |wanted: i8, number: i8| wanted == ANY_NUMBER || wanted == number;
        let is_text = |wanted: Option<&str>, text: &str| wanted.is_none_or(|wanted| wanted == text);
        is(self.kind, acl.kind.number())
            && (self.pattern == MATCH || is(self.pattern, acl.pattern()))
            && self.name.is_none_or(|name| self.is_name(acl, name))
            && is_text(self.principal, &acl.principal)
            && is_text(self.host, &acl.host)
            && is(self.operation, acl.operation.number())
            && is(self.permission, acl.permission())
    }

    fn is_name(&self, acl: &Acl, name: &str) -> bool {
        match (self.pattern == MATCH, acl.is_prefix) {
            (false, _) => acl.name == name,
            (true, false) => acl.name == name || acl.name == ANY,
            (true, true) => name.starts_with(&acl.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(name: &str, pattern: i8) -> Acl {
        Acl::new((2, pattern, name), "User:a", "*", 3, ALLOW).unwrap()
    }

    #[test]
    fn invalid_acls_are_rejected() {
        for (resource, principal, operation, permission) in [
            ((1, LITERAL, "t"), "User:a", 3, ALLOW),
            ((2, MATCH, "t"), "User:a", 3, ALLOW),
            ((2, LITERAL, ""), "User:a", 3, ALLOW),
            ((2, LITERAL, "t"), "a", 3, DENY),
            ((2, LITERAL, "t"), "user:a", 3, DENY),
            ((2, LITERAL, "t"), "User:", 3, DENY),
            ((2, LITERAL, "t"), "User:a", ANY_NUMBER, ALLOW),
            ((2, LITERAL, "t"), "User:a", 3, ANY_NUMBER),
            ((4, LITERAL, "other"), "User:a", 3, ALLOW),
        ] {
            assert!(Acl::new(resource, principal, "*", operation, permission).is_err());
        }
        assert!(Acl::new((2, LITERAL, "t"), "User:a", "localhost", 3, DENY).is_err());
        assert!(Acl::new((2, LITERAL, "t"), "a", "localhost", 3, ALLOW).is_ok());
        assert!(Acl::stored((2, LITERAL, "t"), "a", "localhost", 3, DENY).is_ok());
    }

    #[test]
    fn filters_match_acls_by_pattern_type_and_name() {
        let all = [acl("orders", LITERAL), acl("ord", PREFIXED), acl("*", LITERAL)];
        let find = |pattern, name| {
            let any = Filter { kind: 1, operation: 1, permission: 1, ..Filter::default() };
            let filter = Filter { pattern, name, ..any };
            filter.check().unwrap();
            all.iter().map(|acl| filter.matches(acl)).collect::<Vec<_>>()
        };
        assert_eq!(find(MATCH, Some("orders")), [true, true, true]);
        assert_eq!(find(MATCH, Some("other")), [false, false, true]);
        assert_eq!(find(LITERAL, Some("orders")), [true, false, false]);
        assert_eq!(find(PREFIXED, None), [false, true, false]);
        assert_eq!(find(1, Some("ord")), [false, true, false]);
        assert!(Filter::default().check().is_err(), "0 is unknown");
    }
}
