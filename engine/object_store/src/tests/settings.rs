//! Addressing, the environment, and settings that are refused. Nothing here opens a connection.

use super::support::{KEYS, parse};
use crate::config::Location;

#[test]
fn settings_and_the_environment_select_the_address() {
    let own = format!("endpoint=http://h:80/ {KEYS} AWS_REGION=? AWS_ACCESS_KEY_ID=half");
    for (text, expected) in [
        ("", "https://b.s3.us-east-1.amazonaws.com us-east-1 false"),
        ("AWS_REGION=cn-north-1", "https://b.s3.cn-north-1.amazonaws.com.cn cn-north-1 false"),
        ("region=eusc-de-east-1", "https://b.s3.eusc-de-east-1.amazonaws.eu eusc-de-east-1 false"),
        ("region=us-isob-east-1", "https://b.s3.us-isob-east-1.sc2s.sgov.gov us-isob-east-1 false"),
        ("region=r AWS_REGION=other path.style=true", "https://s3.r.amazonaws.com r true"),
        ("url=s3://b.c AWS_DEFAULT_REGION=r", "https://s3.r.amazonaws.com r true"),
        (
            "AWS_ENDPOINT_URL=http://x AWS_ENDPOINT_URL_S3=http://[::1]:9",
            "http://[::1]:9 us-east-1 true",
        ),
        ("endpoint=https://h:9 path.style=false", "https://b.h:9 us-east-1 false"),
        (own.as_str(), "http://h us-east-1 true"),
    ] {
        let config = parse(&format!("url=s3://b/a/c/ {text}")).unwrap().unwrap();
        let Location::S3(s3) = &config.0 else { panic!("{text}") };
        assert_eq!(format!("{} {} {}", s3.endpoint, s3.region, s3.is_path_style), expected);
    }
}

#[test]
fn only_the_location_is_shown() {
    assert!(parse("url=").unwrap().is_none());
    let config = parse(&format!("url=s3://b/a/ {KEYS}")).unwrap().unwrap();
    assert_eq!(format!("{config:?}"), "StoreConfig(\"s3://b/a\")");
    let config = parse("url=file:///a%20b/ credentials=auto region=").unwrap().unwrap();
    assert_eq!(config.location(), "file:///a b");
}

#[test]
fn bad_settings_are_refused_by_name_without_their_secrets() {
    let keys = "access.key.id=hidden secret.access.key=hidden";
    let (unused, broken) =
        (format!("{keys} credentials=container"), format!("{keys} session.token=hid\nden"));
    for (text, expected) in [
        ("url=gs://b", "storage.url"),
        ("url=s3://", "storage.url"),
        ("url=s3://user:hidden@b/a", "storage.url"),
        ("url=s3://b/a/../c", "storage.url"),
        ("url=file://relative", "storage.url"),
        ("url=file:///", "storage.url"),
        ("url=file:///a region=r", "storage.region applies only"),
        ("url=file:///a credentials=instance", "storage.credentials applies only"),
        ("endpoint=host:9000", "storage.endpoint"),
        ("endpoint=https://user:hidden@host", "storage.endpoint"),
        ("endpoint=https://host/hidden", "has no path"),
        ("endpoint=http://127.0.0.1 path.style=false", "host name"),
        ("server.side.encryption=yes", "use AES256"),
        ("server.side.encryption=aes256 kms.key.id=a", "needs"),
        ("url=file:///a server.side.encryption=AES256", "applies only"),
        ("path.style=yes", "true or false"),
        ("region=a/b", "storage.region"),
        ("secret.access.key=hidden", "incomplete"),
        ("AWS_ACCESS_KEY_ID=hidden", "AWS_SECRET_ACCESS_KEY"),
        ("credentials=profile", "use auto"),
        ("credentials=settings", "access.key.id"),
        ("credentials=environment", "AWS_ACCESS_KEY_ID"),
        ("credentials=instance AWS_EC2_METADATA_DISABLED=true", "DISABLED"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE=/token", "AWS_ROLE_ARN"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://host.invalid/hidden", "unencrypted"),
        ("ca.file=/missing/ca.pem", "storage.ca.file=/missing/ca.pem"),
        ("endpoint=http://host ca.file=/ca.pem", "only to an https://"),
        (unused.as_str(), "does not use"),
        (broken.as_str(), "session.token"),
    ] {
        let error = parse(&format!("url=s3://b {text}")).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hid"), "{text}: {error}");
    }
}
