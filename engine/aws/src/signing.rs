//! AWS Signature Version 4, in the `Authorization` header for S3 and in the query for other services.

use aws_lc_rs::{digest, hmac};
use model::calendar::format_utc;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt::Write as _;

/// The header with the time of the signature.
pub const DATE_HEADER: &str = "x-amz-date";
/// The header with the hash of the body.
pub const PAYLOAD_HEADER: &str = "x-amz-content-sha256";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Credentials that sign requests. The type has no `Debug`, so that nothing can print it.
#[derive(Clone, Default)]
pub struct AccessKey {
    /// The access key ID.
    pub id: String,
    /// The secret access key, which is never sent.
    pub secret: String,
    /// The token that accompanies a temporary key.
    pub session_token: Option<String>,
}

impl AccessKey {
    /// Whether the parts that are sent fit into a header.
    pub fn is_well_formed(&self) -> bool {
        is_token(&self.id) && self.session_token.as_deref().is_none_or(is_token)
    }
}

/// Whether the text is printable ASCII without spaces.
pub fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A request in canonical form: the path and query are encoded, and the parameters and the
/// lower-case headers are sorted. The headers include `DATE_HEADER` and `PAYLOAD_HEADER`.
pub struct Unsigned<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The encoded path.
    pub path: &'a str,
    /// The encoded and sorted parameters.
    pub query: &'a str,
    /// The signed headers.
    pub headers: &'a [(&'a str, String)],
}

/// Returns the value of the `Authorization` header.
pub fn authorization(request: &Unsigned<'_>, key: &AccessKey, region: &str) -> String {
    let Unsigned { method, path, query, headers } = *request;
    let header = |wanted: &str| {
        headers.iter().find(|(name, _)| *name == wanted).map_or("", |(_, value)| value.as_str())
    };
    let mut canonical = format!("{method}\n{path}\n{query}\n");
    for (name, value) in headers {
        let _ = writeln!(canonical, "{name}:{value}");
    }
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let _ = write!(canonical, "\n{names}\n{}", header(PAYLOAD_HEADER));

    let time = header(DATE_HEADER);
    let scope = scope(time, region, "s3");
    let (id, signature) = (&key.id, sign(&canonical, time, &scope, key));
    format!("{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}")
}

/// The query parameters of a signed `GET /` request for `action`, which is valid for 15 minutes.
#[must_use]
pub fn presign(
    host: &str,
    service: &str,
    action: &str,
    key: &AccessKey,
    region: &str,
    unix_ms: i64,
) -> Vec<(&'static str, String)> {
    let time = timestamp(unix_ms);
    let scope = scope(&time, region, service);
    let credential = format!("{}/{scope}", key.id);
    let mut parameters = vec![
        ("Action", action),
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", &credential),
        ("X-Amz-Date", &time),
        ("X-Amz-Expires", "900"),
        ("X-Amz-SignedHeaders", "host"),
    ];
    parameters.extend(key.session_token.as_deref().map(|token| ("X-Amz-Security-Token", token)));
    let canonical =
        format!("GET\n/\n{}\nhost:{host}\n\nhost\n{}", query_of(&parameters), sha256_hex(b""));
    let signature = sign(&canonical, &time, &scope, key);
    parameters.push(("X-Amz-Signature", &signature));
    parameters.into_iter().map(|(name, value)| (name, value.to_owned())).collect()
}

fn scope(time: &str, region: &str, service: &str) -> String {
    format!("{}/{region}/{service}/aws4_request", time.get(..8).unwrap_or_default())
}

/// The signature of a canonical request.
fn sign(canonical: &str, time: &str, scope: &str, key: &AccessKey) -> String {
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256_hex(canonical.as_bytes()));
    let mut chained = format!("AWS4{}", key.secret).into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &chained), part.as_bytes());
        chained = tag.as_ref().to_vec();
    }
    hex(&chained)
}

/// Formats a time for `DATE_HEADER`.
pub fn timestamp(unix_ms: i64) -> String {
    format_utc(unix_ms, "%Y%m%dT%H%M%SZ")
}

/// Encodes parameters as a canonical query, which is also a valid form body.
#[must_use]
pub fn query_of(parameters: &[(&str, &str)]) -> String {
    let mut sorted = parameters.to_vec();
    sorted.sort_unstable();
    let encode =
        |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, RESERVED));
    sorted.iter().map(encode).collect::<Vec<_>>().join("&")
}

/// The SHA-256 digest in hexadecimal.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

/// The bytes in lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Signs an example of "Signature Calculations for the Authorization Header" in the S3 API
    /// reference.
    fn signature(line: [&str; 3], extra: &[(&'static str, &str)], body: &[u8]) -> String {
        let key = AccessKey {
            id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: None,
        };
        let mut headers = vec![
            ("host", "examplebucket.s3.amazonaws.com".to_owned()),
            (PAYLOAD_HEADER, sha256_hex(body)),
            (DATE_HEADER, timestamp(1_369_353_600_000)),
        ];
        headers.extend(extra.iter().map(|(name, value)| (*name, (*value).to_owned())));
        headers.sort();
        let [method, path, query] = line;
        let signed =
            authorization(&Unsigned { method, path, query, headers: &headers }, &key, "us-east-1");
        signed.rsplit_once("Signature=").unwrap().1.to_owned()
    }

    #[test]
    fn signatures_equal_the_published_examples() {
        assert_eq!(
            signature(["GET", "/test.txt", ""], &[("range", "bytes=0-9")], b""),
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
        );
        let extra = [
            ("date", "Fri, 24 May 2013 00:00:00 GMT"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        ];
        assert_eq!(
            signature(["PUT", "/test%24file.text", ""], &extra, b"Welcome to Amazon S3."),
            "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"
        );
        assert_eq!(
            signature(["GET", "/", &query_of(&[("lifecycle", "")])], &[], b""),
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"
        );
        assert_eq!(
            signature(["GET", "/", &query_of(&[("prefix", "J"), ("max-keys", "2")])], &[], b""),
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
        );
    }

    #[test]
    fn times_and_queries_have_the_canonical_form() {
        assert_eq!(timestamp(1_700_000_000_999), "20231114T221320Z");
        assert_eq!(query_of(&[("b", "x/y +=~"), ("a", "")]), "a=&b=x%2Fy%20%2B%3D~");
    }
}
