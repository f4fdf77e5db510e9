//! Serves the console's page and its API, with the headers that confine the page.

use super::http::{Failure, Request, Response, Status};
use super::state::Console;
use super::{api, assets, guard};
use http::incoming::Received;
use http::server::{self, InvalidRequest, Options};
use runtime::socket::Listener;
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
        Ok(request) => route(&console, &request.into()).await,
        Err(invalid) => Failure::from(invalid).into(),
    };
    response.headers.extend(COMMON_HEADERS.map(|(name, value)| (name, value.to_owned())));
    if response.status == Status::Unauthorized {
        response.headers.push(("WWW-Authenticate", r#"Basic realm="Weir console""#.to_owned()));
    }
    response
}

async fn route(console: &Console, request: &Request) -> Response {
    if let Err(failure) = guard::check(request, console.token.as_ref()) {
        return failure.into();
    }
    match assets::find(&request.path) {
        Some((content_type, content)) => {
            Response::new(Status::Ok, content_type, content.to_owned())
        }
        None => api::respond(console, request).await,
    }
}
