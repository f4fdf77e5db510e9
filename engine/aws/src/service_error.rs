//! The error response of an AWS service: its code, its explanation and its request ID.
//!
//! The other fields are dropped, because they can repeat the whole signed request.

use crate::signing::{is_token, query_of};
use crate::xml::Document;
use http::incoming::Head;
use model::text::{REDACTED, Secrets, printable};
use serde_json::Value;
use std::fmt;

/// An explanation of IAM has two ARNs, an action and the kind of the policy.
const MESSAGE_CHARACTERS_MAX: usize = 1000;
const REQUEST_ID_BYTES_MAX: usize = 128;
/// A service may quote only a part of a long token, so pieces of this length are secret too.
const SECRET_PIECE_BYTES: usize = 16;
const SIGNATURE_DIGITS: usize = 64;
/// The codes that AWS's SDKs retry whatever the status, without the suffix `Exception`.
const PASSING_CODES: &str = "BandwidthLimitExceeded EC2Throttled IDPCommunicationError \
    LimitExceeded PriorRequestNotComplete ProvisionedThroughputExceeded RequestLimitExceeded \
    RequestThrottled RequestTimeout SlowDown Throttled Throttling TooManyRequests \
    TransactionInProgress InternalError";
/// The codes that are server errors at KMS. S3 passes them on with its own status.
const PASSING_KMS_CODES: &str = "DependencyTimeout KeyUnavailable KMSInternal";

/// What a service has said about a failed request. Every text is printable, bounded and free of
/// the request's secrets, and is empty if the service has not sent it.
pub struct ServiceError {
    /// The HTTP status.
    pub status: u16,
    /// The error code, such as `AccessDenied`.
    pub code: String,
    /// The explanation.
    pub message: String,
    request_id: String,
}

impl ServiceError {
    /// Reads a body in XML (S3, STS), JSON (ECS, SSO), HTML (EC2, proxies) or plain text (EKS).
    #[must_use]
    pub fn parse(head: &Head, body: &[u8], secrets: &[&str]) -> Self {
        let (xml, json) = (Document::parse(body), serde_json::from_slice::<Value>(body).ok());
        let field = |names: &[&str]| {
            let in_json = |name: &str| json.as_ref()?.get(name)?.as_str();
            names
                .iter()
                .find_map(|name| xml.as_ref().and_then(|xml| xml.named(name)).or(in_json(name)))
        };
        let text = String::from_utf8_lossy(body);
        let plain = Some(text.trim()).filter(|text| !text.contains(['<', '{']));
        let message = field(&["Message", "message", "error_description", "title"]).or(plain);
        let code = field(&["Code", "code", "__type", "error"]);
        let code = head.headers.get("x-amzn-errortype").or(code).unwrap_or_default();
        // A JSON protocol may send NAMESPACE#CODE:URL.
        let code = code.split(':').next().and_then(|code| code.rsplit('#').next());
        let mut error =
            Self::of(head, code.unwrap_or_default(), message.unwrap_or_default(), secrets);
        if error.request_id.is_empty() {
            error.request_id = request_id(field(&["RequestId", "RequestID"]), secrets);
        }
        error
    }

    /// An error with this code and explanation, in the response with this head.
    #[must_use]
    pub fn of(head: &Head, code: &str, message: &str, secrets: &[&str]) -> Self {
        let id = head.headers.get("x-amz-request-id").or(head.headers.get("x-amzn-requestid"));
        let code = Self::as_name(code).filter(|code| !secrets.contains(code));
        Self {
            status: head.status,
            code: code.unwrap_or_default().to_owned(),
            message: quotable(message, secrets),
            request_id: request_id(id, secrets),
        }
    }

    /// Returns the text if it is a short name, as error codes and regions are.
    #[must_use]
    pub fn as_name(text: &str) -> Option<&str> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        Some(text).filter(|text| (1..=64).contains(&text.len()) && text.bytes().all(is_allowed))
    }

    /// Whether the service is overloaded or has a fault of its own, so that a retry may succeed.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        let code = self.code.trim_start_matches("KMS.").trim_end_matches("Exception");
        let mut codes = PASSING_CODES.split(' ').chain(PASSING_KMS_CODES.split(' '));
        matches!(self.status, 408 | 429 | 500 | 502..) || codes.any(|passing| passing == code)
    }
}

impl fmt::Display for ServiceError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.status)?;
        let parts = [
            (" ", &self.code, ""),
            (": \"", &self.message, "\""),
            (" (request ID ", &self.request_id, ")"),
        ];
        let mut present = parts.iter().filter(|(_, text, _)| !text.is_empty());
        present.try_for_each(|(before, text, after)| write!(out, "{before}{text}{after}"))
    }
}

fn request_id(text: Option<&str>, secrets: &[&str]) -> String {
    let id = text.filter(|id| id.len() <= REQUEST_ID_BYTES_MAX && is_token(id));
    id.map(|id| redactor(secrets).redact(id)).unwrap_or_default()
}

fn redactor(secrets: &[&str]) -> Secrets {
    let encoded = |secret: &str| query_of(&[("", secret)])[1..].to_owned();
    let forms = secrets.iter().flat_map(|secret| [(*secret).to_owned(), encoded(secret)]);
    Secrets::of_values(forms.flat_map(|form| {
        let pieces = form.as_bytes().as_chunks::<SECRET_PIECE_BYTES>().0.iter();
        let pieces: Vec<_> = pieces.map(|piece| String::from_utf8_lossy(piece).into()).collect();
        pieces.into_iter().chain([form])
    }))
}

/// Makes a service's text fit for one line of a log.
pub(crate) fn quotable(text: &str, secrets: &[&str]) -> String {
    // The redaction precedes the final cut, which could leave the start of a secret.
    let start: String = text.trim().chars().take(8 * MESSAGE_CHARACTERS_MAX).collect();
    let mut text = redactor(secrets).redact(&start);
    let runs = start.split(|character: char| !character.is_ascii_hexdigit());
    for signature in runs.filter(|run| run.len() >= SIGNATURE_DIGITS) {
        text = text.replace(signature, REDACTED);
    }
    let mut text = printable(&text).into_owned();
    if let Some((end, _)) = text.char_indices().nth(MESSAGE_CHARACTERS_MAX) {
        text.replace_range(end.., "...");
    }
    text
}
