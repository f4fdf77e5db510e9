//! Where each OAUTHBEARER listener gets its key set, and how often.

use auth::jaas::Login;
use client::KeySetSource;
use http::proxy::Proxies;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::token_validator::TokenValidator;

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(super) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// The longest interval between two reads of an OAuth key set (JWKS) that comes from a file. A file
/// is cheap to read, so a change to it takes effect soon.
const FILE_REFRESH_MAX: Duration = Duration::from_secs(5);

/// Where and how often one OAUTHBEARER listener fetches the identity provider's signing keys
/// (JWKS).
#[derive(Clone)]
pub struct KeySetConfig {
    /// The listener's name.
    pub listener: String,
    /// The file or the URL.
    pub source: Arc<KeySetSource>,
    /// The validator that receives each new key set.
    pub validator: Arc<TokenValidator>,
    /// The time between two fetches.
    pub refresh: Duration,
    /// The pause after the first failed fetch, which doubles with each further one.
    pub backoff_first: Duration,
    /// The longest pause after a failed fetch.
    pub backoff_max: Duration,
}

impl std::fmt::Debug for KeySetConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.listener, self.source.url())
    }
}

impl KeySetConfig {
    /// Builds a listener's configuration for fetching the OAuth key set (JWKS). `settings` are
    /// those in force on the listener, and `login` is its OAUTHBEARER JAAS entry.
    pub(super) fn of(
        listener: &str,
        settings: &BTreeMap<String, String>,
        login: &Login,
        validator: Arc<TokenValidator>,
        proxies: Proxies,
    ) -> Result<Self, String> {
        let source = KeySetSource::new(&settings[JWKS_URL], login, proxies)
            .map_err(|why| format!("listener {listener}: {JWKS_URL}: {why}"))?;
        let duration = |name: &str| {
            let ms = settings[&format!("sasl.oauthbearer.jwks.endpoint.{name}")].parse();
            Duration::from_millis(ms.expect("the value was validated"))
        };
        let refresh_max = if source.is_file() { FILE_REFRESH_MAX } else { Duration::MAX };
        Ok(Self {
            listener: listener.to_owned(),
            source: Arc::new(source),
            validator,
            refresh: duration("refresh.ms").min(refresh_max),
            backoff_first: duration("retry.backoff.ms"),
            backoff_max: duration("retry.backoff.max.ms"),
        })
    }
}

/// The OAUTHBEARER entry among a listener's JAAS entries, or an entry without options.
pub(super) fn oauth_login(mut entries: Vec<Login>) -> Login {
    let at = entries.iter().position(|entry| entry.module.ends_with("OAuthBearerLoginModule"));
    let empty = || Login { module: "OAuthBearerLoginModule".to_owned(), options: BTreeMap::new() };
    at.map_or_else(empty, |at| entries.swap_remove(at))
}
