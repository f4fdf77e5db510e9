//! Obtains OAUTHBEARER tokens: from a file, from a token endpoint with client credentials, or as
//! unsecured tokens for testing.

use crate::identity_provider::{
    TRUSTSTORE_SETTINGS, check_allowed, file_of, has_truststore, read_file, tls_settings,
    with_jaas_remedy,
};
use crate::token_cache::{Issued, TokenCache};
use auth::jaas::Login;
use auth::oauth::unverified_expiry_ms;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::proxy::Proxies;
use http::{HttpRequest, basic, percent_encoded};
use model::text::redacted;
use runtime::clock;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use transport::{Service, ServiceTls};

/// The lifetime of a token that does not state one.
const LIFETIME_S: f64 = 300.0;
/// The lifetime of a token from a file, which another program may replace at any time. It is also
/// the least lifetime of any token, which bounds the rate of requests to the provider.
const LIFETIME_MIN_S: f64 = 1.0;
const LIFETIME_MAX_S: f64 = 365.0 * 86_400.0;
/// Twice the size of the largest token that a broker accepts.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
pub(crate) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";

/// Where tokens come from, and the latest one.
pub(crate) struct Tokens {
    source: Arc<Source>,
    pub(crate) cache: TokenCache,
    /// The SASL extensions that are sent with a token (KIP-342).
    pub(crate) extensions: Vec<(String, String)>,
    /// Whether the token file is unusable, and a warning has reported that.
    has_warned: AtomicBool,
}

enum Source {
    /// An unsigned token with these claims.
    Unsecured {
        claims: Vec<(String, Value)>,
        lifetime_s: i64,
    },
    File(PathBuf),
    Endpoint {
        url: String,
        request: Box<HttpRequest>,
        /// The same settings with the system's truststore, for a provider that the request
        /// does not trust.
        system_trust: Option<BTreeMap<String, String>>,
    },
}

impl Tokens {
    /// Configures the token source from the client properties and the JAAS options.
    pub(crate) fn of(login: &Login, properties: &BTreeMap<String, String>) -> Result<Self, String> {
        let extension = |(name, value): (&String, &String)| {
            Some((name.strip_prefix("extension_")?.to_owned(), value.clone()))
        };
        let property = |name: &str| properties.get(name).filter(|value| !value.is_empty()).cloned();
        let url = property(TOKEN_URL);
        url.as_deref()
            .map_or(Ok(()), check_allowed)
            .map_err(|why| format!("{TOKEN_URL}: {why}"))?;
        let source = match (url.as_deref().and_then(file_of), url) {
            (Some(path), _) => Source::File(path),
            (None, None) => Self::unsecured(login)?,
            (None, Some(url)) => {
                let of = |property_name: &str, option: &str| match property(property_name) {
                    Some(value) => Ok(value),
                    None => login.option(option),
                };
                let id = of("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
                let secret =
                    of("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
                let scope = of("sasl.oauthbearer.scope", "scope").ok();
                let scope = scope.map(|scope| format!("&scope={}", percent_encoded(&scope)));
                let form = format!("grant_type=client_credentials{}", scope.unwrap_or_default());
                let request = HttpRequest::post(&url, "application/x-www-form-urlencoded", form);
                let request =
                    request.map_err(|why| format!("sasl.oauthbearer.token.endpoint.url: {why}"))?;
                let header = authorization(&id, &secret, property(URLENCODE).as_deref())?;
                // Java's clients use only the JAAS options, and librdkafka's files have none.
                let own = tls_settings(login);
                let inherited = own.is_empty().then(|| properties.clone());
                let shared = inherited.as_ref().unwrap_or(&own);
                let request =
                    request.with_tls(ServiceTls::new(Service::IdentityProvider(login), shared))?;
                let mut system_trust = inherited.filter(has_truststore);
                if let Some(settings) = &mut system_trust {
                    let is_of_brokers = |name: &str| {
                        TRUSTSTORE_SETTINGS.contains(&name) || name == "ssl.crl.location"
                    };
                    settings.retain(|name, _| !is_of_brokers(name));
                }
                let request = request.authorization(header).response_bytes_max(RESPONSE_BYTES_MAX);
                Source::Endpoint {
                    url: redacted(&url),
                    request: Box::new(request.through(Proxies::of(&property)?)),
                    system_trust,
                }
            }
        };
        Ok(Self {
            source: Arc::new(source),
            cache: TokenCache::default(),
            has_warned: AtomicBool::new(false),
            extensions: login.options.iter().filter_map(extension).collect(),
        })
    }

    fn unsecured(login: &Login) -> Result<Source, String> {
        let mut claims = Vec::new();
        for (name, value) in &login.options {
            if let Some(claim) = name.strip_prefix("unsecuredLoginStringClaim_") {
                claims.push((claim.to_owned(), json!(value)));
            } else if let Some(claim) = name.strip_prefix("unsecuredLoginListClaim_") {
                // The first character is the delimiter.
                let between = value.chars().next().unwrap_or(',');
                let elements: Vec<&str> = value.split(between).skip(1).collect();
                claims.push((claim.to_owned(), json!(elements)));
            } else if let Some(claim) = name.strip_prefix("unsecuredLoginNumberClaim_") {
                let number: f64 =
                    value.parse().map_err(|_| format!("{name}: a number is expected"))?;
                claims.push((claim.to_owned(), json!(number)));
            }
        }
        if claims.is_empty() {
            return Err(
                "OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url, or for a test of Apache Kafka an \
                 unsecured token: unsecuredLoginStringClaim_sub=\"NAME\" in sasl.jaas.config"
                    .to_owned(),
            );
        }
        let lifetime = login.options.get("unsecuredLoginLifetimeSeconds");
        let lifetime_s = lifetime.and_then(|text| text.parse().ok()).unwrap_or(3600);
        Ok(Source::Unsecured { claims, lifetime_s })
    }

    /// Returns a valid token, without blocking the calling thread. While a token file is
    /// unusable, its last token stays in use, and the broker decides whether that has expired.
    pub(crate) async fn token(&self) -> Result<String, String> {
        let result = self.cache.get(|| Arc::clone(&self.source).issue()).await;
        let had_warned = self.has_warned.swap(result.is_err(), Relaxed);
        if let (Err(why), Source::File(_)) = (&result, &*self.source)
            && let Some(token) = self.cache.last_token()
        {
            if !had_warned {
                transport::warn(&format!("{why}; the previous credentials stay in use"));
            }
            return Ok(token);
        }
        result
    }
}

impl Source {
    async fn issue(self: Arc<Self>) -> Result<Issued, String> {
        let briefly = |token| Issued { token, lifetime: Duration::from_secs_f64(LIFETIME_MIN_S) };
        match &*self {
            Self::Unsecured { claims, lifetime_s } => {
                Ok(briefly(unsecured(claims, clock::unix_ms(), *lifetime_s)))
            }
            Self::File(path) => {
                let text = read_file(path).await.and_then(|text| match text.trim() {
                    "" => Err("the file is empty".to_owned()),
                    token => Ok(token.to_owned()),
                });
                let text = text.map_err(|why| format!("token of {}: {why}", path.display()))?;
                Ok(briefly(text))
            }
            Self::Endpoint { url, request, system_trust } => {
                let mut response = request.clone().send().await;
                if response.as_ref().is_err_and(|failure| failure.is_untrusted)
                    && let Some(settings) = system_trust
                    && let Ok(request) =
                        request.clone().with_tls(ServiceTls::new(Service::Other, settings))
                {
                    response = request.send().await;
                }
                let response = response
                    .map_err(|why| format!("no token from {url}: {}", with_jaas_remedy(why)))?;
                read_response(&response, clock::unix_ms()).ok_or_else(|| {
                    format!("no token from {url}: there is no access_token in its response")
                })
            }
        }
    }
}

/// The `Authorization` header for the token endpoint. RFC 6749 encodes the ID and the secret, and
/// Kafka's clients do so only on request, because many providers do not decode them.
fn authorization(id: &str, secret: &str, urlencode: Option<&str>) -> Result<String, String> {
    let credentials = match urlencode.map(str::to_ascii_lowercase).as_deref() {
        None | Some("false") => format!("{id}:{secret}"),
        Some("true") => format!("{}:{}", percent_encoded(id), percent_encoded(secret)),
        Some(_) => return Err(format!("{URLENCODE} must be true or false")),
    };
    Ok(basic(credentials.as_bytes()))
}

/// The lifetime is the shorter of `expires_in` and the token's own claim, which the broker uses.
fn read_response(response: &str, now_ms: i64) -> Option<Issued> {
    let response: Value = serde_json::from_str(response).ok()?;
    let token = response["access_token"].as_str()?.to_owned();
    let claimed_s =
        unverified_expiry_ms(&token).map(|ms| ms.saturating_sub(now_ms) as f64 / 1000.0);
    let stated = [response["expires_in"].as_f64(), claimed_s].into_iter().flatten();
    let lifetime_s = stated.reduce(f64::min).unwrap_or(LIFETIME_S);
    let lifetime = Duration::from_secs_f64(lifetime_s.clamp(LIFETIME_MIN_S, LIFETIME_MAX_S));
    Some(Issued { token, lifetime })
}

/// Builds an unsecured JWS (RFC 7515, appendix A.5).
fn unsecured(claims: &[(String, Value)], now_ms: i64, lifetime_s: i64) -> String {
    let mut all = serde_json::Map::new();
    all.insert("iat".to_owned(), json!(now_ms / 1000));
    all.insert("exp".to_owned(), json!(now_ms / 1000 + lifetime_s));
    all.extend(claims.iter().cloned());
    let part = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    format!("{}.{}.", part(json!({"alg": "none"})), part(Value::Object(all)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(options: &str) -> Login {
        Login::read(&format!("a.OAuthBearerLoginModule required {options};")).unwrap()
    }

    #[test]
    fn unsecured_token_has_configured_claims_and_lifetime() {
        let options = "unsecuredLoginStringClaim_sub=alice unsecuredLoginListClaim_scope=\"|a|b\" \
                       unsecuredLoginNumberClaim_n=4 unsecuredLoginLifetimeSeconds=60 extension_x=y";
        let tokens =
            Tokens::of(&login(options), &BTreeMap::new()).unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(tokens.extensions, [("x".to_owned(), "y".to_owned())]);
        let Source::Unsecured { claims, lifetime_s } = &*tokens.source else {
            panic!("expected an unsecured token source")
        };
        let token = unsecured(claims, 5_000, *lifetime_s);
        let parts: Vec<&str> = token.split('.').collect();
        let read = |part: &str| -> Value {
            serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap()
        };
        assert_eq!((parts.len(), read(parts[0])), (3, json!({"alg": "none"})));
        let expected = json!({"sub": "alice", "scope": ["a", "b"], "n": 4.0, "iat": 5, "exp": 65});
        assert_eq!(read(parts[1]), expected);
        assert!(
            Tokens::of(&login(""), &BTreeMap::new()).is_err_and(|why| why.contains("endpoint.url"))
        );
    }

    #[test]
    fn a_fetched_token_lives_as_long_as_the_response_and_its_claim_allow() {
        let lifetime_s = |response: Value| {
            read_response(&response.to_string(), 5_000).map(|issued| issued.lifetime.as_secs())
        };
        let jwt = unsecured(&[], 5_000, 60);
        assert_eq!(lifetime_s(json!({"access_token": "T", "expires_in": 100})), Some(100));
        assert_eq!(lifetime_s(json!({"access_token": jwt, "expires_in": 100})), Some(60));
        assert_eq!(lifetime_s(json!({"access_token": jwt})), Some(60));
        assert_eq!(lifetime_s(json!({"access_token": "T"})), Some(300));
        assert_eq!(lifetime_s(json!({"access_token": "T", "expires_in": -1e300})), Some(1));
        assert_eq!(lifetime_s(json!({"error": "no"})), None);
        assert!(read_response("<html>", 0).is_none());
    }

    #[test]
    fn client_credentials_are_encoded_on_request() {
        assert_eq!(authorization("a:b", "c+d", None), Ok(basic(b"a:b:c+d")));
        assert_eq!(authorization("a:b", "c+d", Some("TRUE")), Ok(basic(b"a%3Ab:c%2Bd")));
        assert!(authorization("a", "b", Some("yes")).is_err());
    }
}
