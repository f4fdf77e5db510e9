//! The JSON routes under `/api/`, which provide everything that the page shows.
//!
//! In: a request that passed the guard. Out: JSON. Never: an offset as a JSON number, because
//! JavaScript would round it.

mod acls;
mod cluster;
mod commands;
mod fields;
mod groups;
mod outdated;
mod preview;
mod quotas;
mod records;
mod settings;
mod topics;

use super::http::{Failure, Request, Response, Status, json_response};
use super::state::Console;
use serde_json::{Value, json};

pub(super) async fn respond(console: &Console, request: &Request) -> Response {
    let result = match request.path.as_str() {
        "/api/export" => return records::export(console, request).await.unwrap_or_else(Into::into),
        "/api/records" => records::page(console, request).await,
        "/api/acls" => acls::list(console, request).await,
        "/api/settings" => settings::describe(console, request).await,
        "/api/quotas" => request.allow_only(&[]).map(|()| quotas::list(console)),
        _ => from_sample(console, request),
    };
    let (status, mut body) = match result {
        Ok(body) => (Status::Ok, body),
        Err(failure) => (failure.status, json!({ "error": failure.message })),
    };
    body["status"] = connection_status(console);
    json_response(status, &body)
}

/// The routes that show the last sample.
fn from_sample(console: &Console, request: &Request) -> Result<Value, Failure> {
    let name = || request.allow_only(&["name"]).and_then(|()| request.required("name"));
    let id = || request.allow_only(&["id"]).and_then(|()| request.number("id"));
    let mut body = match request.path.as_str() {
        "/api/cluster" => request.allow_only(&[]).map(|()| cluster::overview(console)),
        "/api/broker" => cluster::broker(console, id()?),
        "/api/topics" => request.allow_only(&[]).map(|()| topics::list(console)),
        "/api/topic" => topics::describe(console, name()?),
        "/api/groups" => request.allow_only(&[]).map(|()| groups::list(console)),
        "/api/group" => groups::describe(console, name()?),
        _ => Err(Failure::new(Status::NotFound, "The console has no such path.")),
    }?;
    if console.is_outdated() {
        outdated::forget_state(&mut body);
    }
    Ok(body)
}

fn connection_status(console: &Console) -> Value {
    let sampled_at_ms = console.snapshot.borrow().as_ref().map(|snapshot| snapshot.time_ms);
    let error = console.error.borrow().clone();
    let state = match (&error, sampled_at_ms) {
        (Some(_), _) => "unreachable",
        (None, Some(_)) if console.is_outdated() => "outdated",
        (None, Some(_)) => "connected",
        (None, None) => "connecting",
    };
    json!({
        "state": state,
        "error": error,
        "bootstrap_server": console.bootstrap,
        "sampled_at_ms": sampled_at_ms,
        "interval_ms": console.interval.as_millis() as u64,
    })
}
