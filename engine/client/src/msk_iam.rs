//! Authenticates to Amazon MSK with IAM. The client presigns a `kafka-cluster:Connect` request for
//! each authentication, and sends it as JSON (`AWS_MSK_IAM`) or as an encoded URL (`OAUTHBEARER`).

use crate::client_file::Properties;
use crate::sasl::Credentials;
use crate::token_cache::{Issued, TokenCache};
use auth::jaas::Login;
use aws::find_access_key;
use aws::signing::{AccessKey, presign, query_of};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::proxy::Proxies;
use runtime::clock;
use serde_json::json;
use std::time::Duration;

pub(crate) const MECHANISM: &str = "AWS_MSK_IAM";
const HANDLERS: [&str; 2] = [
    "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
    "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
];
const PROFILE: &str = "awsProfileName";
/// In AWS's library, this option only adds a line to the debug log.
const DEBUG: &str = "awsDebugCreds";
/// The other JAAS options of AWS's library.
const REFUSED: &str = "awsRoleArn awsRoleSessionName awsRoleExternalId awsRoleAccessKeyId \
    awsRoleSecretAccessKey awsRoleSessionToken awsStsRegion awsShouldUseFips awsAddDefaultProviders \
    awsMaxRetries awsMaxBackOffTimeMs awsMskRegionProvider";
const USER_AGENT: &str = concat!("weir/", env!("CARGO_PKG_VERSION"));
/// The least lifetime of a key. A profile is read again this often, because its keys may rotate.
const KEY_LIFETIME_MIN_MS: i64 = 5_000;

/// The source of a client's access key, and the latest key.
pub(crate) struct MskIam {
    profile: Option<String>,
    proxies: Proxies,
    pub(crate) cache: TokenCache<AccessKey>,
}

/// Whether the setting names one of AWS's callback handlers, possibly in a shaded package.
pub(crate) fn names_handler(properties: &Properties, setting: &str) -> bool {
    let class = properties.get(setting).filter(|_| setting.ends_with(".callback.handler.class"));
    class.is_some_and(|class| HANDLERS.iter().any(|handler| class.ends_with(handler)))
}

impl MskIam {
    pub(crate) fn of(jaas: Option<&Login>, properties: &Properties) -> Result<Self, String> {
        let options = jaas.map(|login| login.options.clone()).unwrap_or_default();
        if options.keys().any(|name| name != PROFILE && name != DEBUG) {
            // An unknown option is not named, because a misquoted secret can parse as one.
            let known = REFUSED.split(' ').find(|name| options.contains_key(*name));
            return Err(format!(
                "sasl.jaas.config: {} is not supported with IAM; remove every option except {PROFILE}. \
                 To use a role, give it to the instance, task or pod, or export the keys that \
                 `aws sts assume-role` returns",
                known.unwrap_or("an option")
            ));
        }
        let proxies = Proxies::of(&|name| properties.get(name).cloned())?;
        Ok(Self { profile: options.get(PROFILE).cloned(), proxies, cache: TokenCache::default() })
    }

    /// Signs one authentication to the broker at HOST:PORT. Also returns the secrets in it, which
    /// the broker's error message may repeat.
    pub(crate) async fn credentials(
        &self,
        mechanism: &str,
        address: &str,
    ) -> Result<(Credentials, Vec<String>), String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let region = region(host, variable)?;
        let issue = || issue(self.profile.clone(), region.clone(), self.proxies.clone());
        let key = self.cache.get(issue).await?;
        Ok(sign(mechanism, host, &region, &key, clock::unix_ms()))
    }
}

fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}

async fn issue(
    profile: Option<String>,
    region: String,
    proxies: Proxies,
) -> Result<Issued<AccessKey>, String> {
    let aws::Issued { key, expires_ms } =
        find_access_key(profile.as_deref(), &region, &variable, &proxies).await?;
    let lifetime_ms = expires_ms.map_or(0, |ms| ms - clock::unix_ms()).max(KEY_LIFETIME_MIN_MS);
    Ok(Issued { token: key, lifetime: Duration::from_millis(lifetime_ms.unsigned_abs()) })
}

/// The region in the host name, or else that of the environment.
fn region(host: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    if let Some(region) = host.to_ascii_lowercase().rsplit('.').find(|label| is_region(label)) {
        return Ok(region.to_owned());
    }
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    let is_label = |text: &String| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    region.filter(is_label).ok_or_else(|| {
        "the host name has no AWS region; set AWS_REGION to the cluster's, such as eu-west-1".into()
    })
}

/// Whether a label of a host name has the form of `eu-west-1` or `us-gov-east-1`.
fn is_region(label: &str) -> bool {
    let [area, .., direction, number] = label.split('-').collect::<Vec<_>>()[..] else {
        return false;
    };
    (area.len() == 2 || area == "eusc")
        && ["north", "south", "east", "west", "central"].iter().any(|end| direction.ends_with(end))
        && number.parse::<u8>().is_ok()
}

fn sign(
    mechanism: &str,
    broker_host: &str,
    region: &str,
    key: &AccessKey,
    unix_ms: i64,
) -> (Credentials, Vec<String>) {
    let service_host = format!("kafka.{region}.amazonaws.com");
    let host = if mechanism == MECHANISM { broker_host } else { &service_host };
    let mut parameters =
        presign(host, "kafka-cluster", "kafka-cluster:Connect", key, region, unix_ms);
    parameters.push(("User-Agent", USER_AGENT.to_owned()));
    let (mut secrets, mut query) = (Vec::new(), Vec::new());
    let mut payload = json!({"version": "2020_10_22", "host": host});
    for (name, value) in parameters {
        let encoded = query_of(&[(name, &value)]);
        if ["X-Amz-Security-Token", "X-Amz-Signature"].contains(&name) {
            secrets.extend([value.clone(), encoded[name.len() + 1..].to_owned()]);
        }
        query.push(encoded);
        payload[name.to_ascii_lowercase()] = value.into();
    }
    if mechanism == MECHANISM {
        return (Credentials::MskIam { payload: payload.to_string() }, secrets);
    }
    let token = BASE64_URL_SAFE_NO_PAD.encode(format!("https://{host}/?{}", query.join("&")));
    secrets.push(token.clone());
    (Credentials::Bearer { token, extensions: Vec::new() }, secrets)
}

/// The expected URLs and signatures come from aws-msk-iam-sasl-signer-python 1.0.2, with the same
/// key and time. For `AWS_MSK_IAM`, its endpoint was set to the broker's host.
#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com";
    const SESSION: &str = "session/token+==";

    fn signed(mechanism: &str, session_token: Option<&str>) -> Credentials {
        let key = AccessKey {
            id: "AKIDEXAMPLE".to_owned(),
            secret: "example/secret+key".to_owned(),
            session_token: session_token.map(str::to_owned),
        };
        sign(mechanism, HOST, "eu-west-1", &key, 1_700_000_000_000).0
    }

    #[test]
    fn bearer_token_equals_that_of_the_aws_signer() {
        let start = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
            &X-Amz-Algorithm=AWS4-HMAC-SHA256\
            &X-Amz-Credential=AKIDEXAMPLE%2F20231114%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
            &X-Amz-Date=20231114T221320Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host";
        for (session_token, rest) in [
            (
                None,
                "X-Amz-Signature=5f43b3e0d7832ca650f59371bd2e15066e7fe108455febed8349039e599191a5",
            ),
            (
                Some(SESSION),
                "X-Amz-Security-Token=session%2Ftoken%2B%3D%3D\
                 &X-Amz-Signature=5d5810d4ec93363026ca4ca13d4c796b530d23cee311956792a42cff384ae05e",
            ),
        ] {
            let Credentials::Bearer { token, .. } = signed("OAUTHBEARER", session_token) else {
                panic!("expected a bearer token")
            };
            let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
            assert_eq!(
                url,
                format!("{start}&{rest}&User-Agent={}", USER_AGENT.replace('/', "%2F"))
            );
        }
    }

    #[test]
    fn json_payload_has_the_signature_of_the_aws_signer() {
        let Credentials::MskIam { payload } = signed(MECHANISM, Some(SESSION)) else {
            panic!("expected a JSON payload")
        };
        let expected = json!({
            "version": "2020_10_22",
            "host": HOST,
            "user-agent": USER_AGENT,
            "action": "kafka-cluster:Connect",
            "x-amz-algorithm": "AWS4-HMAC-SHA256",
            "x-amz-credential": "AKIDEXAMPLE/20231114/eu-west-1/kafka-cluster/aws4_request",
            "x-amz-date": "20231114T221320Z",
            "x-amz-expires": "900",
            "x-amz-signedheaders": "host",
            "x-amz-security-token": SESSION,
            "x-amz-signature": "93a77f66be8f07fed42195118c0a4738a155f6f9d2bf64525d331d3831e3cd88",
        });
        assert_eq!(payload.parse::<serde_json::Value>().unwrap(), expected);
    }

    #[test]
    fn region_of_the_host_name_precedes_that_of_the_environment() {
        for (host, expected) in [
            (HOST, "eu-west-1"),
            ("boot-a.c1.kafka-serverless.ap-southeast-2.amazonaws.com", "ap-southeast-2"),
            ("b-1.us-east-1.a.c2.kafka.cn-north-1.amazonaws.com.cn", "cn-north-1"),
            ("b-1.a.b.c2.kafka.US-GOV-WEST-1.amazonaws.com.", "us-gov-west-1"),
            ("my-kafka-1.example.com", "sa-east-1"),
        ] {
            assert_eq!(region(host, |_| Some("sa-east-1".into())).as_deref(), Ok(expected));
        }
        for value in [None, Some("a.example/")] {
            let why = region("localhost", |_| value.map(str::to_owned)).unwrap_err();
            assert!(why.contains("set AWS_REGION"), "{why}");
        }
    }

    #[test]
    fn jaas_options_take_effect_or_are_refused_without_their_values() {
        let profile = |options: &str| {
            let login = Login::read(&format!("a.IAMLoginModule required {options};")).unwrap();
            MskIam::of(Some(&login), &Properties::new()).map(|iam| iam.profile)
        };
        assert_eq!(profile("awsProfileName=\"a\" awsDebugCreds=true"), Ok(Some("a".to_owned())));
        for (options, named) in [("awsRoleArn=hidden", "awsRoleArn"), ("hidden=x", "an option")] {
            let why = profile(options).unwrap_err();
            assert!(why.contains(named) && !why.contains("hidden"), "{why}");
        }
    }
}
