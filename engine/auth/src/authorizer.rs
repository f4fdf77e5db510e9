//! The authorizer settings of a node: whether ACLs are enforced, and which principals bypass them.

use crate::Identity;
use crate::acl::{CLUSTER, Kind, Operation};
use crate::acls::Acls;
use std::collections::BTreeSet;

/// The node-local part of authorization, such as `super.users`. The ACLs are cluster metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandardAuthorizer {
    /// `super.users`: they may do everything.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_if_no_acl: bool,
}

impl StandardAuthorizer {
    /// Reads `super.users`: principals with semicolons.
    ///
    /// # Errors
    /// One that is none.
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

    /// Whether somebody may do something.
    #[must_use]
    pub fn allows(
        &self,
        acls: &Acls,
        who: &Identity,
        operation: Operation,
        (kind, name): (Kind, &str),
    ) -> bool {
        self.super_users.contains(&who.principal)
            || acls.decide(who, operation, kind, name).unwrap_or(self.allows_if_no_acl)
    }

    /// The same of the cluster.
    #[must_use]
    pub fn allows_on_cluster(&self, acls: &Acls, who: &Identity, operation: Operation) -> bool {
        self.allows(acls, who, operation, (Kind::Cluster, CLUSTER))
    }

    /// Whether there may be any thing of a kind with which somebody may do something.
    #[must_use]
    pub fn allows_any(
        &self,
        acls: &Acls,
        who: &Identity,
        operation: Operation,
        kind: Kind,
    ) -> bool {
        // A name that nobody gives: who may do it there may do it wherever no rule speaks.
        self.allows(acls, who, operation, (kind, "hardcode"))
            || acls.allow_any(who, operation, kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_users_may_everything_and_others_what_is_said() {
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
