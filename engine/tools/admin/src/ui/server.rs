//! Serves the console's page and its API, with the headers that confine the page.

use super::http::{Failure, Request, Response, Status, json_response};
use super::state::Console;
use super::{api, assets, guard, token};
use http::incoming::Received;
use http::server::{self, InvalidRequest, Options};
use runtime::socket::Listener;
use serde_json::json;
use std::rc::Rc;
use std::time::Duration;

const SERVER: Options = Options {
    connections_max: 256,
    replaces_busy: false,
    // Browsers send the cookies of every other program on localhost, so this limit is generous.
    head_bytes_max: 64 * 1024,
    send_timeout: Duration::from_secs(60),
    on_accept_error: |_| (),
};

/// The page runs only its own scripts, parses no string as markup, and contacts no other server.
const COMMON_HEADERS: [(&str, &str); 6] = [
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Referrer-Policy", "no-referrer"),
    ("Cache-Control", "no-store"),
    ("Allow", "GET, HEAD"),
];

pub(super) async fn run(console: Rc<Console>, listener: Listener) {
    server::serve(&listener, SERVER, move |request| respond(Rc::clone(&console), request)).await;
}

async fn respond(console: Rc<Console>, request: Result<Received, InvalidRequest>) -> Response {
    let mut response = match request {
        Ok(request) => route(&console, &request.into()).await.unwrap_or_else(Into::into),
        Err(invalid) => Failure::from(invalid).into(),
    };
    response.headers.extend(COMMON_HEADERS.map(|(name, value)| (name, value.to_owned())));
    response
}

async fn route(console: &Console, request: &Request) -> Result<Response, Failure> {
    guard::check_method(request)?;
    if let Some((content_type, content)) = assets::find(&request.path) {
        return Ok(Response::new(Status::Ok, content_type, content.to_owned()));
    }
    guard::check_origin(request)?;
    let response = match request.path.as_str() {
        "/api/session" => (console.token.sign_in(request))
            .map(|key| json_response(Status::Ok, &json!({ "key": key }))),
        _ if console.token.is_in(request) => Some(api::respond(console, request).await),
        _ => None,
    };
    Ok(response.unwrap_or_else(|| {
        let why = "The console needs its token, as a bearer token or as the password of any user.";
        let mut refusal = Response::from(Failure::new(Status::Unauthorized, why));
        refusal.headers.push(("WWW-Authenticate", token::challenge(request).to_owned()));
        refusal
    }))
}
