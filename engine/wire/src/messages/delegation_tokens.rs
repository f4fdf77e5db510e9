//! The delegation token APIs (KIP-48). Weir issues no tokens, and serves these APIs with an error,
//! because clients infer a broker's release from the APIs that it advertises.

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::ErrorCode;

message! {
    /// The owner or a renewer of a token.
    TokenPrincipal {
        principal_type: String = String::new(), _,
        principal_name: String = String::new(), _,
    }
}
message! {
    /// Requests a token. v3 adds an owner other than the requester.
    CreateDelegationTokenRequest of CreateDelegationToken {
        owner_principal_type: Option<String> = None, 3..,
        owner_principal_name: Option<String> = None, 3..,
        renewers: Vec<TokenPrincipal> = Vec::new(), _,
        max_lifetime_ms: i64 = 0, _,
    }
}
message! {
    /// The new token, or an error with the principals of the request.
    CreateDelegationTokenResponse of CreateDelegationToken {
        error_code: i16 = 0, _,
        principal_type: String = String::new(), _,
        principal_name: String = String::new(), _,
        token_requester_principal_type: String = String::new(), 3..,
        token_requester_principal_name: String = String::new(), 3..,
        issue_timestamp_ms: i64 = -1, _,
        expiry_timestamp_ms: i64 = -1, _,
        max_timestamp_ms: i64 = -1, _,
        token_id: String = String::new(), _,
        hmac: Vec<u8> = Vec::new(), _,
        throttle_time_ms: i32 = 0, _,
    }
}
message! {
    /// Extends the lifetime of a token.
    RenewDelegationTokenRequest of RenewDelegationToken {
        hmac: Vec<u8> = Vec::new(), _,
        renew_period_ms: i64 = 0, _,
    }
}
message! {
    /// The token's new expiry.
    RenewDelegationTokenResponse of RenewDelegationToken {
        error_code: i16 = 0, _,
        expiry_timestamp_ms: i64 = -1, _,
        throttle_time_ms: i32 = 0, _,
    }
}
message! {
    /// Shortens the lifetime of a token.
    ExpireDelegationTokenRequest of ExpireDelegationToken {
        hmac: Vec<u8> = Vec::new(), _,
        expiry_time_period_ms: i64 = 0, _,
    }
}
message! {
    /// The token's new expiry.
    ExpireDelegationTokenResponse of ExpireDelegationToken {
        error_code: i16 = 0, _,
        expiry_timestamp_ms: i64 = -1, _,
        throttle_time_ms: i32 = 0, _,
    }
}
message! {
    /// Lists the tokens of these owners, or of all owners if the list is null.
    DescribeDelegationTokenRequest of DescribeDelegationToken {
        owners: Option<Vec<TokenPrincipal>> = None, _,
    }
}
message! {
    /// A token in a listing.
    DescribedDelegationToken {
        principal_type: String = String::new(), _,
        principal_name: String = String::new(), _,
        token_requester_principal_type: String = String::new(), 3..,
        token_requester_principal_name: String = String::new(), 3..,
        issue_timestamp: i64 = 0, _,
        expiry_timestamp: i64 = 0, _,
        max_timestamp: i64 = 0, _,
        token_id: String = String::new(), _,
        hmac: Vec<u8> = Vec::new(), _,
        renewers: Vec<TokenPrincipal> = Vec::new(), _,
    }
}
message! {
    /// The tokens that the principal may see.
    DescribeDelegationTokenResponse of DescribeDelegationToken {
        error_code: i16 = 0, _,
        tokens: Vec<DescribedDelegationToken> = Vec::new(), _,
        throttle_time_ms: i32 = 0, _,
    }
}

/// A request of one of the delegation token APIs.
pub trait TokenRequest: Message {
    /// The response to the request.
    type Response: Message;

    /// The response with this error, for a principal in the form `TYPE:NAME`.
    fn failed(&self, error_code: i16, principal: &str) -> Self::Response;

    /// The response of a Kafka node on which tokens are disabled.
    fn disabled(&self, principal: &str) -> Self::Response {
        let error = match principal {
            "User:ANONYMOUS" => ErrorCode::DelegationTokenRequestNotAllowed,
            _ => ErrorCode::DelegationTokenAuthDisabled,
        };
        self.failed(error.code(), principal)
    }
}

impl TokenRequest for CreateDelegationTokenRequest {
    type Response = CreateDelegationTokenResponse;

    fn failed(&self, error_code: i16, principal: &str) -> Self::Response {
        let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
        let owner = self.owner_principal_name.as_deref().filter(|owner| !owner.is_empty());
        let owner_kind = owner.and(self.owner_principal_type.as_deref());
        CreateDelegationTokenResponse {
            error_code,
            principal_type: owner_kind.unwrap_or(kind).to_owned(),
            principal_name: owner.unwrap_or(name).to_owned(),
            token_requester_principal_type: kind.to_owned(),
            token_requester_principal_name: name.to_owned(),
            ..Default::default()
        }
    }
}

impl TokenRequest for RenewDelegationTokenRequest {
    type Response = RenewDelegationTokenResponse;

    fn failed(&self, error_code: i16, _: &str) -> Self::Response {
        RenewDelegationTokenResponse { error_code, ..Default::default() }
    }
}

impl TokenRequest for ExpireDelegationTokenRequest {
    type Response = ExpireDelegationTokenResponse;

    fn failed(&self, error_code: i16, _: &str) -> Self::Response {
        ExpireDelegationTokenResponse { error_code, ..Default::default() }
    }
}

impl TokenRequest for DescribeDelegationTokenRequest {
    type Response = DescribeDelegationTokenResponse;

    fn failed(&self, error_code: i16, _: &str) -> Self::Response {
        DescribeDelegationTokenResponse { error_code, ..Default::default() }
    }
}
