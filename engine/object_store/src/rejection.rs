//! Turns the error responses of S3 into failures that say what to do.
//!
//! Only the error code and the region are repeated. The other fields of an error document can hold
//! the access key, the session token or the signature.

use crate::config::{ENDPOINT, REGION};
use crate::error::{ErrorKind, Failure};
use aws::xml::Document;
use http::incoming::Head;

/// Returns the text if it is a short name, as error codes and regions are.
pub(crate) fn as_name(text: &str) -> Option<&str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    Some(text).filter(|text| (1..=64).contains(&text.len()) && text.bytes().all(is_allowed))
}

/// An error response, or the error for one key of a bulk delete.
pub(crate) struct Rejection {
    status: u16,
    code: String,
    region: Option<String>,
}

impl Rejection {
    pub(crate) fn parse(head: &Head, body: &[u8]) -> Self {
        let document = Document::parse(body);
        let field = |name| document.as_ref().and_then(|document| document.named(name));
        let region = head.headers.get("x-amz-bucket-region").or(field("Region")).and_then(as_name);
        let region = region.map(str::to_owned);
        Self { status: head.status, region, ..Self::of_key(field("Code").unwrap_or_default()) }
    }

    pub(crate) fn of_key(code: &str) -> Self {
        Self { status: 200, code: as_name(code).unwrap_or_default().to_owned(), region: None }
    }

    pub(crate) fn is_access_denied(&self) -> bool {
        self.code == "AccessDenied"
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
        codes.contains(&self.code.as_str())
    }

    /// `region` is the one for which the request was signed.
    pub(crate) fn explain(&self, bucket: &str, region: &str) -> Failure {
        let response = format!("the store responded with {} {}", self.status, self.code);
        let response = response.trim_end();
        let failure = match (self.status, self.code.as_str()) {
            (404, "NoSuchKey") => Failure::not_found(),
            (412, _) => Failure::conflict(),
            (409, _) => Failure { is_transient: true, ..Failure::conflict() },
            (416, _) => Failure::too_short(),
            _ => match self.remedy(bucket, region) {
                Some(remedy) => {
                    Failure::lasting(ErrorKind::Denied, format!("{response}: {remedy}"))
                }
                None => Failure::transient(response),
            },
        };
        Failure {
            status: Some(self.status),
            is_location_missing: self.code == "NoSuchBucket",
            ..failure
        }
    }

    /// Returns `None` if the operator need not act because the error may pass.
    fn remedy(&self, bucket: &str, signed_region: &str) -> Option<String> {
        let other_region = self.region.as_deref().filter(|region| *region != signed_region);
        let remedy = match (self.status, self.code.as_str(), other_region) {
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
            (401 | 403, ..) | (_, "AccessDenied", _) => {
                format!("grant s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket on the bucket {bucket}")
            }
            (408 | 429, ..) | (_, "RequestTimeout" | "BadDigest" | "IncompleteBody", _) => return None,
            (400..500, ..) => format!("check that {ENDPOINT} is an S3 API that has the bucket {bucket}"),
            _ => return None,
        };
        Some(remedy)
    }
}
