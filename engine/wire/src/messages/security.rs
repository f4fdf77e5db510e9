//! The messages of ACLs, quotas, users and SASL.

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};

message! {
    /// Requests the ACLs that match a filter. A null string or the code 1 matches anything.
    DescribeAclsRequest of DescribeAcls {
        resource_type_filter: i8 = 0, _,
        resource_name_filter: Option<String> = None, _,
        pattern_type_filter: i8 = 3, 1..,
        principal_filter: Option<String> = None, _,
        host_filter: Option<String> = None, _,
        operation: i8 = 0, _,
        permission_type: i8 = 0, _,
    }
}
message! {
    /// One ACL of a resource.
    AclDescription {
        principal: String = String::new(), _,
        host: String = String::new(), _,
        operation: i8 = 0, _,
        permission_type: i8 = 0, _,
    }
}
message! {
    /// A resource and its ACLs.
    DescribeAclsResource {
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        pattern_type: i8 = 3, 1..,
        acls: Vec<AclDescription> = Vec::new(), _,
    }
}
message! {
    /// The matching ACLs, by resource.
    DescribeAclsResponse of DescribeAcls {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        resources: Vec<DescribeAclsResource> = Vec::new(), _,
    }
}

message! {
    /// An ACL to create.
    AclCreation {
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        resource_pattern_type: i8 = 3, 1..,
        principal: String = String::new(), _,
        host: String = String::new(), _,
        operation: i8 = 0, _,
        permission_type: i8 = 0, _,
    }
}
message! {
    /// Creates ACLs.
    CreateAclsRequest of CreateAcls {
        creations: Vec<AclCreation> = Vec::new(), _,
    }
}
message! {
    /// The result for one ACL.
    AclCreationResult {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The result for each ACL of the request.
    CreateAclsResponse of CreateAcls {
        throttle_time_ms: i32 = 0, _,
        results: Vec<AclCreationResult> = Vec::new(), _,
    }
}

message! {
    /// A filter that selects the ACLs to delete.
    DeleteAclsFilter {
        resource_type_filter: i8 = 0, _,
        resource_name_filter: Option<String> = None, _,
        pattern_type_filter: i8 = 3, 1..,
        principal_filter: Option<String> = None, _,
        host_filter: Option<String> = None, _,
        operation: i8 = 0, _,
        permission_type: i8 = 0, _,
    }
}
message! {
    /// Deletes the ACLs that match any of the filters.
    DeleteAclsRequest of DeleteAcls {
        filters: Vec<DeleteAclsFilter> = Vec::new(), _,
    }
}
message! {
    /// An ACL that a filter matched.
    DeleteAclsMatchingAcl {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        pattern_type: i8 = 3, 1..,
        principal: String = String::new(), _,
        host: String = String::new(), _,
        operation: i8 = 0, _,
        permission_type: i8 = 0, _,
    }
}
message! {
    /// The result for one filter, with the ACLs that it matched.
    DeleteAclsFilterResult {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        matching_acls: Vec<DeleteAclsMatchingAcl> = Vec::new(), _,
    }
}
message! {
    /// The result for each filter of the request.
    DeleteAclsResponse of DeleteAcls {
        throttle_time_ms: i32 = 0, _,
        filter_results: Vec<DeleteAclsFilterResult> = Vec::new(), _,
    }
}

message! {
    /// A filter on one component of a quota entity. Match type 0 is an exact name, 1 the default
    /// entity, and 2 any.
    QuotaComponent {
        entity_type: String = String::new(), _,
        match_type: i8 = 0, _,
        matches: Option<String> = None, _,
    }
}
message! {
    /// Requests the client quotas that match a filter (KIP-546).
    DescribeClientQuotasRequest of DescribeClientQuotas {
        components: Vec<QuotaComponent> = Vec::new(), _,
        strict: bool = false, _,
    }
}
message! {
    /// One component of a quota entity. A null name means the default entity.
    QuotaEntity {
        entity_type: String = String::new(), _,
        entity_name: Option<String> = None, _,
    }
}
message! {
    /// A quota; its value is the bits of a double.
    QuotaValue {
        key: String = String::new(), _,
        value_bits: i64 = 0, _,
    }
}
message! {
    /// An entity and its quotas.
    QuotaEntry {
        entity: Vec<QuotaEntity> = Vec::new(), _,
        values: Vec<QuotaValue> = Vec::new(), _,
    }
}
message! {
    /// The matching quotas.
    DescribeClientQuotasResponse of DescribeClientQuotas {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        entries: Option<Vec<QuotaEntry>> = None, _,
    }
}

message! {
    /// Sets or removes one quota. The value is the bits of a double, and a removal ignores it.
    QuotaOp {
        key: String = String::new(), _,
        value_bits: i64 = 0, _,
        remove: bool = false, _,
    }
}
message! {
    /// The changes to the quotas of one entity.
    QuotaAlteration {
        entity: Vec<QuotaEntity> = Vec::new(), _,
        ops: Vec<QuotaOp> = Vec::new(), _,
    }
}
message! {
    /// Changes quotas (KIP-546). With `validate_only` the changes are checked but not stored.
    AlterClientQuotasRequest of AlterClientQuotas {
        entries: Vec<QuotaAlteration> = Vec::new(), _,
        validate_only: bool = false, _,
    }
}
message! {
    /// The result for one entity.
    AlteredQuota {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        entity: Vec<QuotaEntity> = Vec::new(), _,
    }
}
message! {
    /// The result for each entity of the request.
    AlterClientQuotasResponse of AlterClientQuotas {
        throttle_time_ms: i32 = 0, _,
        entries: Vec<AlteredQuota> = Vec::new(), _,
    }
}

message! {
    /// A user.
    ScramUser {
        name: String = String::new(), _,
    }
}
message! {
    /// Requests the SCRAM credentials of these users, or of all users if null (KIP-554).
    DescribeUserScramCredentialsRequest of DescribeUserScramCredentials {
        users: Option<Vec<ScramUser>> = None, _,
    }
}
message! {
    /// The mechanism and iteration count of a SCRAM credential.
    ScramCredential {
        mechanism: i8 = 0, _,
        iterations: i32 = 0, _,
    }
}
message! {
    /// A user's credentials.
    ScramUserResult {
        user: String = String::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        credential_infos: Vec<ScramCredential> = Vec::new(), _,
    }
}
message! {
    /// The credentials of each user.
    DescribeUserScramCredentialsResponse of DescribeUserScramCredentials {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        results: Vec<ScramUserResult> = Vec::new(), _,
    }
}

message! {
    /// A SCRAM credential to delete.
    ScramDeletion {
        name: String = String::new(), _,
        mechanism: i8 = 0, _,
    }
}
message! {
    /// A SCRAM credential to create or replace. The client salts the password.
    ScramUpsertion {
        name: String = String::new(), _,
        mechanism: i8 = 0, _,
        iterations: i32 = 0, _,
        salt: Vec<u8> = Vec::new(), _,
        salted_password: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// Deletes, creates or replaces SCRAM credentials (KIP-554).
    AlterUserScramCredentialsRequest of AlterUserScramCredentials {
        deletions: Vec<ScramDeletion> = Vec::new(), _,
        upsertions: Vec<ScramUpsertion> = Vec::new(), _,
    }
}
message! {
    /// The result for one user.
    AlteredScramUser {
        user: String = String::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The result for each user of the request.
    AlterUserScramCredentialsResponse of AlterUserScramCredentials {
        throttle_time_ms: i32 = 0, _,
        results: Vec<AlteredScramUser> = Vec::new(), _,
    }
}

message! {
    /// Selects the SASL mechanism of a connection.
    SaslHandshakeRequest of SaslHandshake {
        mechanism: String = String::new(), _,
    }
}
message! {
    /// Whether the mechanism is accepted, and the enabled mechanisms.
    SaslHandshakeResponse of SaslHandshake {
        error_code: i16 = 0, _,
        mechanisms: Vec<String> = Vec::new(), _,
    }
}
message! {
    /// One client message of the SASL exchange.
    SaslAuthenticateRequest of SaslAuthenticate {
        auth_bytes: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// One server message of the SASL exchange.
    SaslAuthenticateResponse of SaslAuthenticate {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        auth_bytes: Vec<u8> = Vec::new(), _,
        session_lifetime_ms: i64 = 0, 1..,
    }
}
