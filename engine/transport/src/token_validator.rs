//! Validates a listener's OAUTHBEARER tokens against the latest usable key set.
//!
//! One fetcher replaces the keys, and the shards read them. The lock protects only the exchange of
//! a pointer, and is taken only when a client authenticates.
#![allow(clippy::disallowed_types)]

use crate::ssl_settings::{Properties, get};
use auth::oauth::{KeySet, KeySetError, Rejection, TokenRules, ValidToken, is_key_missing};
use runtime::{clock, timer};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The minimum time between two fetches of the OAuth key set (JWKS) that tokens with an unknown
/// signing key cause.
pub const UNKNOWN_KEY_FETCH_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time that an authentication waits for the OAuth key set (JWKS) to be fetched again,
/// if its token names an unknown signing key.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(8);
const FETCH_POLL: Duration = Duration::from_millis(50);

/// Validates the OAUTHBEARER tokens of one listener. It holds the rules for their claims and the
/// identity provider's current signing keys.
pub struct TokenValidator {
    rules: TokenRules,
    keys: Mutex<Arc<KeySet>>,
    /// Whether a fetch has ever returned a usable key.
    has_had_keys: AtomicBool,
    /// Whether a token has named an unknown key since the last fetch started.
    is_fetch_wanted: AtomicBool,
    fetches_started: AtomicU64,
    fetches_finished: AtomicU64,
    fetches_failed: AtomicU64,
}

impl TokenValidator {
    /// Reads the `sasl.oauthbearer.*` settings. The validator has no keys yet.
    pub(crate) fn of(settings: &Properties) -> Result<Self, String> {
        let text = |name: &str| get(settings, &format!("sasl.oauthbearer.{name}"));
        if text("jwks.endpoint.url").is_none() {
            return Err("OAUTHBEARER accepts only signed tokens; set \
                        sasl.oauthbearer.jwks.endpoint.url to the identity provider's key set"
                .to_owned());
        }
        let audiences =
            text("expected.audience").unwrap_or_default().split(',').map(properties::trim);
        let skew_s = text("clock.skew.seconds").and_then(|text| text.parse::<u32>().ok());
        let rules = TokenRules {
            audiences: audiences.filter(|one| !one.is_empty()).map(str::to_owned).collect(),
            issuer: text("expected.issuer").map(str::to_owned),
            subject_claim: text("sub.claim.name").unwrap_or("sub").to_owned(),
            scope_claim: text("scope.claim.name").unwrap_or("scope").to_owned(),
            clock_skew_ms: i64::from(skew_s.unwrap_or(30)) * 1000,
        };
        let checks =
            [("audience", !rules.audiences.is_empty()), ("issuer", rules.issuer.is_some())];
        for (party, is_checked) in checks {
            if !is_checked && text(&format!("allow.unverified.{party}")) != Some("true") {
                return Err(format!(
                    "OAUTHBEARER needs the {party} of its tokens; set \
                     sasl.oauthbearer.expected.{party}, or accept any {party} with \
                     sasl.oauthbearer.allow.unverified.{party}=true"
                ));
            }
        }
        Ok(Self {
            rules,
            keys: Mutex::default(),
            has_had_keys: AtomicBool::new(false),
            is_fetch_wanted: AtomicBool::new(false),
            fetches_started: AtomicU64::new(0),
            fetches_finished: AtomicU64::new(0),
            fetches_failed: AtomicU64::new(0),
        })
    }

    /// The keys in use.
    #[must_use]
    pub fn keys(&self) -> Arc<KeySet> {
        Arc::clone(&self.keys.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn has_had_keys(&self) -> bool {
        self.has_had_keys.load(SeqCst)
    }

    pub(crate) fn validate(&self, token: &str) -> Result<ValidToken, Rejection> {
        self.rules.validate(token, &self.keys(), clock::unix_ms())
    }

    /// If the token's key is unknown, requests a fetch and waits for it. Clients treat a rejection
    /// as fatal, so the first token of a rotated key must not be rejected.
    pub(crate) async fn wait_for_key(&self, token: &str) {
        // A fetch that has already started may have missed the key.
        let (started, mut seen) = (self.fetches_started.load(SeqCst), self.fetches());
        if !is_key_missing(token, &self.keys()) {
            return;
        }
        self.is_fetch_wanted.store(true, SeqCst);
        let deadline = clock::now() + FETCH_WAIT_MAX;
        while seen <= started && clock::now() < deadline {
            timer::sleep(FETCH_POLL).await;
            let previous = std::mem::replace(&mut seen, self.fetches());
            if seen != previous && !is_key_missing(token, &self.keys()) {
                return;
            }
        }
    }

    /// Whether a token with an unknown key waits for a fetch.
    #[must_use]
    pub fn is_fetch_wanted(&self) -> bool {
        self.is_fetch_wanted.load(SeqCst)
    }

    /// Replaces the keys with the result of `fetch`. Only one task may call this.
    ///
    /// # Errors
    /// The fetch failed, and the previous keys stay in use; or the provider publishes no usable
    /// key, and the listener has none either.
    pub async fn refresh(
        &self,
        fetch: impl Future<Output = Result<KeySet, KeySetError>>,
    ) -> Result<(), String> {
        self.is_fetch_wanted.store(false, SeqCst);
        self.fetches_started.fetch_add(1, SeqCst);
        let (keys, result) = match fetch.await {
            Ok(keys) => (Some(keys), Ok(())),
            Err(KeySetError::NoUsableKey(why)) => (Some(KeySet::default()), Err(why)),
            Err(KeySetError::Unavailable(why)) => (None, Err(why)),
        };
        if let Some(keys) = keys {
            *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
        }
        self.has_had_keys.fetch_or(result.is_ok(), SeqCst);
        self.fetches_failed.fetch_add(u64::from(result.is_err()), SeqCst);
        self.fetches_finished.fetch_add(1, SeqCst);
        result
    }

    /// The number of finished fetches, including the failed ones.
    #[must_use]
    pub fn fetches(&self) -> u64 {
        self.fetches_finished.load(SeqCst)
    }

    /// The number of failed fetches.
    #[must_use]
    pub fn failed_fetches(&self) -> u64 {
        self.fetches_failed.load(SeqCst)
    }
}
