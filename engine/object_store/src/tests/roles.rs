//! The credentials of roles, from scripted services in the simulator.

use super::support::{FAKE, SCRIPTED, assert_fails, bucket_of, response, script, simulate};
use crate::error::ErrorKind;
use crate::handle::Bucket;
use aws::signing::timestamp;
use aws::{Issued, find_access_key};
use fake_store::{ACCESS_KEY_ID, Fault, SECRET_ACCESS_KEY};
use http::proxy::Proxies;
use runtime::{all, clock, fs, timer};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

fn with_role(settings: &str) -> Rc<Bucket> {
    bucket_of(&format!("url=s3://weir endpoint=http://{FAKE} {settings}"))
}

pub(super) fn in_an_hour() -> String {
    let time = timestamp(clock::unix_ms() + 3_600_000);
    format!("{}-{}-{}:{}:{}", &time[..4], &time[4..6], &time[6..11], &time[11..13], &time[13..])
}

pub(super) fn as_json() -> String {
    let keys = serde_json::json!({
        "Code": "Success",
        "AccessKeyId": ACCESS_KEY_ID,
        "SecretAccessKey": SECRET_ACCESS_KEY,
        "Token": "hidden",
        "Expiration": in_an_hour(),
    });
    response(200, &keys.to_string())
}

pub(super) fn as_xml(action: &str, key_id: &str, expiration: &str) -> String {
    let fields = format!(
        "<AccessKeyId>{key_id}</AccessKeyId><SecretAccessKey>{SECRET_ACCESS_KEY}</SecretAccessKey>\
         <SessionToken>hidden</SessionToken><Expiration>{expiration}</Expiration>"
    );
    let result = format!("<{action}Result><Credentials>{fields}</Credentials></{action}Result>");
    response(200, &format!("<{action}Response>{result}</{action}Response>"))
}

async fn minutes(count: u64) {
    timer::sleep(Duration::from_secs(60 * count)).await;
}

#[test]
fn container_credentials_are_renewed_early_and_outlast_an_outage() {
    simulate(|store, _| async move {
        let (calls, is_down) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let (counted, down) = (Rc::clone(&calls), Rc::clone(&is_down));
        script(move |request| {
            assert_eq!(
                (request.path.as_str(), request.headers.get("authorization")),
                ("/hidden", Some("hidden"))
            );
            counted.set(counted.get() + 1);
            if down.get() { response(500, "hidden") } else { as_json() }
        });
        let uri = format!("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{SCRIPTED}/hidden");
        let bucket = with_role(&format!("{uri} AWS_CONTAINER_AUTHORIZATION_TOKEN=hidden"));
        let bucket = &*bucket;
        let read = || async move { assert!(bucket.get("k").await.unwrap().is_none()) };
        all((0..10).map(|_| read()).collect()).await;
        minutes(20).await;
        read().await;
        assert_eq!(calls.get(), 1);

        minutes(20).await;
        is_down.set(true);
        read().await;
        minutes(1).await;
        assert_eq!(calls.get(), 5);
        minutes(20).await;
        assert_fails(bucket.get("k").await, ErrorKind::Unavailable, "cannot get credentials");
        is_down.set(false);
        minutes(1).await;
        read().await;

        minutes(1).await;
        let (before, mut fault) = (calls.get(), Some(Fault::Error(400, "ExpiredToken")));
        store.set_faults(move |_| fault.take());
        read().await;
        assert_eq!(calls.get(), before + 1);
    });
}

#[test]
fn a_web_identity_token_is_read_again_for_each_renewal() {
    simulate(|_, _| async {
        script(|request| {
            let form = String::from_utf8_lossy(&request.body);
            assert!(form.starts_with("Action=AssumeRoleWithWebIdentity&RoleArn=arn%3Arole%2Fx&"));
            if !form.contains("&WebIdentityToken=good&") {
                let error =
                    "<Error><Code>InvalidIdentityToken</Code><Message>hidden</Message></Error>";
                return response(400, &format!("<ErrorResponse>{error}</ErrorResponse>"));
            }
            as_xml("AssumeRoleWithWebIdentity", ACCESS_KEY_ID, &in_an_hour())
        });
        let bucket = with_role(&format!(
            "AWS_WEB_IDENTITY_TOKEN_FILE=/run/token AWS_ROLE_ARN=arn:role/x AWS_ENDPOINT_URL_STS=http://{SCRIPTED}"
        ));
        assert_fails(bucket.get("k").await, ErrorKind::Denied, "cannot read /run/token: No such");
        fs::create_dir_all(Path::new("/run")).unwrap();
        fs::replace(Path::new("/run/token"), b"hidden").await.unwrap();
        minutes(1).await;
        assert_fails(bucket.get("k").await, ErrorKind::Denied, "InvalidIdentityToken: \"***\"");
        fs::replace(Path::new("/run/token"), b"good\n").await.unwrap();
        minutes(1).await;
        assert!(bucket.get("k").await.unwrap().is_none());
    });
}

#[test]
fn the_instance_metadata_service_is_used_only_on_request() {
    simulate(|_, _| async {
        let calls = Rc::new(Cell::new(0));
        let counted = Rc::clone(&calls);
        script(move |request| {
            counted.set(counted.get() + 1);
            let token = request.headers.get("x-aws-ec2-metadata-token");
            match (request.method.as_str(), request.path.as_str(), token) {
                ("PUT", "/latest/api/token", None) => response(200, "session"),
                ("GET", "/latest/meta-data/iam/security-credentials/", Some("session")) => {
                    response(200, "role\n")
                }
                ("GET", "/latest/meta-data/iam/security-credentials/role", Some("session")) => {
                    as_json()
                }
                _ => response(401, ""),
            }
        });
        let endpoint = format!("AWS_EC2_METADATA_SERVICE_ENDPOINT=http://{SCRIPTED}/");
        assert_fails(with_role(&endpoint).get("k").await, ErrorKind::Denied, "no credentials");
        assert_eq!(calls.get(), 0);
        let bucket = with_role(&format!("{endpoint} credentials=instance"));
        assert!(bucket.get("k").await.unwrap().is_none());
        assert_eq!(calls.get(), 3);
    });
}

async fn write_profiles() {
    let keys = "\u{feff}[default]\r\naws_access_key_id = DEFAULT # old\r\naws_secret_access_key=hidden\n\
                    [b]\n  AWS_ACCESS_KEY_ID=B\n  aws_secret_access_key=hidden\naws_session_token=\n#role_arn=x";
    let config = "[profile sso]\nsso_session=none\n[profile bare]\nregion=eu-west-1\n\
                      [profile program]\ncredential_process=hidden\n[profile mfa]\nrole_arn=x\nmfa_serial=y\n\
                      [profile role]\nrole_arn=arn:aws:iam::123456789012:role/x\nsource_profile=b";
    let wide: Vec<u8> = keys.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::create_dir_all(Path::new("/home/.aws")).unwrap();
    fs::replace(Path::new("/home/wide"), &wide).await.unwrap();
    fs::replace(Path::new("/home/latin"), b"# \xe9").await.unwrap();
    fs::replace(Path::new("/home/.aws/credentials"), keys.as_bytes()).await.unwrap();
    fs::replace(Path::new("/home/.aws/config"), config.as_bytes()).await.unwrap();
}

#[test]
fn the_default_chain_uses_its_first_source_and_never_skips_an_unusable_one() {
    simulate(|_, _| async {
        script(|request| match request.path.as_str() {
            "/denied" => response(403, ""),
            _ if request.headers.get("authorization").is_some() => {
                let signature = request.headers.get("authorization").unwrap_or_default();
                assert!(signature.contains("Credential=B/"), "{signature}");
                // reqsign compares this expiration with the real clock.
                as_xml("AssumeRole", "ASIA0123456789ABCDEF", "2999-01-01T00:00:00Z")
            }
            _ => as_json(),
        });
        write_profiles().await;
        let both = "HOME=/home AWS_ACCESS_KEY_ID=ENV AWS_SECRET_ACCESS_KEY=hidden";
        let role = format!("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{SCRIPTED}");
        for (profile, variables, expected) in [
            (None, both, Ok("ENV")),
            (Some("b"), both, Ok("B")),
            (Some("bare"), both, Err("has no access key")),
            (None, &format!("HOME=/home {role}"), Ok("DEFAULT")),
            (None, "HOME=/home AWS_PROFILE=b", Ok("B")),
            (None, "HOME=/home AWS_ENDPOINT_URL_STS=unused", Ok("DEFAULT")),
            (None, "HOME=/home AWS_PROFILE=mfa", Err("uses mfa_serial")),
            (None, "HOME=/home AWS_PROFILE=sso", Err("is unusable")),
            (None, "HOME=/home AWS_PROFILE=program", Err("uses credential_process")),
            (
                Some("role"),
                &format!("{both} AWS_ENDPOINT_URL_STS=http://{SCRIPTED}"),
                Ok("ASIA0123456789ABCDEF"),
            ),
            (None, "AWS_SHARED_CREDENTIALS_FILE=/home/wide", Ok("DEFAULT")),
            (
                None,
                &format!("AWS_SHARED_CREDENTIALS_FILE=/home/latin {role}"),
                Err("cannot read /home/latin"),
            ),
            (None, "HOME=/home AWS_PROFILE=typo", Err("does not exist")),
            (None, &format!("HOME=/home AWS_PROFILE=bare {role}"), Ok(ACCESS_KEY_ID)),
            (None, &role, Ok(ACCESS_KEY_ID)),
            (None, &format!("{role}/denied"), Err("403")),
            (None, "HOME=/other", Err("no AWS credentials")),
        ] {
            let all = format!("{variables} AWS_EC2_METADATA_DISABLED=true");
            let env = |name: &str| {
                all.split(' ')
                    .find_map(|pair| pair.strip_prefix(&format!("{name}=")))
                    .map(str::to_owned)
            };
            match find_access_key(profile, "eu-west-1", &env, &Proxies::default()).await {
                Ok(Issued { key, expires_ms }) => {
                    assert_eq!(Ok(key.id.as_str()), expected, "{variables}");
                    assert_eq!(
                        expires_ms.is_none(),
                        ["ENV", "B", "DEFAULT"].contains(&key.id.as_str())
                    );
                }
                Err(why) => assert!(
                    expected.is_err_and(|part| why.contains(part)) && !why.contains("hidden"),
                    "{variables}: {why}"
                ),
            }
        }
    });
}
