//! Shares one OAUTHBEARER token or AWS access key among all connections and threads of a client,
//! and renews it.
//!
//! A renewal runs in a task of its own, so a request that times out does not cancel it. The lock
//! is never held during I/O.
#![allow(clippy::disallowed_types)]

use runtime::clock::{self, Nanos};
use runtime::timer;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A token is renewed after this share of its lifetime, as in Kafka's clients.
const RENEWED_AFTER: f64 = 0.8;
/// A caller that could use the old token waits only this long for a new one.
const RENEWAL_WAIT: Duration = Duration::from_millis(250);
/// Another caller takes over after this time, because the first one's event loop may be idle.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(25);
const POLL: Duration = Duration::from_millis(5);
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A token that a broker rejects is replaced once it has this age.
const REJECTED_AGE_MIN: Duration = Duration::from_secs(5);

/// A token and the time for which it is valid.
pub(crate) struct Issued<T = String> {
    pub(crate) token: T,
    pub(crate) lifetime: Duration,
}

#[derive(Clone, Default)]
pub(crate) struct TokenCache<T = String>(Arc<Mutex<State<T>>>);

#[derive(Default)]
struct State<T> {
    token: T,
    received_at: Nanos,
    expires_at: Nanos,
    /// The start of the next renewal, or of the next attempt after a failure.
    renew_at: Nanos,
    /// The deadline of the renewal in progress.
    renewing_until: Nanos,
    /// The cause of the last renewal's failure, and the backoff that followed it.
    failure: Option<(String, Duration)>,
}

/// Marks a renewal as finished, also if its task is dropped with its runtime.
struct Renewal<T>(TokenCache<T>);

impl<T> Drop for Renewal<T> {
    fn drop(&mut self) {
        self.0.state().renewing_until = Nanos(0);
    }
}

impl<T> State<T> {
    fn record(&mut self, result: Result<Issued<T>, String>, now: Nanos) {
        match result {
            Ok(Issued { token, lifetime }) => {
                (self.token, self.received_at, self.failure) = (token, now, None);
                self.expires_at = now + lifetime;
                self.renew_at = now + lifetime.mul_f64(RENEWED_AFTER);
            }
            Err(why) => {
                let doubled = self.failure.as_ref().map(|(_, backoff)| *backoff * 2);
                let backoff = doubled.unwrap_or(BACKOFF_FIRST).min(BACKOFF_MAX);
                (self.renew_at, self.failure) = (now + backoff, Some((why, backoff)));
            }
        }
    }
}

impl<T> TokenCache<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a valid token. If one is due, `fetch` gets it; until then the old one serves.
    pub(crate) async fn get<F>(&self, fetch: impl Fn() -> F) -> Result<T, String>
    where
        T: Clone + 'static,
        F: Future<Output = Result<Issued<T>, String>> + 'static,
    {
        let patient_until = clock::now() + RENEWAL_WAIT;
        loop {
            let now = clock::now();
            let is_due = {
                let mut state = self.state();
                let (is_renewing, is_valid) = (now < state.renewing_until, now < state.expires_at);
                let is_due = !is_renewing && now >= state.renew_at;
                let is_settled = !is_renewing && !is_due;
                match &state.failure {
                    _ if is_valid && (is_settled || now >= patient_until) => {
                        return Ok(state.token.clone());
                    }
                    Some((why, _)) if is_settled => return Err(why.clone()),
                    _ if is_due => state.renewing_until = now + RENEWAL_TIMEOUT,
                    _ => {}
                }
                is_due
            };
            if is_due {
                let (renewal, fetching) = (Renewal(self.clone()), fetch());
                runtime::spawn(async move {
                    let result = fetching.await;
                    renewal.0.state().record(result, clock::now());
                    drop(renewal);
                });
            }
            timer::sleep(POLL).await;
        }
    }

    /// Why the last renewal failed, if it did.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.as_ref().map(|(why, _)| why.clone())
    }

    /// Renews the token early, because the provider may have withdrawn its key.
    pub(crate) fn on_rejected(&self) {
        let mut state = self.state();
        if state.failure.is_none() {
            state.renew_at = state.renew_at.min(state.received_at + REJECTED_AGE_MIN);
        }
    }
}

impl TokenCache {
    /// The latest token, even if its lifetime is over.
    pub(crate) fn last_token(&self) -> Option<String> {
        Some(self.state().token.clone()).filter(|token| !token.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};
    use std::cell::Cell;
    use std::rc::Rc;

    #[derive(Default)]
    struct Provider {
        requests: Cell<u32>,
        is_down: Cell<bool>,
        delay: Cell<Duration>,
    }

    async fn issue(provider: Rc<Provider>) -> Result<Issued, String> {
        provider.requests.set(provider.requests.get() + 1);
        timer::sleep(provider.delay.get()).await;
        let (token, lifetime) = (provider.requests.get().to_string(), Duration::from_secs(100));
        if provider.is_down.get() { Err("down".to_owned()) } else { Ok(Issued { token, lifetime }) }
    }

    #[test]
    fn a_token_is_shared_renewed_early_and_kept_while_the_provider_is_down() {
        let runtime = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let done = runtime.block_on(async {
            let (cache, provider) = (TokenCache::default(), Rc::new(Provider::default()));
            let get = || cache.get(|| issue(Rc::clone(&provider)));
            let sleep = |seconds| timer::sleep(Duration::from_secs(seconds));
            let token = |text: &str| Ok(text.to_owned());
            provider.delay.set(Duration::from_secs(2));
            let impatient = timer::before(Some(clock::now() + Duration::from_secs(1)), get());
            assert_eq!(impatient.await, None);
            assert_eq!(runtime::both(get(), get()).await, (token("1"), token("1")));
            sleep(81).await;
            assert_eq!(get().await, token("1"), "a slow provider does not delay the caller");
            sleep(2).await;
            assert_eq!(get().await, token("2"));
            provider.delay.take();
            cache.on_rejected();
            assert_eq!(get().await, token("2"));
            sleep(5).await;
            assert_eq!(get().await, token("3"));
            provider.is_down.set(true);
            sleep(81).await;
            assert_eq!((get().await, cache.failure()), (token("3"), Some("down".to_owned())));
            sleep(20).await;
            for _ in 0..100 {
                assert_eq!(get().await, Err("down".to_owned()));
            }
            assert_eq!(provider.requests.get(), 5, "failures back off");
            provider.is_down.set(false);
            sleep(1).await;
            assert_eq!((get().await, cache.failure()), (token("6"), None));
        });
        done.unwrap();
    }
}
