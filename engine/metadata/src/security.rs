//! The security part of the cluster metadata: SCRAM credentials and ACLs.

use crate::quotas::Quotas;
use auth::acl::Acl;
use auth::acls::Acls;
use auth::scram::{Credential, Hash, Lineage};
use model::TopicId;
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use wire::metadata_records::{
    AccessControlEntryRecord, MetadataRecord, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};

/// The SCRAM credentials and ACLs that result from replaying metadata records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityMetadata {
    /// The ACLs.
    pub acls: Acls,
    /// The client quotas.
    pub quotas: Quotas,
    /// The SCRAM credentials, by user and mechanism.
    pub(crate) users: RedBlackTreeMapSync<String, BTreeMap<Hash, Credential>>,
}

impl SecurityMetadata {
    /// A user's SCRAM credential for one mechanism.
    #[must_use]
    pub fn credential(&self, hash: Hash, user: &str) -> Option<&Credential> {
        self.users.get(user)?.get(&hash)
    }

    /// Whether the user has a SCRAM credential.
    #[must_use]
    pub fn has_user(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    /// Adds a SCRAM credential, or replaces one and continues its lineage.
    pub fn set_credential(&mut self, hash: Hash, user: &str, mut credential: Credential) {
        let mut credentials = self.users.get(user).cloned().unwrap_or_default();
        credential.lineage =
            credentials.get(&hash).map(|old| old.lineage.clone()).unwrap_or_default();
        credentials.insert(hash, credential);
        self.users.insert_mut(user.to_owned(), credentials);
    }

    /// Every SCRAM credential with its user.
    pub fn credentials(&self) -> impl Iterator<Item = (&str, Hash, &Credential)> {
        let users = self.users.iter();
        users.flat_map(|(name, of)| of.iter().map(|(hash, one)| (name.as_str(), *hash, one)))
    }

    /// The records that add those of the `initial` users who do not exist.
    #[must_use]
    pub fn missing_users(&self, initial: &Self) -> Vec<MetadataRecord> {
        let missing = initial.credentials().filter(|(name, ..)| !self.has_user(name));
        missing.map(|(name, hash, credential)| user_record(name, hash, credential)).collect()
    }

    /// The records that make the users equal to those of `wanted`.
    #[must_use]
    pub fn user_changes(&self, wanted: &Self) -> Vec<MetadataRecord> {
        let stale =
            self.credentials().filter(|(name, hash, _)| wanted.credential(*hash, name).is_none());
        let removed = stale.map(|(name, hash, _)| {
            let (name, mechanism) = (name.to_owned(), hash.number());
            let record = RemoveUserScramCredentialRecord { name, mechanism };
            MetadataRecord::RemoveUserScramCredentialRecord(record)
        });
        let changed = wanted
            .credentials()
            .filter(|(name, hash, one)| self.credential(*hash, name) != Some(one));
        removed.chain(changed.map(|(name, hash, one)| user_record(name, hash, one))).collect()
    }

    /// Applies an ACL, SCRAM or quota record. Other records are ignored.
    ///
    /// # Errors
    /// The ACL or the SCRAM mechanism is unsupported. Ignoring the record could grant access that
    /// it denies.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), String> {
        use MetadataRecord as R;
        match record {
            R::AccessControlEntryRecord(record) => {
                let resource = (record.resource_type, record.pattern_type, &*record.resource_name);
                let acl = Acl::stored(
                    resource,
                    &record.principal,
                    &record.host,
                    record.operation,
                    record.permission_type,
                );
                let acl =
                    acl.map_err(|why| format!("the cluster has an unsupported ACL: {why}"))?;
                self.acls.insert(record.id.0, acl);
            }
            R::RemoveAccessControlEntryRecord(record) => drop(self.acls.remove(&record.id.0)),
            R::UserScramCredentialRecord(record) => {
                let credential = Credential {
                    salt: record.salt.clone(),
                    stored_key: record.stored_key.clone(),
                    server_key: record.server_key.clone(),
                    iterations: record.iterations.unsigned_abs(),
                    lineage: Lineage::default(),
                };
                self.set_credential(hash_of(record.mechanism)?, &record.name, credential);
            }
            R::RemoveUserScramCredentialRecord(record) => {
                let hash = hash_of(record.mechanism)?;
                if let Some(of) = self.users.get_mut(&record.name) {
                    of.remove(&hash);
                    if of.is_empty() {
                        self.users.remove_mut(&record.name);
                    }
                }
            }
            R::ClientQuotaRecord(record) => self.quotas.apply(record),
            _ => {}
        }
        Ok(())
    }

    /// The records that reproduce this state.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let users = self.credentials().map(|(name, hash, one)| user_record(name, hash, one));
        let acls = self.acls.iter().map(|(id, acl)| acl_record(TopicId(*id), acl));
        acls.chain(users).chain(self.quotas.records())
    }
}

fn hash_of(mechanism: i8) -> Result<Hash, String> {
    Hash::of(mechanism).ok_or_else(|| {
        format!("a user has a credential for the unknown SCRAM mechanism {mechanism}")
    })
}

/// Builds the metadata record of an ACL.
#[must_use]
pub fn acl_record(id: TopicId, acl: &Acl) -> MetadataRecord {
    MetadataRecord::AccessControlEntryRecord(AccessControlEntryRecord {
        id,
        resource_type: acl.kind.number(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.number(),
        permission_type: acl.permission(),
    })
}

/// Builds the metadata record of a SCRAM credential.
pub(crate) fn user_record(name: &str, hash: Hash, credential: &Credential) -> MetadataRecord {
    MetadataRecord::UserScramCredentialRecord(UserScramCredentialRecord {
        name: name.to_owned(),
        mechanism: hash.number(),
        salt: credential.salt.clone(),
        stored_key: credential.stored_key.clone(),
        server_key: credential.server_key.clone(),
        iterations: credential.iterations as i32,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_password_continues_a_credential_unless_a_deletion_came_between() {
        let (hash, mut users) = (Hash::Sha256, SecurityMetadata::default());
        let mut apply = |record: MetadataRecord| {
            users.apply(&record).unwrap();
            users.credential(hash, "a").cloned()
        };
        let password = |salt| user_record("a", hash, &Credential::new(hash, vec![salt], b"", 1));
        let (first, second) = (apply(password(1)).unwrap(), apply(password(2)).unwrap());
        let removal = RemoveUserScramCredentialRecord { name: "a".to_owned(), mechanism: 1 };
        apply(MetadataRecord::RemoveUserScramCredentialRecord(removal));
        let third = apply(password(3)).unwrap();
        assert!(second.continues(&first) && !third.continues(&first) && !third.continues(&second));
    }

    #[test]
    fn stored_acl_with_an_untyped_principal_is_accepted() {
        let acl = Acl::new((2, 3, "t"), "User:a", "*", 3, 3).unwrap();
        let record = acl_record(TopicId([1; 16]), &Acl { principal: "CN=a".to_owned(), ..acl });
        assert_eq!(SecurityMetadata::default().apply(&record), Ok(()));
    }
}
