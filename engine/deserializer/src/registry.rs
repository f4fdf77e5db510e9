//! Fetches schemas from a registry with Confluent's API, and caches them and the failures.

use crate::schema::Schema;
use crate::source::Source;
use http::{HttpRequest, percent_encoded};
use runtime::clock::{self, Nanos};
use serde::Deserialize;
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
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

struct Entry {
    schema: Result<Rc<Schema>, String>,
    bytes: usize,
    /// Only a failure expires, because the schema of an ID never changes.
    expires: Option<Nanos>,
}

/// A client of one schema registry. It only reads.
pub struct Registry {
    request: HttpRequest,
    cache: RefCell<BTreeMap<u32, Entry>>,
    /// Why the registry last failed as a whole, and until when no request is sent to it.
    outage: RefCell<Option<(String, Nanos)>>,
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
        Self { request, cache: RefCell::default(), outage: RefCell::default() }
    }

    pub(crate) async fn schema(&self, id: u32) -> Result<Rc<Schema>, String> {
        let is_current = |entry: &&Entry| entry.expires.is_none_or(|at| clock::now() < at);
        if let Some(entry) = self.cache.borrow().get(&id).filter(is_current) {
            return entry.schema.clone();
        }
        if let Some((why, _)) =
            self.outage.borrow().as_ref().filter(|(_, until)| clock::now() < *until)
        {
            return Err(why.clone());
        }
        let (seen, references) = Default::default();
        let mut fetch = Fetch { deadline: clock::now() + TIMEOUT, bytes: 0, seen, references };
        let schema = self.load(id, &mut fetch).await.map(Rc::new);
        let mut cache = self.cache.borrow_mut();
        if cache.len() >= CACHED_MAX {
            cache.retain(|_, entry| entry.schema.is_ok());
        }
        let bytes: usize = cache.values().map(|entry| entry.bytes).sum();
        if cache.len() >= CACHED_MAX || bytes > CACHED_BYTES_MAX {
            cache.clear();
        }
        let expires = schema.is_err().then(|| clock::now() + RETRY_AFTER);
        cache.insert(id, Entry { schema: schema.clone(), bytes: fetch.bytes, expires });
        schema
    }

    async fn load(&self, id: u32, fetch: &mut Fetch) -> Result<Schema, String> {
        let response =
            self.get(self.request.clone().path(&format!("/schemas/ids/{id}")), fetch).await?;
        let kind = response.schema_type.as_deref().unwrap_or("AVRO");
        if kind != "JSON" {
            self.add_references(&response, fetch).await?;
        }
        Schema::parse(kind, &response.schema, &fetch.references)
    }

    async fn add_references(&self, of: &Response, fetch: &mut Fetch) -> Result<(), String> {
        for Reference { name, subject, version } in of.references.iter().flatten() {
            if !fetch.seen.insert(name.clone()) {
                continue;
            }
            if fetch.seen.len() > REFERENCES_MAX {
                return Err(format!("the schema has more than {REFERENCES_MAX} references"));
            }
            let path = format!("/subjects/{}/versions/{version}", percent_encoded(subject));
            let request = self.request.clone().path(&path).query("deleted", "true");
            let response =
                self.get(request, fetch).await.map_err(|why| format!("reference {name}: {why}"))?;
            Box::pin(self.add_references(&response, fetch)).await?;
            fetch.references.push(Source { name: name.clone(), text: response.schema });
        }
        Ok(())
    }

    async fn get(&self, request: HttpRequest, fetch: &mut Fetch) -> Result<Response, String> {
        let left = Duration::from_secs(fetch.deadline.since(clock::now()).div_ceil(1_000_000_000));
        let body = request.timeout(left).send().await.map_err(|failure| {
            if failure.status == Some(404) {
                return "the registry does not have this schema".to_owned();
            }
            let why = format!("the request to the registry failed: {}", failure.message);
            // Only a failure that cost time holds back the requests for other schemas.
            if failure.status.is_none() && clock::now() + TIMEOUT / 2 >= fetch.deadline {
                let paused =
                    format!("requests pause for {} s, because {why}", RETRY_AFTER.as_secs());
                self.outage.replace(Some((paused, clock::now() + RETRY_AFTER)));
            }
            why
        })?;
        fetch.bytes += body.len();
        if fetch.bytes > SCHEMA_BYTES_MAX {
            return Err(format!(
                "the schema and its references exceed {} MiB",
                SCHEMA_BYTES_MAX >> 20
            ));
        }
        serde_json::from_str(&body)
            .map_err(|_| "the response is not a schema; check the registry's URL".to_owned())
    }
}
