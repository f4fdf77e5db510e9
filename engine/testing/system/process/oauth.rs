//! OAUTHBEARER on one broker: rejections, sessions, key rotation and outages of the provider.

use crate::common::{
    BrokerExt, Client, batch, fetch_all, retry_up_to_three_times, serve, small_broker, temporary,
};
use crate::oauth_provider::*;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};
use testkit::{Broker, eventually, free_port};
use wire::ApiKey;
use wire::messages::*;

const SASL_AUTHENTICATION_FAILED: i16 = 58;

/// Writes the config file of a node whose only listener requires an OAuth token that the key set
/// (JWKS) at `url` verifies. Returns the node's arguments.
fn arguments(dir: &Path, url: &str, more: &str) -> Vec<String> {
    let text = format!(
        "log.dirs={}/data\nlisteners=SSO://127.0.0.1:0\nweir.metrics.listen=127.0.0.1:0\n\
         weir.shards=2\nweir.tail.shared=none\nweir.log.level=debug\n\
         listener.security.protocol.map=SSO:SASL_PLAINTEXT\nsasl.enabled.mechanisms=OAUTHBEARER\n\
         connection.failed.authentication.delay.ms=1\nsasl.oauthbearer.jwks.endpoint.url={url}\n\
         sasl.oauthbearer.expected.audience=kafka,weir\nsasl.oauthbearer.expected.issuer=idp\n{more}",
        dir.display()
    );
    let file = dir.join("server.properties");
    std::fs::write(&file, text).unwrap();
    vec!["--config".to_owned(), file.display().to_string()]
}

fn start(dir: &Path, url: &str, more: &str) -> Broker {
    small_broker(&[]).args(arguments(dir, url, more)).start()
}

fn metric(broker: &Broker, name: &str) -> u64 {
    let (page, prefix) = (broker.metrics(), format!("{name}{{listener=\"SSO\"}} "));
    assert_has_no_secret(&page);
    page.lines().find_map(|line| line.strip_prefix(&prefix)).expect(name).parse().unwrap()
}

fn accepts(broker: &Broker, key: &Key) -> bool {
    authenticate(&mut broker.client(), &key.sign(json!({}))).is_ok()
}

fn is_served(client: &mut Client) -> bool {
    let frame = client.frame(ApiKey::Metadata, 9, |out| MetadataRequest::default().encode(out, 9));
    client.send(&frame);
    client.receive().is_some()
}

fn exchange_unframed(client: &mut Client, message: &[u8]) -> Option<Vec<u8>> {
    client.send(&[&(message.len() as u32).to_be_bytes(), message].concat());
    client.receive()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn invalid_tokens_get_kafkas_error_and_never_appear_in_any_output() {
    let (dir, provider) = (temporary(), Provider::start());
    let mut broker = start(dir.path(), &format!("{}/keys", provider.url), "");
    let (key, valid) = (provider.key(), provider.key().sign(json!({})));
    let payload = valid.split('.').nth(1).unwrap();
    let invalid = [
        (key.sign(json!({"exp": now_s() - 60.0})), "the token expired"),
        (key.sign(json!({"aud": "billing"})), "aud claim (billing) does not match"),
        (key.sign(json!({"iss": "other"})), "iss claim (other) does not match"),
        (Key::new("first").sign(json!({})), "signature is invalid"),
        (format!("{}.{payload}.", encode("{\"alg\":\"none\"}")), "the token is unsigned"),
    ];
    for (token, reason) in &invalid {
        let result = authenticate(&mut broker.client(), token);
        assert_eq!(result, Err(SASL_AUTHENTICATION_FAILED), "{reason}");
    }
    // After SaslHandshake v0, SASL messages are sent without a request header or an error code.
    let mut old = broker.client();
    handshake(&mut old, 0);
    assert!(exchange_unframed(&mut old, &bearer(&invalid[0].0)).unwrap().starts_with(b"{\"status"));
    assert_eq!(exchange_unframed(&mut old, &[1]), None);
    let mut old = broker.client();
    handshake(&mut old, 0);
    assert_eq!(exchange_unframed(&mut old, &bearer(&valid)), Some(Vec::new()));
    assert!(is_served(&mut old));
    for message in [valid.clone(), format!("n,a=bob,\x01auth=Bearer {valid}\x01\x01")] {
        let mut client = broker.client();
        handshake(&mut client, 1);
        let request = SaslAuthenticateRequest { auth_bytes: message.into_bytes() };
        let response: SaslAuthenticateResponse = client.call(&request, 2);
        assert_eq!(response.error_code, SASL_AUTHENTICATION_FAILED);
        assert_has_no_secret(&response.error_message.unwrap());
    }
    assert_eq!(metric(&broker, "weir_logins_failed_total"), 8, "each failure counts once");
    // The command line client, with a token file.
    let (file, token_file) = (dir.path().join("client"), dir.path().join("token"));
    let properties = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
                      sasl.oauthbearer.token.endpoint.url=file://";
    std::fs::write(&file, format!("{properties}{}", token_file.display())).unwrap();
    for (token, is_valid) in [(&valid, true), (&invalid[1].0, false)] {
        std::fs::write(&token_file, token).unwrap();
        let config = format!("--command-config={}", file.display());
        let (is_done, output) = run(&["topic", "list", "-b", &broker.address, &config]);
        assert_eq!((is_done, output.contains("invalid_token")), (is_valid, !is_valid), "{output}");
    }
    let log = broker.stop();
    assert_has_no_secret(&log);
    for (token, reason) in &invalid {
        let signature = token.rsplit('.').next().filter(|signature| !signature.is_empty());
        assert!(log.contains(reason) && signature.is_none_or(|one| !log.contains(one)), "{log}");
    }
    assert!(log.contains("principal=User:alice mechanism=OAUTHBEARER"), "{log}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn a_session_ends_with_its_token_unless_the_same_user_reauthenticates() {
    let (dir, provider) = (temporary(), Provider::start());
    let broker = start(dir.path(), &format!("{}/keys", provider.url), "");
    let (key, mut clients) = (provider.key(), [(); 4].map(|()| broker.client()));
    assert!(accepts(&broker, &key));
    let mut longest_ms = 0;
    for client in &mut clients {
        let lifetime_ms = authenticate(client, &key.sign(json!({"exp": now_s() + 1.5}))).unwrap();
        // On a stalled machine, the token has expired and passes only by the allowed clock skew.
        assert!((1..=30_000).contains(&lifetime_ms), "{lifetime_ms}");
        longest_ms = longest_ms.max(lifetime_ms);
    }
    let [renewing, lapsing, changing, rejected] = &mut clients;
    assert!(authenticate(renewing, &key.sign(json!({}))).unwrap() > 3_000_000);
    let of_bob = key.sign(json!({"sub": "bob"}));
    assert_eq!(authenticate(changing, &of_bob), Err(SASL_AUTHENTICATION_FAILED));
    handshake(rejected, 1);
    let _: SaslAuthenticateResponse =
        rejected.call(&SaslAuthenticateRequest { auth_bytes: bearer("opaque") }, 2);
    assert!(!is_served(rejected), "a client cannot ignore a rejection");
    std::thread::sleep(Duration::from_millis(longest_ms as u64 + 10));
    assert!(is_served(renewing) && !is_served(lapsing));
    let started = Instant::now();
    for _ in 0..2 {
        authenticate(renewing, &key.sign(json!({}))).unwrap();
    }
    assert!(started.elapsed() >= Duration::from_secs(1), "re-authentication is paced");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn new_signing_key_is_accepted_at_once_and_unknown_key_ids_do_not_flood_the_provider() {
    let (dir, provider) = (temporary(), Provider::start());
    let broker = start(dir.path(), &format!("{}/keys", provider.url), "");
    assert!(accepts(&broker, &provider.key()));
    let started = Instant::now();
    provider.state().keys.push(Key::new("second"));
    assert!(accepts(&broker, &provider.key()), "the first token of a new key is accepted");
    std::thread::scope(|scope| {
        for number in 0..50 {
            let (broker, key) = (&broker, Key::new(&format!("unknown-{number}")));
            scope.spawn(move || assert!(!accepts(broker, &key)));
            std::thread::sleep(Duration::from_millis(20));
        }
        assert!(accepts(&broker, &provider.key()));
    });
    let requests = provider.state().key_requests as u64;
    assert!(requests <= 3 + started.elapsed().as_secs() / 5, "{requests} requests");
    assert_eq!(metric(&broker, "weir_oauth_keys"), 2);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cached_signing_keys_work_during_a_provider_outage_and_a_removed_key_is_rejected() {
    let (dir, provider) = (temporary(), Provider::start());
    provider.state().fault = Some((503, "starting"));
    let often = "sasl.oauthbearer.jwks.endpoint.refresh.ms=100\n\
                 sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=100";
    let mut broker = start(dir.path(), &format!("{}/keys", provider.url), often);
    let first = provider.key();
    assert!(!accepts(&broker, &first));
    assert!(broker.get("/readyz").unwrap().contains("has not loaded an OAuth key set"));
    provider.state().fault = None;
    eventually("the broker has keys", || metric(&broker, "weir_oauth_keys") == 1);
    let huge: &str = format!("{{\"keys\":[{}0]}}", "0,".repeat(1 << 20)).leak();
    for fault in [(500, ""), (200, "<html>"), (200, huge), (503, huge)] {
        provider.state().fault = Some(fault);
        let failures = || metric(&broker, "weir_oauth_key_fetch_failures_total");
        let before = failures();
        eventually("fetches fail", || failures() >= before + 2);
        assert!(accepts(&broker, &first), "{fault:?}");
    }
    provider.state().fault = Some((200, "{\"keys\":[]}"));
    eventually("the withdrawn last key is rejected", || !accepts(&broker, &first));
    assert!(broker.get("/readyz").unwrap().starts_with("HTTP/1.1 200"));
    provider.state().keys = vec![Key::new("second")];
    provider.state().fault = None;
    eventually("the broker has keys again", || metric(&broker, "weir_oauth_keys") == 1);
    assert!(!accepts(&broker, &first));
    assert!(accepts(&broker, &provider.key()));
    let log = broker.stop();
    assert!(log.contains("key set failed") && log.contains("key_ids=second"), "{log}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn lookalike_of_a_super_user_is_denied_and_describe_configs_hides_url_passwords() {
    let (dir, provider) = (temporary(), Provider::start());
    let more = "authorizer.class.name=StandardAuthorizer\nsuper.users=User:admin\n\
                weir.http.no.proxy=*\nweir.http.proxy=u:hunter2@proxy.test:1\n\
                listener.name.sso.sasl.oauthbearer.token.endpoint.url=http://u:hunter2@idp.test";
    let broker = start(dir.path(), &format!("{}/keys", provider.url), more);
    let settings_for = |subject: &str| {
        let mut client = broker.client();
        authenticate(&mut client, &provider.key().sign(json!({"sub": subject}))).ok()?;
        let own = DescribeConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            ..Default::default()
        };
        let request = DescribeConfigsRequest {
            resources: vec![own],
            include_synonyms: true,
            ..Default::default()
        };
        let response: DescribeConfigsResponse = client.call(&request, 4);
        (response.results[0].error_code == 0).then(|| format!("{response:?}"))
    };
    let described = settings_for("admin").unwrap();
    assert!(described.contains("idp.test") && described.contains("proxy.test"));
    assert!(!described.contains("hunter2"), "{described}");
    for subject in ["admin\u{a0}", "\u{2003}admin", "admin\u{85}", "admin\0", "Admin"] {
        assert_eq!(settings_for(subject), None, "{subject:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn env_variables_configure_a_jwks_file_that_can_be_replaced_at_run_time() {
    let (dir, old, new) = (temporary(), Key::new("old"), Key::new("new"));
    let file = dir.path().join("keys.json");
    std::fs::write(&file, key_set(std::slice::from_ref(&old))).unwrap();
    let mut broker = serve(&dir.path().join("data"), &["--from-env", "--weir.shards=1"])
        .without_defaults()
        .default_flag("log.dirs", dir.path().join("data").display())
        .env("KAFKA_LISTENERS", format!("MY_SSO://127.0.0.1:{}", free_port()))
        .env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "MY_SSO:SASL_PLAINTEXT")
        .env("KAFKA_SASL_ENABLED_MECHANISMS", "OAUTHBEARER")
        .env("KAFKA_SASL_OAUTHBEARER_EXPECTED_AUDIENCE", "weir")
        .env("KAFKA_LISTENER_NAME_MY_SSO_SASL_OAUTHBEARER_EXPECTED_ISSUER", "idp");
    for (name, value) in [
        ("SASL_OAUTHBEARER_JWKS_ENDPOINT_URL", format!("file:{}", file.display())),
        ("SASL_OAUTHBEARER_SUB_CLAIM_NAME", "azp".to_owned()),
        ("SASL_JAAS_CONFIG", format!("{PACKAGE}.OAuthBearerLoginModule required;")),
        (
            "SASL_SERVER_CALLBACK_HANDLER_CLASS",
            format!("{PACKAGE}.OAuthBearerValidatorCallbackHandler"),
        ),
        ("CONNECTIONS_MAX_REAUTH_MS", "600000".to_owned()),
    ] {
        broker = broker.env(&format!("KAFKA_LISTENER_NAME_MY_SSO_OAUTHBEARER_{name}"), value);
    }
    let broker = broker.start();
    let result = |key: &Key| authenticate(&mut broker.client(), &key.sign(json!({"azp": "shop"})));
    assert_eq!(result(&old), Ok(600_000));
    assert!(!accepts(&broker, &old), "the token lacks the claim azp");
    std::fs::write(&file, key_set(std::slice::from_ref(&new))).unwrap();
    assert_eq!((result(&new), result(&old)), (Ok(600_000), Err(SASL_AUTHENTICATION_FAILED)));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn doctor_reports_an_unusable_key_set() {
    let (dir, provider) = (temporary(), Provider::start());
    let line = |url: &str, check: &str| {
        let node = arguments(dir.path(), url, "");
        let (_, output) = run(&["doctor", "--timeout", "60s", &node[0], &node[1]]);
        let line = output.lines().find(|line| line.split_whitespace().nth(1) == Some(check));
        line.unwrap_or_else(|| panic!("{output}")).to_owned()
    };
    let url = format!("{}/keys", provider.url);
    assert!(line(&url, "oauth.keys").starts_with("ok"));
    provider.state().fault = Some((200, "{\"jwks_uri\":\"elsewhere\"}"));
    let failure = line(&url, "oauth.keys");
    assert!(failure.starts_with("fail") && failure.contains("jwks_uri"), "{failure}");
    let failure = line(&format!("file:{}/server.properties", dir.path().display()), "settings");
    assert!(failure.starts_with("fail") && failure.contains("not a JSON Web Key Set"), "{failure}");
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn a_shadow_keeps_its_connection_while_its_tokens_expire() {
    // On a stalled machine, a session can expire just before a fetch arrives.
    retry_up_to_three_times(|_| {
        let log = log_of_a_shadow_with_three_tokens();
        assert_has_no_secret(&log);
        if log.contains("reconnecting") { Err(log) } else { Ok(()) }
    });
}

fn log_of_a_shadow_with_three_tokens() -> String {
    let (dir, provider) = (temporary(), Provider::start());
    provider.state().lifetime_s = 3.0;
    let source = start(dir.path(), &format!("{}/keys", provider.url), "");
    let mut producer = source.client();
    authenticate(&mut producer, &provider.key().sign(json!({}))).unwrap();
    producer.create("t", 1);
    let config = provider.client_file(dir.path(), "shadow");
    let of = ["--weir.shadow.of", &source.address, "--weir.shadow.command.config"];
    let args = [&of[..], &[config.to_str().unwrap(), "--weir.shards=1"]].concat();
    let mut shadow = serve(&dir.path().join("shadow"), &args).start();
    for round in 1..=3 {
        eventually("the shadow has a new token", || provider.state().tokens_issued >= round);
        assert_eq!(producer.produce("t", -1, &batch(1, 10)).unwrap().0, 0);
        eventually("the record is replicated", || {
            fetch_all(&mut shadow.client(), 0, 0).0.len() == round
        });
    }
    shadow.stop()
}
