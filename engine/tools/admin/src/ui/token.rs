//! The secrets that give access to the console's API.
//!
//! A script presents the token. A browser signs in, with the token or with the code in the printed
//! address, and then presents a session key. An address stays in the browser's history and in the
//! process list, so its code works only once. The browser keeps its key after the console has
//! released its port, so the key is valid only for this process.

use super::http::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::cell::Cell;
use std::io::IsTerminal;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

const VARIABLE: &str = "WEIR_UI_TOKEN";
const LENGTH_MIN: usize = 16;

pub(super) struct Token {
    text: String,
    /// The console has chosen the token, and must print it.
    is_generated: bool,
    sign_in_code: String,
    is_code_used: Cell<bool>,
    session_key: String,
}

/// 128 bits from the kernel's secure generator.
fn secret() -> String {
    [(); 2].map(|()| format!("{:016x}", runtime::random::seed())).concat()
}

impl Token {
    pub(super) fn generate() -> Self {
        Self {
            text: secret(),
            is_generated: true,
            sign_in_code: secret(),
            is_code_used: Cell::new(false),
            session_key: secret(),
        }
    }

    /// The token of `--token-file` or the environment, or else a random one.
    pub(super) fn select(file: Option<&Path>) -> Result<Self, String> {
        let (source, text) =
            match (file, std::env::var_os(VARIABLE).filter(|text| !text.is_empty())) {
                (Some(path), _) => {
                    let failed = |why: String| format!("--token-file {}: {why}", path.display());
                    ("--token-file", properties::text_file::read(path).map_err(failed)?)
                }
                (None, Some(text)) => (VARIABLE, text.to_string_lossy().into_owned()),
                (None, None) => return Ok(Self::generate()),
            };
        let text = text.trim().to_owned();
        if text.len() < LENGTH_MIN || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!(
                "{source} must hold at least {LENGTH_MIN} ASCII characters without spaces; \
                 `openssl rand -hex 16` prints such a token"
            ));
        }
        Ok(Self { text, is_generated: false, ..Self::generate() })
    }

    /// The lines for standard output. If the operator has chosen the token, a log gets no secret.
    pub(super) fn invitation(&self, mut address: SocketAddr) -> String {
        match address {
            _ if !address.ip().is_unspecified() => {}
            SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        }
        let start = format!("The console is at http://{address}/");
        let once = format!(
            "{start}#sign-in={}\nThis address signs in one browser. Other browsers and scripts use",
            self.sign_in_code
        );
        match (self.is_generated, std::io::stdout().is_terminal()) {
            (true, _) => format!("{once} the token: {}\n", self.text),
            (false, true) => format!("{once} your token.\n"),
            (false, false) => format!("{start}\nSign in with your token.\n"),
        }
    }

    /// Whether the request has the token or the session key.
    pub(super) fn is_in(&self, request: &Request) -> bool {
        presents(request, &self.text) || presents(request, &self.session_key)
    }

    /// Returns the session key if the request has the token or the unused sign-in code.
    pub(super) fn sign_in(&self, request: &Request) -> Option<&str> {
        let has_code = presents(request, &self.sign_in_code) && !self.is_code_used.replace(true);
        (has_code || self.is_in(request)).then_some(&self.session_key)
    }
}

/// The scheme of the `Authorization` header in lower case, and its credentials.
fn authorization(request: &Request) -> Option<(String, &str)> {
    let header = request.headers("authorization").next()?;
    let (scheme, credentials) = header.split_once(' ').unwrap_or((header, ""));
    Some((scheme.to_ascii_lowercase(), credentials.trim()))
}

/// The `WWW-Authenticate` header of a refusal. The page always uses the scheme Bearer, for which
/// the browser opens no dialog of its own.
pub(super) fn challenge(request: &Request) -> &'static str {
    match authorization(request).is_some_and(|(scheme, _)| scheme == "bearer") {
        true => r#"Bearer realm="Weir console""#,
        false => r#"Basic realm="Weir console""#,
    }
}

/// Whether the request has the secret as a bearer token, or as the password of any user.
fn presents(request: &Request, secret: &str) -> bool {
    let presented = authorization(request).and_then(|(scheme, credentials)| match &*scheme {
        "bearer" => Some(credentials.to_owned()),
        "basic" => {
            let pair = String::from_utf8(STANDARD.decode(credentials).ok()?).ok()?;
            Some(pair.split_once(':')?.1.to_owned())
        }
        _ => None,
    });
    // The time of the comparison does not depend on the position of the first difference.
    presented.filter(|text| text.len() == secret.len()).is_some_and(|text| {
        let differences = text.bytes().zip(secret.bytes()).map(|(a, b)| a ^ b);
        differences.fold(0, |all, one| std::hint::black_box(all | one)) == 0
    })
}
