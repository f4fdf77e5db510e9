//! The S3 operations of the fake store: authentication, GET, PUT, listing and bulk delete.

use crate::fault::{Fault, Operation, Request};
use crate::state::{ACCESS_KEY_ID, BUCKET, FakeStore, REGION, SECRET_ACCESS_KEY};
use aws::signing::{AccessKey, Unsigned, authorization};
use http::incoming::Received;
use object_store::protocol::{CRC32C_HEADER, Document, MD5_HEADER, crc32c_of, md5_of};
use percent_encoding::percent_decode_str;
use quick_xml::escape::escape;
use runtime::buffer::SharedBytes;
use std::fmt::Write as _;

const KEYS_MAX: usize = 1000;
/// A benchmark still verifies the broker's probe, from which the broker chooses its checksum.
const BENCHMARK_HASHED_BYTES_MAX: usize = 4096;

/// A response before it is encoded.
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: SharedBytes,
    pub(crate) is_document: bool,
}

impl Reply {
    pub(crate) fn error(status: u16, code: &str) -> Self {
        Self::document(status, &format!("<Error><Code>{code}</Code></Error>"))
    }

    fn document(status: u16, xml: &str) -> Self {
        let text = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{xml}");
        let body = SharedBytes::copy_of(text.as_bytes());
        Self { status, headers: Vec::new(), body, is_document: true }
    }

    fn object(status: u16, etag: &str, bytes: &[u8]) -> Self {
        let headers = vec![("ETag", etag.to_owned())];
        Self { status, headers, body: SharedBytes::copy_of(bytes), is_document: false }
    }
}

fn parameter(received: &Received, name: &str) -> Option<String> {
    let mut pairs = received.query.split('&').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(found, _)| *found == name)?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

fn keys_to_delete(received: &Received) -> Vec<String> {
    let document = Document::parse(&received.body);
    document.iter().flat_map(|xml| xml.all("Delete/Object/Key")).map(str::to_owned).collect()
}

/// Classifies a request, which must use path-style addressing.
pub(crate) fn parse(received: &Received, connection: u64) -> Result<Request, Reply> {
    let path = received.path.trim_start_matches('/');
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    if bucket != BUCKET {
        return Err(Reply::error(404, "NoSuchBucket"));
    }
    let headers = &received.headers;
    let has_condition = headers.get("if-match").or(headers.get("if-none-match")).is_some();
    let (operation, key) = match (received.method.as_str(), key) {
        ("GET", "") => (Operation::List, parameter(received, "prefix").unwrap_or_default()),
        ("POST", "") => {
            (Operation::Delete, keys_to_delete(received).into_iter().next().unwrap_or_default())
        }
        ("GET", key) => (Operation::Get, key.to_owned()),
        ("PUT", key) if has_condition => (Operation::Swap, key.to_owned()),
        ("PUT", key) => (Operation::Put, key.to_owned()),
        _ => return Err(Reply::error(405, "MethodNotAllowed")),
    };
    let range = headers.get("range").and_then(|range| {
        let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
        Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
    });
    let (body_bytes, has_crc32c) = (received.body.len(), headers.get(CRC32C_HEADER).is_some());
    Ok(Request { operation, key, range, body_bytes, has_crc32c, connection })
}

/// Verifies the signature against the request as it arrived. The time is not checked, because
/// simulated machines have wrong clocks on purpose.
fn authenticate(received: &Received) -> Result<(), Reply> {
    let header = |name| received.headers.get(name).unwrap_or_default();
    let field = |name: &str| {
        let mut fields = header("authorization").split([' ', ',']);
        fields.find_map(|field| field.strip_prefix(name)).unwrap_or_default()
    };
    let scope: Vec<&str> = field("Credential=").split('/').collect();
    if scope[0] != ACCESS_KEY_ID {
        return Err(Reply::error(403, "InvalidAccessKeyId"));
    }
    if scope.get(2) != Some(&REGION) {
        let details = format!("<Code>AuthorizationHeaderMalformed</Code><Region>{REGION}</Region>");
        return Err(Reply::document(400, &format!("<Error>{details}</Error>")));
    }
    let signed = field("SignedHeaders=").split(';');
    let headers: Vec<_> = signed.map(|name| (name, header(name).to_owned())).collect();
    let Received { method, path, query, .. } = received;
    let key = AccessKey {
        id: ACCESS_KEY_ID.to_owned(),
        secret: SECRET_ACCESS_KEY.to_owned(),
        session_token: None,
    };
    let expected =
        authorization(&Unsigned { method, path, query, headers: &headers }, &key, REGION);
    if expected != header("authorization") {
        return Err(Reply::error(403, "SignatureDoesNotMatch"));
    }
    Ok(())
}

pub(crate) fn apply(
    store: &FakeStore,
    request: &Request,
    received: Received,
    fault: Option<Fault>,
) -> Result<Reply, Reply> {
    let is_benchmark = store.state.borrow().benchmark_latency.is_some();
    if !is_benchmark {
        authenticate(&received)?;
    }
    let is_hashed = !is_benchmark || received.body.len() <= BENCHMARK_HASHED_BYTES_MAX;
    let differs = |name, checksum: fn(&[u8]) -> String| {
        is_hashed && received.headers.get(name).is_some_and(|sent| sent != checksum(&received.body))
    };
    let checks_crc32c = fault != Some(Fault::IgnoreCrc32c);
    if differs(MD5_HEADER, md5_of) || (checks_crc32c && differs(CRC32C_HEADER, crc32c_of)) {
        return Err(Reply::error(400, "BadDigest"));
    }
    match request.operation {
        Operation::Get => get(store, request, fault),
        Operation::List => Ok(list(store, &request.key, &received)),
        Operation::Delete => delete(store, &received, fault),
        Operation::Put | Operation::Swap => {
            if fault != Some(Fault::IgnoreConditions) {
                check_condition(store, &request.key, &received)?;
            }
            store.insert(&request.key, received.body);
            Ok(Reply::object(200, &store.state.borrow().objects[&request.key].etag, &[]))
        }
    }
}

pub(crate) fn check_condition(
    store: &FakeStore,
    key: &str,
    received: &Received,
) -> Result<(), Reply> {
    let state = store.state.borrow();
    if state.needs_encryption && received.headers.get("x-amz-server-side-encryption").is_none() {
        return Err(Reply::error(403, "AccessDenied"));
    }
    let current = state.objects.get(key).map(|object| object.etag.as_str());
    let holds = match (received.headers.get("if-match"), current) {
        (Some(_), None) => return Err(Reply::error(404, "NoSuchKey")),
        (Some(expected), Some(current)) if state.needs_unquoted_etags => {
            expected == current.trim_matches('"')
        }
        (Some(expected), Some(current)) => expected == current,
        (None, current) => received.headers.get("if-none-match").and(current).is_none(),
    };
    if holds { Ok(()) } else { Err(Reply::error(412, "PreconditionFailed")) }
}

fn get(store: &FakeStore, request: &Request, fault: Option<Fault>) -> Result<Reply, Reply> {
    let state = store.state.borrow();
    let object = state.objects.get(&request.key).ok_or_else(|| Reply::error(404, "NoSuchKey"))?;
    let Some(range) = request.range.as_ref().filter(|_| fault != Some(Fault::IgnoreRange)) else {
        return Ok(Reply::object(200, &object.etag, &object.bytes));
    };
    let total = object.bytes.len();
    let (start, end) = (range.start as usize, total.min(range.end as usize));
    if start >= end {
        return Err(Reply::error(416, "InvalidRange"));
    }
    let mut reply = Reply::object(206, &object.etag, &object.bytes[start..end]);
    reply.headers.push(("Content-Range", format!("bytes {start}-{}/{total}", end - 1)));
    Ok(reply)
}

/// The continuation token is the first key of the next page, behind characters that need escaping.
fn list(store: &FakeStore, prefix: &str, received: &Received) -> Reply {
    const TOKEN_START: &str = "+&= ";
    let state = store.state.borrow();
    let token = parameter(received, "continuation-token");
    let start = token.as_deref().and_then(|token| token.strip_prefix(TOKEN_START));
    let is_delimited = parameter(received, "delimiter").is_some();
    let (mut xml, mut room) = (String::new(), state.page_keys.unwrap_or(KEYS_MAX));
    let (mut last_directory, mut next) = (None, None);
    for (key, object) in state.objects.range(start.unwrap_or(prefix).to_owned()..) {
        let Some(rest) = key.strip_prefix(prefix) else { break };
        let slash = rest.find('/').filter(|_| is_delimited);
        let directory = slash.map(|at| &key[..=prefix.len() + at]);
        if directory.is_some() && directory == last_directory {
            continue;
        }
        if room == 0 {
            next = Some(escape(format!("{TOKEN_START}{key}")));
            break;
        }
        (room, last_directory) = (room - 1, directory);
        let (name, size) = (escape(directory.unwrap_or(key)), object.bytes.len());
        let _ = match directory {
            Some(_) => write!(xml, "<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
            None => write!(xml, "<Contents><Key>{name}</Key><Size>{size}</Size></Contents>"),
        };
    }
    let _ = write!(xml, "<IsTruncated>{}</IsTruncated>", next.is_some());
    if let Some(next) = next {
        let _ = write!(xml, "<NextContinuationToken>{next}</NextContinuationToken>");
    }
    Reply::document(200, &format!("<ListBucketResult>{xml}</ListBucketResult>"))
}

fn delete(store: &FakeStore, received: &Received, fault: Option<Fault>) -> Result<Reply, Reply> {
    let keys = keys_to_delete(received);
    if keys.is_empty() || keys.len() > KEYS_MAX || received.headers.get(MD5_HEADER).is_none() {
        return Err(Reply::error(400, "InvalidRequest"));
    }
    let mut xml = String::new();
    for (index, key) in keys.iter().enumerate() {
        if index == 0 && fault == Some(Fault::FailOneKey) {
            xml = format!("<Error><Key>{}</Key><Code>InternalError</Code></Error>", escape(key));
        } else {
            store.remove(key);
        }
    }
    Ok(Reply::document(200, &format!("<DeleteResult>{xml}</DeleteResult>")))
}
