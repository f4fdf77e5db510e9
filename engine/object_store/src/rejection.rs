//! Turns the error responses of S3 into failures that say what to do.
//!
//! A failure quotes the store's explanation. It adds a remedy only where the error code determines
//! one, or where the store has explained nothing.

use crate::config::{ENCRYPTION, ENDPOINT, REGION};
use crate::error::{ErrorKind, Failure};
use aws::ServiceError;
use aws::signing::AccessKey;
use aws::xml::Document;
use http::incoming::Head;

/// The remedy of a report if the retries of a passing error have failed too.
const TRY_LATER: &str = "try again later; if the error persists, report it to the store's provider";

/// An error response, or the error for one key of a bulk delete.
pub(crate) struct Rejection {
    error: ServiceError,
    region: Option<String>,
    /// Whether the request has written an object.
    pub(crate) is_upload: bool,
}

fn secrets_of(key: &AccessKey) -> [&str; 3] {
    [&key.id, &key.secret, key.session_token.as_deref().unwrap_or_default()]
}

impl Rejection {
    /// `key` has signed the request.
    pub(crate) fn parse(head: &Head, body: &[u8], key: &AccessKey) -> Self {
        let document = Document::parse(body);
        let region = document.as_ref().and_then(|document| document.named("Region"));
        let region = head.headers.get("x-amz-bucket-region").or(region);
        let region = region.and_then(ServiceError::as_name).map(str::to_owned);
        Self { error: ServiceError::parse(head, body, &secrets_of(key)), region, is_upload: false }
    }

    pub(crate) fn of_object(head: &Head, code: &str, message: &str, key: &AccessKey) -> Self {
        let error = ServiceError::of(head, code, message, &secrets_of(key));
        Self { error, region: None, is_upload: false }
    }

    /// Whether new credentials of the same role may be accepted.
    pub(crate) fn blames_credentials(&self) -> bool {
        let codes = [
            "ExpiredToken",
            "TokenRefreshRequired",
            "InvalidToken",
            "InvalidTokenId",
            "InvalidAccessKeyId",
        ];
        codes.contains(&self.error.code.as_str())
    }

    /// `region` is the one for which the request was signed.
    pub(crate) fn explain(&self, bucket: &str, region: &str) -> Failure {
        let ServiceError { status, code, .. } = &self.error;
        let response = format!("the store responded with {}", self.error);
        let is_garbled = ["BadDigest", "IncompleteBody"].contains(&code.as_str());
        let is_passing = self.error.is_passing();
        let failure = match (status, code.as_str()) {
            _ if is_passing || is_garbled => {
                Failure { remedy: Some(TRY_LATER.to_owned()), ..Failure::transient(response) }
            }
            (404, "NoSuchKey") => Failure::not_found(),
            (412, _) => Failure::conflict(),
            (409, _) => Failure { kind: ErrorKind::Conflict, ..Failure::transient(response) },
            (416, _) => Failure::too_short(),
            _ => match self.remedy(bucket, region) {
                Some(remedy) => {
                    let reason = format!("{response}; {remedy}");
                    Failure { remedy: Some(remedy), ..Failure::lasting(ErrorKind::Denied, reason) }
                }
                None if (300..500).contains(status) || code == "AccessDenied" => {
                    Failure::lasting(ErrorKind::Denied, response)
                }
                None => Failure::transient(response),
            },
        };
        let is_location_missing = code == "NoSuchBucket";
        Failure { status: Some(*status), is_passing, is_location_missing, ..failure }
    }

    fn remedy(&self, bucket: &str, signed_region: &str) -> Option<String> {
        let ServiceError { status, code, message, .. } = &self.error;
        let other_region = self.region.as_deref().filter(|region| *region != signed_region);
        let remedy = match (status, code.as_str(), other_region) {
            (_, "NoSuchBucket", _) => {
                format!("the bucket {bucket} does not exist; create it, or correct weir.remote.storage.url")
            }
            (_, "ExpiredToken" | "TokenRefreshRequired", _) => {
                "the credentials have expired; supply new ones and restart, or use a role".to_owned()
            }
            (_, "RequestTimeTooSkewed", _) => {
                "the clock of this machine differs from the store's; synchronize it with NTP".to_owned()
            }
            (_, "SignatureDoesNotMatch", _) => {
                "the signature is wrong; check the secret access key, and that no proxy changes the Host header".to_owned()
            }
            _ if self.blames_credentials() => {
                "the credentials are not valid; check the access key ID and the session token".to_owned()
            }
            (301 | 400, _, Some(region)) => {
                format!("the bucket is not in {signed_region}; set {REGION}={region}")
            }
            (300..400, ..) | (_, "AuthorizationHeaderMalformed" | "InvalidRegion", _) => {
                format!("the bucket is in another region or at another endpoint; check {REGION} and {ENDPOINT}")
            }
            (_, "InvalidObjectState", _) => {
                "the object is archived; restore it, and remove the lifecycle rule that archives objects".to_owned()
            }
            _ if code.starts_with("KMS.") && !code.contains("AccessDenied") => {
                "check the ID, the region and the state of the bucket's KMS key".to_owned()
            }
            (_, "AccessDenied" | "KMS.AccessDeniedException", _) => return self.permission(bucket),
            (401 | 403, ..) if message.is_empty() => return self.permission(bucket),
            (400..500, ..) if message.is_empty() || code.is_empty() => {
                format!("check that {ENDPOINT} is an S3 API that has the bucket {bucket}")
            }
            _ => return None,
        };
        Some(remedy)
    }

    /// The remedy for a denial, unless the store names a cause that no permission would remove.
    fn permission(&self, bucket: &str) -> Option<String> {
        let ServiceError { code, message, .. } = &self.error;
        let names_kms =
            code.starts_with("KMS.") || message.contains("kms:") || message.contains("KMS");
        let words = message.trim_end_matches('.').replace(' ', "").to_ascii_lowercase();
        let is_unexplained = ["", "accessdenied", "forbidden"].contains(&words.as_str());
        let remedy = if message.contains("explicit deny") {
            "change the policy that denies the request".to_owned()
        } else if names_kms {
            "allow kms:GenerateDataKey and kms:Decrypt in the policies of the role and of the KMS key"
                .to_owned()
        } else if is_unexplained || message.contains("policy allows") {
            format!(
                "grant the credentials s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket \
                 on the bucket {bucket}"
            )
        } else {
            return None;
        };
        // A bucket's policy enforces encryption by denying the uploads that do not request it.
        let may_need_encryption =
            self.is_upload && !names_kms && !message.contains("policy allows");
        Some(match may_need_encryption {
            true => {
                format!("{remedy}, and check whether the bucket's policy requires {ENCRYPTION}")
            }
            false => remedy,
        })
    }
}
