//! The S3 operations: signed requests, retries, and the checks of every response.

use crate::checksum::{self, CRC32C_HEADER, MD5_HEADER};
use crate::config::S3Config;
use crate::counters::{Counters, Operation};
use crate::credentials::Credentials;
use crate::error::{ErrorKind, Failure};
use crate::object::{Listed, Version, WHOLE_BYTES_MAX, is_valid_key};
use crate::patience::patiently;
use crate::rejection::Rejection;
use crate::s3_documents::{Page, delete_request, first_undeleted};
use crate::store::Store;
use aws::retry::Backoff;
use aws::signing::{self, AccessKey, DATE_HEADER, PAYLOAD_HEADER, Unsigned};
use aws::xml::Document;
use http::client::{CONNECTIONS_MAX, Client, Request, Response};
use http::incoming::Framing;
use runtime::budget::Budget;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::clock;
use runtime::spare_chunks::SpareChunks;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const DOCUMENT_BYTES_MAX: usize = 8 << 20;
const DELETE_KEYS_MAX: usize = 1000;
/// The reads and the uploads that run at once unless the owner of the handle allows more.
const READS_MIN: usize = CONNECTIONS_MAX / 2;
const UPLOADS_MIN: usize = CONNECTIONS_MAX / 4;

/// A request before it is signed.
struct Call<'a> {
    method: &'static str,
    /// `None` addresses the bucket.
    key: Option<&'a str>,
    query: String,
    headers: Vec<(&'static str, String)>,
    body: &'a [SharedBytes],
}

impl<'a> Call<'a> {
    fn new(method: &'static str, key: Option<&'a str>) -> Self {
        Self { method, key, query: String::new(), headers: Vec::new(), body: &[] }
    }
}

/// The connections of one thread to an S3 bucket.
pub(crate) struct S3 {
    store: Arc<Store>,
    config: Arc<S3Config>,
    counters: Arc<Counters>,
    client: Client,
    credentials: Credentials,
    /// Reads, uploads and all other requests have separate shares of the connections.
    reads: Rc<Budget>,
    uploads: Rc<Budget>,
    others: Rc<Budget>,
}

impl S3 {
    pub(crate) fn new(store: Arc<Store>, config: Arc<S3Config>, counters: Arc<Counters>) -> Self {
        Self {
            client: Client::new(config.endpoint.clone(), store.tls.clone())
                .through(&config.proxies),
            credentials: Credentials::new(config.credentials.as_ref(), &store, &config.proxies),
            reads: Budget::new(READS_MIN),
            uploads: Budget::new(UPLOADS_MIN),
            others: Budget::new(CONNECTIONS_MAX / 4),
            store,
            config,
            counters,
        }
    }

    pub(crate) fn allow_reads(&self, count: usize) {
        self.reads.set_max(count.max(READS_MIN));
    }

    pub(crate) fn allow_uploads(&self, count: usize) {
        self.uploads.set_max(count.max(UPLOADS_MIN));
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(Vec<u8>, Version), Failure> {
        let call = Call::new("GET", Some(key));
        self.attempts(Operation::Get, async |may_reuse| {
            let (mut response, signer) = self.send(&call, may_reuse).await?;
            if response.head.status != 200 || response.head.framing == Framing::UntilClose {
                return Err(Failure::transient(
                    "the response does not state the object's whole length",
                ));
            }
            let body = response.body(WHOLE_BYTES_MAX).await?;
            let version = self.version_of(&response, &body, &signer)?;
            Ok((body, version))
        })
        .await
    }

    /// `end` is `from` plus the sum of the lengths, which is above zero.
    pub(crate) async fn get_parts(
        &self,
        key: &str,
        from: u64,
        end: u64,
        lengths: &[usize],
        buffers: Option<&SpareChunks>,
    ) -> Result<Vec<SharedBytes>, Failure> {
        let headers = vec![("range", format!("bytes={from}-{}", end - 1))];
        let call = Call { headers, ..Call::new("GET", Some(key)) };
        self.attempts(Operation::Get, async |may_reuse| {
            let (mut response, _) = self.send(&call, may_reuse).await?;
            check_range(&response, from, end)?;
            read_parts(&mut response, lengths, buffers).await
        })
        .await
    }

    pub(crate) async fn put(&self, key: &str, body: &[SharedBytes]) -> Result<(), Failure> {
        let checksum = checksum::header_of(body, self.store.enforces_crc32c.load(Relaxed)).await;
        let call = Call { headers: vec![checksum], body, ..Call::new("PUT", Some(key)) };
        self.attempts(Operation::Put, async |may_reuse| self.write(&call, may_reuse).await).await?;
        Ok(())
    }

    /// A swap is never sent twice, so it gets a new connection: an idle one may be closing.
    pub(crate) async fn swap(
        &self,
        key: &str,
        body: &[SharedBytes],
        expected: Option<&Version>,
    ) -> Result<Version, Failure> {
        let checksum = checksum::header_of(body, self.store.enforces_crc32c.load(Relaxed)).await;
        let condition = match expected {
            Some(version) if self.store.unquotes_etags.load(Relaxed) => {
                ("if-match", version.0.trim_matches('"').to_owned())
            }
            Some(version) => ("if-match", version.0.clone()),
            None => ("if-none-match", "*".to_owned()),
        };
        let call = Call { headers: vec![checksum, condition], body, ..Call::new("PUT", Some(key)) };
        let _slot = self.others.take(1).await;
        let written = self.write(&call, false).await.map_err(|failure| match failure {
            Failure { kind: ErrorKind::NotFound, .. } => Failure::conflict(),
            Failure { status: Some(501), reason, .. } => Failure::lasting(
                ErrorKind::Unsupported,
                format!("{reason}; use a store that implements If-Match and If-None-Match for PUT"),
            ),
            failure => failure,
        });
        self.counters.on_request(Operation::Swap, written)
    }

    /// Swaps with an ETag without its quotes, which is the only form that Ceph RGW and DigitalOcean
    /// Spaces accept. All later swaps use that form if this one succeeds.
    pub(crate) async fn probe_unquoted(
        &self,
        key: &str,
        bytes: &[u8],
        expected: &Version,
    ) -> Result<Version, Failure> {
        let unquoted = Version(expected.0.trim_matches('"').to_owned());
        let version = self.swap(key, &[SharedBytes::copy_of(bytes)], Some(&unquoted)).await?;
        self.store.unquotes_etags.store(true, Relaxed);
        Ok(version)
    }

    /// Uploads to `key` with a wrong and a correct CRC-32C, and remembers if only the latter
    /// succeeds.
    pub(crate) async fn probe_crc32c(&self, key: &str) {
        let body = [SharedBytes::copy_of(b"checksum")];
        let call = |summed: &[u8]| Call {
            headers: vec![(CRC32C_HEADER, checksum::crc32c_of(summed))],
            body: &body,
            ..Call::new("PUT", Some(key))
        };
        let write =
            async |summed: &[u8]| patiently(async || self.write(&call(summed), true).await).await;
        let is_refused = |failure: Failure| failure.status == Some(400) && !failure.is_passing;
        if write(b"other bytes").await.is_err_and(is_refused) && write(&body[0]).await.is_ok() {
            self.store.enforces_crc32c.store(true, Relaxed);
        }
    }

    /// `directory` is empty or ends with a slash. Keys that this crate cannot have written are
    /// skipped.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<Listed>, Failure> {
        let own = |listed: Listed| {
            let key = listed.key.strip_prefix(&self.config.prefix)?;
            (key.starts_with(directory) && is_valid_key(key))
                .then(|| Listed { key: key.to_owned(), bytes: listed.bytes })
        };
        Ok(self.all_pages(directory, false).await?.objects.into_iter().filter_map(own).collect())
    }

    pub(crate) async fn list_directories(&self, directory: &str) -> Result<Vec<String>, Failure> {
        let name = |whole: &String| {
            let name = whole
                .strip_prefix(&self.config.prefix)?
                .strip_prefix(directory)?
                .strip_suffix('/')?;
            (is_valid_key(name) && !name.contains('/')).then(|| name.to_owned())
        };
        Ok(self.all_pages(directory, true).await?.directories.iter().filter_map(name).collect())
    }

    async fn all_pages(&self, directory: &str, is_delimited: bool) -> Result<Page, Failure> {
        let prefix = format!("{}{directory}", self.config.prefix);
        let (mut all, mut tokens) = (Page::default(), BTreeSet::new());
        loop {
            let mut parameters = vec![("list-type", "2"), ("prefix", prefix.as_str())];
            parameters.extend(is_delimited.then_some(("delimiter", "/")));
            parameters.extend(all.next.as_deref().map(|token| ("continuation-token", token)));
            let call = Call { query: signing::query_of(&parameters), ..Call::new("GET", None) };
            let attempt = async |may_reuse: bool| {
                let (document, ..) = self.document(&call, may_reuse, "ListBucketResult").await?;
                let page = Page::parse(&document);
                page.ok_or_else(|| Failure::transient("a page of the listing is incomplete"))
            };
            let page = self.attempts(Operation::List, attempt).await?;
            all.objects.extend(page.objects);
            all.directories.extend(page.directories);
            let Some(token) = page.next else { return Ok(all) };
            if !tokens.insert(token.clone()) {
                return Err(Failure::transient("the store repeats a page of the listing"));
            }
            all.next = Some(token);
        }
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        let S3Config { bucket, prefix, region, .. } = &*self.config;
        for keys in keys.chunks(DELETE_KEYS_MAX) {
            let body = [SharedBytes::copy_of(delete_request(prefix, keys).as_bytes())];
            let headers = vec![(MD5_HEADER, checksum::md5_of(&body[0]))];
            let query = "delete=".to_owned();
            let call = Call { query, headers, body: &body, ..Call::new("POST", None) };
            let attempt = async |may_reuse: bool| {
                let (document, response, signer) =
                    self.document(&call, may_reuse, "DeleteResult").await?;
                let Some([whole, code, message]) = first_undeleted(&document) else {
                    return Ok(());
                };
                let rejection = Rejection::of_object(&response.head, code, message, &signer);
                let failure = rejection.explain(bucket, region);
                let key = keys
                    .iter()
                    .find(|key| whole.strip_prefix(prefix.as_str()) == Some(key.as_str()));
                let key = key.map_or("a key", String::as_str);
                Err(Failure { reason: format!("for {key}, {}", failure.reason), ..failure })
            };
            self.attempts(Operation::Delete, attempt).await?;
        }
        Ok(())
    }

    /// Runs an idempotent request until it succeeds. Only the first attempt may reuse a connection.
    async fn attempts<T>(
        &self,
        operation: Operation,
        attempt: impl AsyncFn(bool) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let share = match operation {
            Operation::Get => &self.reads,
            Operation::Put => &self.uploads,
            Operation::Swap | Operation::List | Operation::Delete => &self.others,
        };
        let mut backoff = Backoff::default();
        loop {
            let slot = share.take(1).await;
            let result =
                self.counters.on_request(operation, attempt(backoff.is_first_attempt()).await);
            drop(slot);
            if !(result.as_ref().is_err_and(|failure| failure.is_transient)
                && backoff.pause().await)
            {
                return result;
            }
        }
    }

    /// Signs and sends a request once. If the status reports success, it returns the response and
    /// the key that has signed the request.
    async fn send(
        &self,
        call: &Call<'_>,
        may_reuse: bool,
    ) -> Result<(Response<'_>, Rc<AccessKey>), Failure> {
        let S3Config { bucket, prefix, endpoint, region, is_path_style, .. } = &*self.config;
        let key = self.credentials.key().await?;
        let path = match (is_path_style, call.key) {
            (true, Some(key)) => format!("/{bucket}/{prefix}{key}"),
            (true, None) => format!("/{bucket}"),
            (false, Some(key)) => format!("/{prefix}{key}"),
            (false, None) => "/".to_owned(),
        };
        // Every body has a signed checksum header, so hashing it again would protect little.
        let payload = if call.body.is_empty() {
            signing::sha256_hex(&[])
        } else {
            "UNSIGNED-PAYLOAD".to_owned()
        };
        let mut headers = call.headers.clone();
        if call.method == "PUT" {
            headers.extend(self.config.encryption.iter().cloned());
        }
        headers.push(("host", endpoint.authority()));
        headers.push((PAYLOAD_HEADER, payload));
        headers.push((DATE_HEADER, signing::timestamp(clock::unix_ms())));
        headers.extend(key.session_token.clone().map(|token| ("x-amz-security-token", token)));
        headers.sort_unstable();
        let Call { method, query, body, .. } = call;
        let unsigned = Unsigned { method, path: &path, query, headers: &headers };
        let authorization = signing::authorization(&unsigned, &key, region);
        headers.push(("authorization", authorization));

        let target = if query.is_empty() { path } else { format!("{path}?{query}") };
        let request = Request { method, target: &target, headers: &headers, body, may_reuse };
        let mut response = Box::pin(self.client.send(&request)).await?;
        if response.head.status < 300 {
            return Ok((response, key));
        }
        let body = response.body(DOCUMENT_BYTES_MAX).await?;
        let mut rejection = Rejection::parse(&response.head, &body, &key);
        rejection.is_upload = call.method == "PUT";
        let mut failure = rejection.explain(bucket, region);
        if failure.kind == ErrorKind::NotFound && call.key.is_none() {
            let reason =
                "the store took the bucket for a key; check weir.remote.storage.path.style";
            return Err(Failure::lasting(ErrorKind::Denied, reason));
        }
        failure.is_transient |=
            rejection.blames_credentials() && self.credentials.on_rejected(&key);
        Err(failure)
    }

    async fn write(&self, call: &Call<'_>, may_reuse: bool) -> Result<Version, Failure> {
        let (mut response, signer) = self.send(call, may_reuse).await?;
        let body = response.body(DOCUMENT_BYTES_MAX).await?;
        if Document::parse(&body).is_some_and(|document| document.root() == "Error") {
            return Err(self.unexpected(&response, &body, &signer));
        }
        self.version_of(&response, &body, &signer)
    }

    async fn document(
        &self,
        call: &Call<'_>,
        may_reuse: bool,
        root: &str,
    ) -> Result<(Document, Response<'_>, Rc<AccessKey>), Failure> {
        let (mut response, signer) = self.send(call, may_reuse).await?;
        let body = response.body(DOCUMENT_BYTES_MAX).await?;
        let document = Document::parse(&body).filter(|document| document.root() == root);
        let document = document.ok_or_else(|| self.unexpected(&response, &body, &signer))?;
        Ok((document, response, signer))
    }

    /// An object always has an ETag, which distinguishes it from an error document with status 200.
    fn version_of(
        &self,
        response: &Response<'_>,
        body: &[u8],
        signer: &AccessKey,
    ) -> Result<Version, Failure> {
        let etag = response.head.headers.get("etag").filter(|etag| signing::is_token(etag));
        etag.map(|etag| Version(etag.to_owned()))
            .ok_or_else(|| self.unexpected(response, body, signer))
    }

    fn unexpected(&self, response: &Response<'_>, body: &[u8], signer: &AccessKey) -> Failure {
        let failure = Rejection::parse(&response.head, body, signer)
            .explain(&self.config.bucket, &self.config.region);
        Failure { reason: format!("the response lacks the result; {}", failure.reason), ..failure }
    }
}

fn check_range(response: &Response<'_>, from: u64, end: u64) -> Result<(), Failure> {
    let head = &response.head;
    let numbers = |range: &str| {
        let (first, rest) = range.strip_prefix("bytes ")?.split_once('-')?;
        Some((first.parse::<u64>().ok()?, rest.split_once('/')?.0.parse::<u64>().ok()?))
    };
    let is_whole =
        from == 0 && head.framing == Framing::Length(end) && head.headers.get("etag").is_some();
    match (head.status, head.headers.get("content-range").and_then(numbers)) {
        (206, Some((first, last))) if first == from && last == end - 1 => Ok(()),
        (206, Some((first, last))) if first == from && last < end => Err(Failure::too_short()),
        (200, None) if is_whole => Ok(()),
        _ => Err(Failure::transient("the store did not respond with the requested range")),
    }
}

async fn read_parts(
    response: &mut Response<'_>,
    lengths: &[usize],
    buffers: Option<&SpareChunks>,
) -> Result<Vec<SharedBytes>, Failure> {
    let mismatch =
        || Failure::transient("the length of the response differs from that of the range");
    let (mut parts, mut pending) = (Vec::with_capacity(lengths.len()), None);
    for &length in lengths {
        let mut part = match buffers {
            Some(buffers) => buffers.take(length.max(1)),
            None => ChunkWriter::to_fill(length.max(1)),
        };
        if pending.is_none() && response.can_receive_whole(length) {
            parts.push(response.whole(part, length).await?);
            continue;
        }
        while part.filled() < length {
            let piece = match pending.take() {
                Some(piece) => piece,
                None => response.piece().await?.ok_or_else(mismatch)?,
            };
            let taken = part.append(&piece[..piece.len().min(length - part.filled())]);
            pending = (taken < piece.len()).then(|| piece.slice(taken..piece.len()));
        }
        parts.push(part.share(0..length));
    }
    if pending.is_some() || response.piece().await?.is_some() {
        return Err(mismatch());
    }
    Ok(parts)
}
