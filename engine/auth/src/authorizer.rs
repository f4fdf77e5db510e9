//! The authorizer settings of a node: whether ACLs are enforced, and which principals bypass them.

use crate::Identity;
use crate::acl::{CLUSTER, Kind, Operation};
use crate::acls::Acls;
use std::collections::BTreeSet;

/// The node-local part of authorization, such as `super.users`. The ACLs are cluster metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandardAuthorizer {
    /// `super.users`: the principals that bypass all ACLs.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_if_no_acl: bool,
}

impl StandardAuthorizer {
    /// Parses `super.users`, a semicolon-separated list of principals.
    ///
    /// # Errors
    /// An entry is not a principal.
    pub fn new(super_users: &str, allows_if_no_acl: bool) -> Result<Self, String> {
        // Kafka keeps a no-break space, which `str::trim` would remove.
        let named = super_users
            .split(';')
            .map(|user| user.trim_matches(|c| c <= ' '))
            .filter(|user| !user.is_empty());
        let named: BTreeSet<String> = named.map(str::to_owned).collect();
        match named.iter().find(|user| !user.contains(':')) {
            Some(user) => Err(format!(
                "super.users: {user:?} is not a principal such as User:admin; separate principals \
                 with semicolons"
            )),
            None => Ok(Self { super_users: named, allows_if_no_acl }),
        }
    }

    /// Whether a client may perform an operation on a resource.
    #[must_use]
    pub fn allows(
        &self,
        acls: &Acls,
        client: &Identity,
        operation: Operation,
        (kind, name): (Kind, &str),
    ) -> bool {
        self.super_users.contains(&client.principal)
            || acls.decide(client, operation, kind, name).unwrap_or(self.allows_if_no_acl)
    }

    /// Whether a client may perform an operation on the cluster.
    #[must_use]
    pub fn allows_on_cluster(&self, acls: &Acls, client: &Identity, operation: Operation) -> bool {
        self.allows(acls, client, operation, (Kind::Cluster, CLUSTER))
    }

    /// Whether a client may perform an operation on at least one resource of this type.
    #[must_use]
    pub fn allows_any(
        &self,
        acls: &Acls,
        client: &Identity,
        operation: Operation,
        kind: Kind,
    ) -> bool {
        // A placeholder name covers super users, wildcard ACLs and
        // `allow.everyone.if.no.acl.found`.
        self.allows(acls, client, operation, (kind, "hardcode"))
            || acls.allow_any(client, operation, kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_users_bypass_acls_and_others_follow_the_default() {
        let guard = StandardAuthorizer::new("User:admin; User:CN=x,O=y", false).unwrap();
        let who = |name: &str| Identity { principal: name.to_owned(), host: "h".to_owned() };
        let may = |guard: &StandardAuthorizer, name| {
            guard.allows_on_cluster(&Acls::default(), &who(name), Operation::Alter)
        };
        assert!(may(&guard, "User:admin") && may(&guard, "User:CN=x,O=y"));
        assert!(!may(&guard, "User:other"));
        assert!(!may(&StandardAuthorizer::new("User:a\u{a0}", false).unwrap(), "User:a"));
        assert!(may(&StandardAuthorizer::new("", true).unwrap(), "User:other"));
        assert!(StandardAuthorizer::new("admin", false).unwrap_err().contains("User:admin"));
    }
}
