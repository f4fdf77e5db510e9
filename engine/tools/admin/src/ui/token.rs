//! The token that a request must present if the console listens beyond loopback.
//!
//! A browser sends it as the password of HTTP Basic authentication, and so only to this origin.

use super::http::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::path::Path;

const VARIABLE: &str = "WEIR_UI_TOKEN";
const LENGTH_MIN: usize = 16;

pub(super) struct Token {
    pub(super) text: String,
    /// The console has chosen the token, and must print it.
    pub(super) is_generated: bool,
}

impl Token {
    /// The token of `--token-file` or the environment, or a random one if one `is_required`.
    pub(super) fn select(file: Option<&Path>, is_required: bool) -> Result<Option<Self>, String> {
        let (source, text) =
            match (file, std::env::var_os(VARIABLE).filter(|text| !text.is_empty())) {
                (Some(path), _) => {
                    let failed = |why: String| format!("--token-file {}: {why}", path.display());
                    ("--token-file", properties::text_file::read(path).map_err(failed)?)
                }
                (None, Some(text)) => (VARIABLE, text.to_string_lossy().into_owned()),
                (None, None) => {
                    let text =
                        [(); 2].map(|()| format!("{:016x}", runtime::random::seed())).concat();
                    return Ok(is_required.then_some(Self { text, is_generated: true }));
                }
            };
        let text = text.trim().to_owned();
        if text.len() < LENGTH_MIN || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!(
                "{source} must hold at least {LENGTH_MIN} ASCII characters without spaces; \
                 `openssl rand -hex 16` prints such a token"
            ));
        }
        Ok(Some(Self { text, is_generated: false }))
    }

    /// Whether the request has the token as a bearer token, or as the password of any user.
    pub(super) fn is_in(&self, request: &Request) -> bool {
        let presented = request.headers("authorization").next().and_then(|header| {
            let (scheme, credentials) = header.split_once(' ')?;
            match scheme.to_ascii_lowercase().as_str() {
                "bearer" => Some(credentials.trim().to_owned()),
                "basic" => {
                    let pair = String::from_utf8(STANDARD.decode(credentials.trim()).ok()?).ok()?;
                    Some(pair.split_once(':')?.1.to_owned())
                }
                _ => None,
            }
        });
        // The time of the comparison does not depend on the position of the first difference.
        presented.filter(|text| text.len() == self.text.len()).is_some_and(|text| {
            let differences = text.bytes().zip(self.text.bytes()).map(|(a, b)| a ^ b);
            differences.fold(0, |all, one| std::hint::black_box(all | one)) == 0
        })
    }
}
