//! Turns ACL and SCRAM admin requests into responses and the metadata records that implement them.

use crate::security::{SecurityMetadata, acl_record, user_record};
use auth::acl::{Acl, Filter};
use auth::scram::{Credential, Hash, ITERATIONS};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{
    AclCreation, AclCreationResult, AclDescription, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, AlteredScramUser, CreateAclsRequest, CreateAclsResponse,
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ScramCredential,
    ScramUpsertion, ScramUserResult,
};
use wire::metadata_records::{
    MetadataRecord, RemoveAccessControlEntryRecord, RemoveUserScramCredentialRecord,
};

/// The maximum number of ACLs, and separately of users.
const EACH_MAX: usize = 50_000;

fn acl_of(new: &AclCreation) -> Result<Acl, (ErrorCode, String)> {
    let resource = (new.resource_type, new.resource_pattern_type, &*new.resource_name);
    Acl::new(resource, &new.principal, &new.host, new.operation, new.permission_type)
        .map_err(|why| (ErrorCode::InvalidRequest, why))
}

/// Handles CreateAcls. Creating an existing ACL succeeds and writes no record.
pub fn create_acls(
    known: &SecurityMetadata,
    request: &CreateAclsRequest,
    mut fresh_id: impl FnMut() -> TopicId,
) -> (Vec<MetadataRecord>, CreateAclsResponse) {
    let (mut new, mut records) = (BTreeSet::new(), Vec::new());
    let mut create = |wanted: &AclCreation| {
        let acl = acl_of(wanted)?;
        if known.acls.has(&acl) || new.contains(&acl) {
            return Ok(());
        }
        if known.acls.len() + new.len() >= EACH_MAX {
            let why = format!("the cluster has reached the limit of {EACH_MAX} ACLs");
            return Err((ErrorCode::PolicyViolation, why));
        }
        records.push(acl_record(fresh_id(), &acl));
        new.insert(acl);
        Ok(())
    };
    let result = |created: Result<(), (ErrorCode, String)>| match created {
        Ok(()) => AclCreationResult::default(),
        Err((error, why)) => {
            AclCreationResult { error_code: error.code(), error_message: Some(why) }
        }
    };
    let results = request.creations.iter().map(|wanted| result(create(wanted))).collect();
    (records, CreateAclsResponse { results, ..Default::default() })
}

/// Handles DeleteAcls by deleting the ACLs that match each filter.
#[must_use]
pub fn delete_acls(
    known: &SecurityMetadata,
    request: &DeleteAclsRequest,
) -> (Vec<MetadataRecord>, DeleteAclsResponse) {
    let mut gone = BTreeSet::new();
    /// The size limit of the response, needed because every filter may match every ACL.
    const MATCHED_BYTES_MAX: usize = 32 * 1024 * 1024;
    let (mut filter_results, mut bytes) = (Vec::new(), 0);
    for wanted in &request.filters {
        let filter = Filter {
            kind: wanted.resource_type_filter,
            pattern: wanted.pattern_type_filter,
            name: wanted.resource_name_filter.as_deref(),
            principal: wanted.principal_filter.as_deref(),
            host: wanted.host_filter.as_deref(),
            operation: wanted.operation,
            permission: wanted.permission_type,
        };
        if let Err(why) = filter.check() {
            filter_results.push(DeleteAclsFilterResult {
                error_code: ErrorCode::InvalidRequest.code(),
                error_message: Some(why),
                matching_acls: Vec::new(),
            });
            continue;
        }
        let found = if bytes > MATCHED_BYTES_MAX { Vec::new() } else { known.acls.find(&filter) };
        for (_, acl) in &found {
            bytes += size_of::<DeleteAclsMatchingAcl>()
                + acl.name.len()
                + acl.principal.len()
                + acl.host.len();
        }
        if bytes > MATCHED_BYTES_MAX {
            filter_results.push(DeleteAclsFilterResult {
                error_code: ErrorCode::PolicyViolation.code(),
                error_message: Some("too many ACLs match: delete fewer at a time".to_owned()),
                matching_acls: Vec::new(),
            });
            continue;
        }
        gone.extend(found.iter().map(|(id, _)| *id));
        let matching = |(_, acl): (_, Acl)| DeleteAclsMatchingAcl {
            error_code: 0,
            error_message: None,
            resource_type: acl.kind.number(),
            pattern_type: acl.pattern(),
            operation: acl.operation.number(),
            permission_type: acl.permission(),
            resource_name: acl.name,
            principal: acl.principal,
            host: acl.host,
        };
        let matching_acls = found.into_iter().map(matching).collect();
        filter_results.push(DeleteAclsFilterResult { matching_acls, ..Default::default() });
    }
    let record = |id| {
        let id = TopicId(id);
        MetadataRecord::RemoveAccessControlEntryRecord(RemoveAccessControlEntryRecord { id })
    };
    let records = gone.into_iter().map(record).collect();
    (records, DeleteAclsResponse { filter_results, ..Default::default() })
}

/// Handles DescribeAcls. The matching ACLs are grouped by resource.
#[must_use]
pub fn describe_acls(
    known: &SecurityMetadata,
    request: &DescribeAclsRequest,
) -> DescribeAclsResponse {
    let filter = Filter {
        kind: request.resource_type_filter,
        pattern: request.pattern_type_filter,
        name: request.resource_name_filter.as_deref(),
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission: request.permission_type,
    };
    if let Err(why) = filter.check() {
        return DescribeAclsResponse {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(why),
            ..Default::default()
        };
    }
    let mut resources: BTreeMap<(i8, String, i8), Vec<AclDescription>> = BTreeMap::new();
    for (_, acl) in known.acls.find(&filter) {
        let (pattern, description) = (
            acl.pattern(),
            AclDescription {
                operation: acl.operation.number(),
                permission_type: acl.permission(),
                principal: acl.principal,
                host: acl.host,
            },
        );
        resources.entry((acl.kind.number(), acl.name, pattern)).or_default().push(description);
    }
    let resource = |((resource_type, resource_name, pattern_type), acls)| DescribeAclsResource {
        resource_type,
        resource_name,
        pattern_type,
        acls,
    };
    let resources = resources.into_iter().map(resource).collect();
    DescribeAclsResponse { resources, ..Default::default() }
}

/// Handles AlterUserScramCredentials. A user may appear only once in a request.
#[must_use]
pub fn alter_users(
    known: &SecurityMetadata,
    request: &AlterUserScramCredentialsRequest,
) -> (Vec<MetadataRecord>, AlterUserScramCredentialsResponse) {
    let named = request.deletions.iter().map(|one| &one.name);
    let named: Vec<&String> = named.chain(request.upsertions.iter().map(|one| &one.name)).collect();
    let mut seen = BTreeSet::new();
    let twice: BTreeSet<&String> = named.into_iter().filter(|name| !seen.insert(*name)).collect();
    let mut altered: BTreeMap<&String, Result<MetadataRecord, (ErrorCode, String)>> =
        BTreeMap::new();
    for one in &request.deletions {
        let deleted = mechanism(&one.name, one.mechanism).and_then(|hash| {
            if known.credential(hash, &one.name).is_none() {
                let why = "the credential does not exist".to_owned();
                return Err((ErrorCode::ResourceNotFound, why));
            }
            let (name, mechanism) = (one.name.clone(), one.mechanism);
            let record = RemoveUserScramCredentialRecord { name, mechanism };
            Ok(MetadataRecord::RemoveUserScramCredentialRecord(record))
        });
        altered.insert(&one.name, deleted);
    }
    let removes_user = |(name, result): &(&&String, &Result<_, _>)| {
        let has_one_credential = known.users.get(**name).is_some_and(|of| of.len() == 1);
        result.is_ok() && has_one_credential && !twice.contains(**name)
    };
    let mut users = known.users.size() - altered.iter().filter(removes_user).count();
    for one in &request.upsertions {
        let is_new = !known.users.contains_key(&one.name);
        let created = match users >= EACH_MAX && is_new {
            true => {
                let why = format!("the cluster has reached the limit of {EACH_MAX} users");
                Err((ErrorCode::PolicyViolation, why))
            }
            false => upsert(one),
        };
        users += usize::from(is_new && created.is_ok() && !twice.contains(&one.name));
        altered.insert(&one.name, created);
    }
    let (mut records, mut results) = (Vec::new(), Vec::new());
    for (user, result) in altered {
        let result = match twice.contains(user) {
            true => {
                let why = "the request names this user twice".to_owned();
                Err((ErrorCode::DuplicateResource, why))
            }
            false => result,
        };
        let (error_code, error_message) = match result {
            Ok(record) => {
                records.push(record);
                (0, None)
            }
            Err((error, why)) => (error.code(), Some(why)),
        };
        results.push(AlteredScramUser { user: user.clone(), error_code, error_message });
    }
    (records, AlterUserScramCredentialsResponse { results, ..Default::default() })
}

fn mechanism(user: &str, number: i8) -> Result<Hash, (ErrorCode, String)> {
    if user.is_empty() {
        return Err((ErrorCode::UnacceptableCredential, "the user name is empty".to_owned()));
    }
    let unknown = || {
        let why = format!("SCRAM mechanism {number} is not supported");
        (ErrorCode::UnsupportedSaslMechanism, why)
    };
    Hash::of(number).ok_or_else(unknown)
}

fn upsert(one: &ScramUpsertion) -> Result<MetadataRecord, (ErrorCode, String)> {
    let hash = mechanism(&one.name, one.mechanism)?;
    let iterations = u32::try_from(one.iterations).ok().filter(|n| ITERATIONS.contains(n));
    let iterations = iterations.ok_or_else(|| {
        let (low, high) = (ITERATIONS.start(), ITERATIONS.end());
        let why = format!(
            "{} iterations are outside the allowed range of {low} to {high}",
            one.iterations
        );
        (ErrorCode::UnacceptableCredential, why)
    })?;
    let credential = Credential::new(hash, one.salt.clone(), &one.salted_password, iterations);
    Ok(user_record(&one.name, hash, &credential))
}

/// Handles DescribeUserScramCredentials for the named users, or for all if none is named.
#[must_use]
pub fn describe_users(
    known: &SecurityMetadata,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let named: Vec<&str> = request.users.iter().flatten().map(|user| &*user.name).collect();
    let mut sorted = named.clone();
    sorted.sort();
    let twice = BTreeSet::from_iter(sorted.windows(2).filter(|it| it[0] == it[1]).map(|it| it[0]));
    let infos = |of: &BTreeMap<Hash, Credential>| {
        let info = |(hash, credential): (&Hash, &Credential)| ScramCredential {
            mechanism: hash.number(),
            iterations: credential.iterations as i32,
        };
        of.iter().map(info).collect::<Vec<_>>()
    };
    let result = |user: &str| {
        let reported = ScramUserResult { user: user.to_owned(), ..Default::default() };
        let refused = |error: ErrorCode, why: &str| ScramUserResult {
            error_code: error.code(),
            error_message: Some(format!("{why}: {user}")),
            ..reported.clone()
        };
        match known.users.get(user) {
            _ if twice.contains(user) => {
                refused(ErrorCode::DuplicateResource, "the request names this user twice")
            }
            Some(of) => ScramUserResult { credential_infos: infos(of), ..reported },
            None => refused(ErrorCode::ResourceNotFound, "the user does not exist"),
        }
    };
    let results = match named.is_empty() {
        true => known.users.keys().map(|user| result(user)).collect(),
        false => {
            let mut reported = BTreeSet::new();
            let names = named.into_iter();
            names
                .filter(|name| !twice.contains(name) || reported.insert(*name))
                .map(result)
                .collect()
        }
    };
    DescribeUserScramCredentialsResponse { results, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::messages::{DeleteAclsFilter, ScramDeletion, ScramUser};

    fn apply(known: &mut SecurityMetadata, records: &[MetadataRecord]) {
        for record in records {
            // Round-trip the record through its log encoding.
            let read = MetadataRecord::decode(&record.encode()).unwrap();
            known.apply(&read).unwrap();
        }
    }

    fn again(known: &SecurityMetadata) -> SecurityMetadata {
        let mut again = SecurityMetadata::default();
        apply(&mut again, &known.records().collect::<Vec<_>>());
        again
    }

    #[test]
    fn acls_are_created_once_and_deleted_by_filter() {
        let mut known = SecurityMetadata::default();
        let mut ids = 0;
        let mut fresh = || {
            ids += 1;
            TopicId([ids; 16])
        };
        let new = |name: &str, operation| AclCreation {
            resource_type: 2,
            resource_name: name.to_owned(),
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation,
            permission_type: 3,
            ..Default::default()
        };
        let creations = vec![new("t", 3), new("t", 3), new("t", 1), new("u", 4)];
        let request = CreateAclsRequest { creations };
        let (records, response) = create_acls(&known, &request, &mut fresh);
        let codes: Vec<i16> = response.results.iter().map(|result| result.error_code).collect();
        assert_eq!((records.len(), codes), (2, vec![0, 0, 42, 0]));
        apply(&mut known, &records);
        assert_eq!(create_acls(&known, &request, &mut fresh).0, []);
        assert_eq!(again(&known), known);
        let any = DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        };
        let told = describe_acls(&known, &any);
        let names: Vec<&str> = told.resources.iter().map(|one| &*one.resource_name).collect();
        assert_eq!(names, ["t", "u"]);
        assert_eq!(describe_acls(&known, &DescribeAclsRequest::default()).error_code, 42);
        let filter = DeleteAclsFilter {
            resource_type_filter: 2,
            resource_name_filter: Some("t".to_owned()),
            operation: 1,
            permission_type: 1,
            ..Default::default()
        };
        let filters = vec![filter.clone(), filter, DeleteAclsFilter::default()];
        let (records, response) = delete_acls(&known, &DeleteAclsRequest { filters });
        let matching: Vec<_> =
            response.filter_results.iter().map(|one| one.matching_acls.len()).collect();
        assert_eq!((records.len(), matching), (1, vec![1, 1, 0]));
        apply(&mut known, &records);
        assert_eq!(known.acls.len(), 1);
    }

    #[test]
    fn scram_credentials_are_upserted_deleted_and_described() {
        let mut known = SecurityMetadata::default();
        let new = |name: &str, mechanism, iterations| ScramUpsertion {
            name: name.to_owned(),
            mechanism,
            iterations,
            salt: vec![1],
            salted_password: vec![2; 32],
        };
        let gone = |name: &str| ScramDeletion { name: name.to_owned(), mechanism: 1 };
        let mut alter = |deletions, upsertions| {
            let request = AlterUserScramCredentialsRequest { deletions, upsertions };
            let (records, response) = alter_users(&known, &request);
            apply(&mut known, &records);
            assert_eq!(again(&known), known);
            let reported = response.results.into_iter().map(|one| (one.user, one.error_code));
            let all = DescribeUserScramCredentialsRequest::default();
            let all = describe_users(&known, &all).results;
            (reported.collect::<Vec<_>>(), all.into_iter().map(|one| one.user).collect::<Vec<_>>())
        };
        let upsertions = vec![
            new("a", 1, 4096),
            new("b", 2, 8192),
            new("few", 1, 4095),
            new("many", 1, 16_385),
            new("odd", 3, 4096),
            new("", 1, 4096),
            new("twice", 1, 4096),
            new("twice", 2, 4096),
        ];
        let (reported, all) = alter(vec![gone("none")], upsertions);
        let expected = [
            ("", 93),
            ("a", 0),
            ("b", 0),
            ("few", 93),
            ("many", 93),
            ("none", 91),
            ("odd", 33),
            ("twice", 92),
        ];
        assert_eq!(reported, expected.map(|(user, code)| (user.to_owned(), code)));
        assert_eq!(all, ["a", "b"]);
        let (reported, all) = alter(vec![gone("a"), gone("b")], vec![new("b", 1, 4096)]);
        assert_eq!((reported[0].1, reported[1].1, all), (0, 92, vec!["b".to_owned()]));
        let named = ["b", "c", "b"].map(|name| ScramUser { name: name.to_owned() });
        let request = DescribeUserScramCredentialsRequest { users: Some(named.into()) };
        let reported = describe_users(&known, &request).results;
        assert_eq!(reported.iter().map(|one| one.error_code).collect::<Vec<_>>(), [92, 91]);
    }
}
