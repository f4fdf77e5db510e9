//! Registers the payload's schema with a schema registry (`--schema-registry`).

use crate::exit::Failure;
use crate::load::payload::PayloadKind;
use crate::options::args::Args;
use http::HttpRequest;
use model::text::redacted;

/// The subject under which the schema of a topic's values is registered.
pub(super) fn subject(topic: &str) -> String {
    format!("{topic}-value")
}

/// Registers the payload's schema for each topic, as a producer's serializer does, and returns the
/// schema ID.
pub(super) async fn register(args: &Args, topics: &[String]) -> Result<Option<u32>, Failure> {
    let (Some(url), PayloadKind::Document(format)) = (&args.schema_registry, &args.payload) else {
        return Ok(None);
    };
    let request = HttpRequest::post(url, "application/json", format.registration());
    let request = request.and_then(|request| args.client().security.to_registry(request));
    let request = request.map_err(|why| Failure::usage(format!("--schema-registry: {why}")))?;
    let mut id = None;
    for topic in topics {
        let path = format!("/subjects/{}/versions", subject(topic));
        let named = |why: String| {
            Failure::unreachable(format!("--schema-registry {}: {path}: {why}", redacted(url)))
        };
        let response =
            request.clone().path(&path).send().await.map_err(|why| named(why.message))?;
        let read: Option<serde_json::Value> = serde_json::from_str(&response).ok();
        let found = read.and_then(|response| u32::try_from(response["id"].as_u64()?).ok());
        id = Some(found.ok_or_else(|| named("the response has no schema id".to_owned()))?);
    }
    Ok(id)
}
