//! Fetches schemas from a registry with Confluent's API, and caches them and the failures.
//!
//! A schema ID is unique only within a context. The registry finds the context by the subject.

use crate::pool::{Definition, Pool};
use crate::source::{Source, Sources};
use http::{HttpRequest, percent_encoded};
use runtime::clock::{self, Nanos};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The time for one schema with all its references.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A failure is repeated from the cache for this time, so that it does not delay every record.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// The limit of the responses for one schema with all its references.
const SCHEMA_BYTES_MAX: usize = 1 << 20;
const REFERENCES_MAX: usize = 100;
/// The cache is emptied at this number of entries, or this number of bytes of their responses.
const CACHED_MAX: usize = 256;
const CACHED_BYTES_MAX: usize = 4 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    schema: String,
    /// Outside the default context, this has the form `:.CONTEXT:NAME`.
    subject: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// A failed request.
struct Failure {
    why: String,
    /// Whether the registry has responded that it does not serve this request.
    is_refusal: bool,
}

/// A schema, or the reason why there is none.
type Lookup = Result<Rc<Definition>, String>;

struct Entry {
    schema: Lookup,
    bytes: usize,
    /// Only a failure expires, because the schema of an ID never changes.
    expires: Option<Nanos>,
}

/// A client of one schema registry. It only reads.
pub struct Registry {
    request: HttpRequest,
    cache: RefCell<BTreeMap<(u32, Rc<str>), Entry>>,
    /// Why the registry last failed as a whole, and until when no request is sent to it.
    outage: RefCell<Option<(String, Nanos)>>,
    pub(crate) pool: Pool,
}

/// The progress of fetching one schema and its references.
struct Fetch {
    deadline: Nanos,
    bytes: usize,
    seen: BTreeSet<String>,
    references: Vec<Source>,
}

impl Registry {
    /// `request` has the registry's URL, and its TLS and proxy settings.
    #[must_use]
    pub fn new(request: HttpRequest) -> Self {
        let request = request.response_bytes_max(SCHEMA_BYTES_MAX);
        let (cache, outage, pool) = Default::default();
        Self { request, cache, outage, pool }
    }

    /// The result of a lookup, if it needs no request.
    pub(crate) fn cached(&self, subject: &Rc<str>, id: u32) -> Option<Lookup> {
        let is_current = |entry: &&Entry| entry.expires.is_none_or(|at| clock::now() < at);
        if let Some(entry) = self.cache.borrow().get(&(id, Rc::clone(subject))).filter(is_current) {
            return Some(entry.schema.clone());
        }
        let outage = self.outage.borrow();
        outage.as_ref().filter(|(_, until)| clock::now() < *until).map(|(why, _)| Err(why.clone()))
    }

    /// Requests a schema, and caches the result.
    pub(crate) async fn fetch(&self, subject: &Rc<str>, id: u32) -> Lookup {
        let (seen, references) = Default::default();
        let mut fetch = Fetch { deadline: clock::now() + TIMEOUT, bytes: 0, seen, references };
        let schema = self
            .load(subject, id, &mut fetch)
            .await
            .map(Rc::new)
            .map_err(|why| format!("{why:.400}"));
        let mut cache = self.cache.borrow_mut();
        if cache.len() >= CACHED_MAX {
            cache.retain(|_, entry| entry.schema.is_ok());
        }
        let bytes: usize = cache.values().map(|entry| entry.bytes).sum();
        if cache.len() >= CACHED_MAX || bytes > CACHED_BYTES_MAX {
            cache.clear();
        }
        let expires = schema.is_err().then(|| clock::now() + RETRY_AFTER);
        let entry = Entry { schema: schema.clone(), bytes: fetch.bytes, expires };
        cache.insert((id, Rc::clone(subject)), entry);
        schema
    }

    async fn load(&self, subject: &str, id: u32, fetch: &mut Fetch) -> Result<Definition, String> {
        let mut response = self.find(subject, id, fetch).await.map_err(|failure| failure.why)?;
        let kind = response.schema_type.take().unwrap_or_else(|| "AVRO".to_owned());
        if kind != "JSON" {
            self.add_references(&response, fetch).await?;
        }
        let references = std::mem::take(&mut fetch.references);
        self.pool.define(&Sources { kind, text: response.schema, references })
    }

    /// Finds a schema in the context that has `subject`, or else in the default context.
    async fn find(&self, subject: &str, id: u32, fetch: &mut Fetch) -> Result<Response, Failure> {
        let request = |rest: &str| self.request.clone().path(&format!("/schemas/ids/{id}{rest}"));
        let mut response: Response =
            match self.get(request("").query("subject", subject), fetch).await {
                // Under another subject name strategy, the subject is unknown or not authorized.
                Err(failure) if failure.is_refusal => return self.get(request(""), fetch).await,
                response => response?,
            };
        let has_references = response.references.as_ref().is_some_and(|all| !all.is_empty());
        // References need the context, and not every registry returns the subject with the schema.
        if has_references
            && response.subject.is_none()
            && response.schema_type.as_deref() != Some("JSON")
        {
            let listing = request("/subjects").query("subject", subject).query("deleted", "true");
            response.subject = match self.get::<Vec<String>>(listing, fetch).await {
                // The default context applies only if it has the same schema under this ID.
                Err(failure) if failure.is_refusal => {
                    let counted = std::mem::take(&mut fetch.bytes);
                    let default: Response = self.get(request(""), fetch).await?;
                    fetch.bytes = counted;
                    if default.schema != response.schema {
                        let why = format!("its context is unknown: {}", failure.why);
                        return Err(Failure { why, ..failure });
                    }
                    None
                }
                subjects => subjects?.pop(),
            };
        }
        Ok(response)
    }

    async fn add_references(&self, of: &Response, fetch: &mut Fetch) -> Result<(), String> {
        for Reference { name, subject, version } in of.references.iter().flatten() {
            if !fetch.seen.insert(name.clone()) {
                continue;
            }
            if fetch.seen.len() > REFERENCES_MAX {
                return Err(format!("the schema has more than {REFERENCES_MAX} references"));
            }
            let subject = qualify(subject, of.subject.as_deref().unwrap_or_default());
            let path = format!("/subjects/{}/versions/{version}", percent_encoded(&subject));
            let request = self.request.clone().path(&path).query("deleted", "true");
            let failed = |failure: Failure| format!("reference {name}: {}", failure.why);
            let mut response: Response = self.get(request, fetch).await.map_err(failed)?;
            response.subject =
                Some(qualify(response.subject.as_ref().unwrap_or(&subject), &subject));
            Box::pin(self.add_references(&response, fetch)).await?;
            fetch.references.push(Source { name: name.clone(), text: response.schema });
        }
        Ok(())
    }

    async fn get<T: DeserializeOwned>(
        &self,
        request: HttpRequest,
        fetch: &mut Fetch,
    ) -> Result<T, Failure> {
        let left = Duration::from_secs(fetch.deadline.since(clock::now()).div_ceil(1_000_000_000));
        let body = request.timeout(left).send().await.map_err(|failure| {
            if failure.status == Some(404) {
                let why = "the registry does not have this schema".to_owned();
                return Failure { why, is_refusal: true };
            }
            let why = format!("the request to the registry failed: {}", failure.message);
            // Only a failure that cost time holds back the requests for other schemas.
            if failure.status.is_none() && clock::now() + TIMEOUT / 2 >= fetch.deadline {
                let paused =
                    format!("requests pause for {} s, because {why}", RETRY_AFTER.as_secs());
                self.outage.replace(Some((paused, clock::now() + RETRY_AFTER)));
            }
            Failure { why, is_refusal: matches!(failure.status, Some(400 | 403 | 405 | 422 | 501)) }
        })?;
        fetch.bytes += body.len();
        if fetch.bytes > SCHEMA_BYTES_MAX {
            let why =
                format!("the schema and its references exceed {} MiB", SCHEMA_BYTES_MAX >> 20);
            return Err(Failure { why, is_refusal: false });
        }
        serde_json::from_str(&body).map_err(|_| Failure {
            why: "the response is not a schema; check the registry's URL".to_owned(),
            is_refusal: true,
        })
    }
}

/// A subject that names no context is in the context of the subject that refers to it.
fn qualify(subject: &str, referrer: &str) -> String {
    match referrer.strip_prefix(":.").and_then(|rest| rest.split_once(':')) {
        Some((context, _)) if !subject.starts_with(":.") => format!(":.{context}:{subject}"),
        _ => subject.to_owned(),
    }
}
