//! Tests of configurations that enable OAUTHBEARER.

use crate::config::Config;
use crate::settings::Setting;
use crate::sources::Sources;
use metadata::kafka_settings::{Class, KAFKA_SETTINGS};
use std::time::Duration;

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";
const SCOPE: &str = "listener.name.sso.oauthbearer";
const LISTENER: &str = "listeners=SSO://127.0.0.1:9092\nsasl.enabled.mechanisms=OAUTHBEARER\n\
    listener.security.protocol.map=SSO:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n";
const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const PROVIDER: &str = "sasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:1/general\n\
    sasl.oauthbearer.expected.audience=weir\nsasl.oauthbearer.expected.issuer=idp\n";

fn read(text: &str) -> Result<Config, String> {
    let mut sources = Sources::default();
    sources.add_file("server.properties", format!("{LISTENER}{text}").as_bytes())?;
    Config::read(&sources)
}

#[test]
fn per_mechanism_oauth_setting_overrides_per_listener_which_overrides_the_general_one() {
    let mut text = format!("{PROVIDER}{SCOPE}.sasl.oauthbearer.jwks.endpoint.refresh.ms=7000\n");
    for (prefix, path) in
        [("", "general"), ("listener.name.sso.", "a"), (&format!("{SCOPE}."), "b")]
    {
        text += &format!("{prefix}{URL}=http://127.0.0.1:1/{path}\n");
        let config = read(&text).unwrap();
        assert!(config.key_sets[0].source.url().ends_with(path) && config.warnings.is_empty());
        assert_eq!(config.key_sets[0].refresh, Duration::from_secs(7));
    }
}

#[test]
fn only_kafkas_own_classes_for_signed_tokens_are_accepted() {
    for (setting, class, is_accepted) in [
        ("server.callback.handler", "OAuthBearerValidatorCallbackHandler", true),
        ("server.callback.handler", "secured.OAuthBearerValidatorCallbackHandler", true),
        ("login.callback.handler", "OAuthBearerLoginCallbackHandler", true),
        ("login.callback.handler", "secured.OAuthBearerLoginCallbackHandler", true),
        ("oauthbearer.jwt.validator", "DefaultJwtValidator", true),
        ("oauthbearer.jwt.validator", "BrokerJwtValidator", true),
        ("oauthbearer.jwt.retriever", "FileJwtRetriever", true),
        ("oauthbearer.jwt.validator", "ClientJwtValidator", false),
        ("oauthbearer.jwt.retriever", "JwtBearerJwtRetriever", false),
        ("server.callback.handler", "OAuthBearerLoginCallbackHandler", false),
        (
            "server.callback.handler",
            "internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
            false,
        ),
    ] {
        let name = format!("{SCOPE}.sasl.{setting}.class");
        match read(&format!("{PROVIDER}{name}={PACKAGE}.{class}")) {
            Ok(config) => assert!(is_accepted && config.warnings.is_empty(), "{class}"),
            Err(why) => assert!(!is_accepted && why.contains(&name) && why.contains(URL), "{why}"),
        }
    }
}

#[test]
fn an_incomplete_configuration_is_refused_with_a_remedy() {
    let unsecured = format!(
        "{SCOPE}.sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required \
         unsecuredLoginStringClaim_sub=\"unused\";\n"
    );
    let cluster = "process.roles=broker\ncontroller.quorum.bootstrap.servers=127.0.0.1:9093\n\
        sasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
        sasl.mechanism.controller.protocol=OAUTHBEARER\n";
    let token_url = "sasl.oauthbearer.token.endpoint.url";
    for (text, remedy) in [
        (unsecured.clone(), URL),
        (format!("{PROVIDER}sasl.oauthbearer.expected.audience=,"), "allow.unverified.audience"),
        (format!("{PROVIDER}sasl.oauthbearer.expected.issuer="), "allow.unverified.issuer"),
        (format!("{PROVIDER}{URL}=idp.example/keys"), "must start with https://"),
        (format!("{PROVIDER}{URL}=file:///no/such%20keys.json"), "/no/such keys.json"),
        (format!("{PROVIDER}sasl.oauthbearer.clock.skew.seconds=-1"), "clock.skew.seconds"),
        (format!("{PROVIDER}{unsecured}{cluster}"), token_url),
        (format!("{PROVIDER}{cluster}{token_url}=http://127.0.0.1:1/"), "clientId"),
    ] {
        let why = read(&text).expect_err(&text);
        assert!(why.contains(remedy) && !why.contains('\n'), "{why}");
    }
    let lax = "sasl.oauthbearer.expected.issuer=\nsasl.oauthbearer.allow.unverified.issuer=TRUE";
    assert!(read(&format!("{PROVIDER}{unsecured}{lax}")).is_ok());
}

#[test]
fn every_kafka_oauth_setting_is_applied_or_refused_and_its_secrets_are_never_shown() {
    for (name, setting) in KAFKA_SETTINGS.iter().filter(|row| row.0.contains("oauthbearer")) {
        assert!([Class::Obeyed, Class::Refused].contains(&setting.class), "{name}");
    }
    let secrets = format!(
        "{URL}=http://id:hunter2@127.0.0.1:1/\n\
         {SCOPE}.sasl.oauthbearer.client.credentials.client.secret=hunter2"
    );
    let config = read(&format!("{PROVIDER}{secrets}")).unwrap();
    let described = config.value_of(Setting::find(URL).unwrap());
    let shown = format!("{described:?} {:?} {:?}", config.redacted, config.key_sets);
    assert!(!shown.contains("hunter2"), "{shown}");
}
