//! Parses the client's first OAUTHBEARER message (RFC 7628, section 3.1).

/// `sasl.server.max.receive.size` does not apply to re-authentication, so the parser has a limit.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The client's first message. Extensions are dropped, because nothing validates them (KIP-342).
pub struct InitialResponse<'m> {
    /// The identity that the client wants to act as, if it names one.
    pub authorization_id: Option<String>,
    /// The bearer token.
    pub token: &'m str,
}

impl<'m> InitialResponse<'m> {
    /// Returns `None` for a malformed message.
    #[must_use]
    pub fn parse(message: &'m [u8]) -> Option<Self> {
        let text = str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)?;
        let (header, pairs) = text.strip_suffix("\x01\x01")?.split_once('\x01')?;
        let authorization_id = match header.strip_prefix("n,")?.strip_suffix(',')? {
            "" => None,
            named => Some(named.strip_prefix("a=")?.replace("=2C", ",").replace("=3D", "=")),
        };
        let mut auth = None;
        for pair in pairs.split('\x01') {
            let (key, value) = pair.split_once('=')?;
            if key == "auth" && auth.replace(value).is_some() {
                return None;
            }
        }
        let (scheme, token) = auth?.split_once(' ')?;
        let token = token.trim_start_matches(' ');
        (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(Self {
            authorization_id: authorization_id.filter(|id| !id.is_empty()),
            token,
        })
    }
}
