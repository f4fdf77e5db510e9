//! Handlers for ACLs, SCRAM credentials, and SASL requests on listeners without SASL.

pub(crate) mod delegation_tokens;
pub(crate) mod describe_acls;
pub(crate) mod describe_user_scram_credentials;
pub(crate) mod sasl_authenticate;
pub(crate) mod sasl_handshake;
