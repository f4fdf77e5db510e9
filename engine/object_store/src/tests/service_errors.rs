//! The errors of S3 and of the credential services keep their explanation, and passing ones are
//! retried.

use super::roles::{as_json, as_xml, in_an_hour};
use super::support::{KEYS, SCRIPTED, assert_fails, body, bucket_of, response, script, simulate};
use crate::error::ErrorKind::{Denied, Unavailable};
use aws::find_access_key;
use http::proxy::Proxies;
use runtime::fs;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

const TOKEN: &str = "hidden/hidden+hidden/hidden+hidden/hidden+hidden/hidden+";

fn with_id(header: &str, response: &str) -> String {
    response.replacen("\r\n", &format!("\r\n{header}: ID1\r\n"), 1)
}

fn xml_error(status: u16, code: &str, message: &str) -> String {
    let fields = format!("<Code>{code}</Code><Message>{message}</Message>");
    response(status, &format!("<Error>{fields}<RequestId>ID1</RequestId></Error>"))
}

#[test]
fn error_of_s3_has_its_explanation_and_request_id_and_no_remedy_that_contradicts_them() {
    simulate(async |_, _| {
        let next = Rc::new(RefCell::new(String::new()));
        let scripted = Rc::clone(&next);
        script(move |_| scripted.borrow().clone());
        let bucket = bucket_of(&format!(
            "url=s3://weir endpoint=http://{SCRIPTED} {KEYS} session.token={TOKEN}"
        ));
        let kms = "User: a@b is not authorized to perform: kms:GenerateDataKey on this resource";
        for (status, code, message, kind, remedy) in [
            (403, "AccessDenied", kms, Denied, Some("allow kms:")),
            (400, "KMS.NotFoundException", "Invalid keyId a", Denied, Some("check the ID")),
            (403, "AccessDenied", "Access Denied", Denied, Some("grant the")),
            (403, "AccessDenied", "with an explicit deny in a policy", Denied, Some("change the")),
            (403, "AllAccessDisabled", "All access has been disabled", Denied, None),
            (400, "InvalidRequest", "Please use AWS4-HMAC-SHA256.", Denied, None),
            (400, "KMS.ThrottlingException", "Rate exceeded", Unavailable, Some("try again")),
            (403, "SlowDown", "Reduce your request rate", Unavailable, Some("try again")),
        ] {
            next.replace(xml_error(status, code, message));
            let result = bucket.put("k", &body(b"1")).await;
            let given = result.clone().unwrap_err().remedy;
            assert_eq!(given.is_some(), remedy.is_some(), "{given:?}");
            assert!(given.unwrap_or_default().starts_with(remedy.unwrap_or_default()), "{code}");
            assert_fails(result, kind, &format!("{status} {code}: \"{message}\" (request ID ID1)"));
        }
        let (encoded, signature) = (TOKEN.replace('/', "%2F").replace('+', "%2B"), "0a".repeat(32));
        let echo = format!("a\nfake-secret-key {TOKEN} {encoded} {} {signature}", &TOKEN[..32]);
        next.replace(xml_error(400, "InvalidArgument", &(echo + &"z".repeat(5000))));
        let result = bucket.get("k").await;
        assert!(result.clone().unwrap_err().to_string().len() < 1200);
        assert_fails(result, Denied, r"a\n*** *** *** ****** ***zzz");

        let error = "<Error><Key>k</Key><Code>AccessDenied</Code><Message>Locked</Message></Error>";
        let deleted = response(200, &format!("<DeleteResult>{error}</DeleteResult>"));
        next.replace(with_id("x-amz-request-id", &deleted));
        assert_fails(bucket.delete(&["k".to_owned()]).await, Denied, "\"Locked\" (request ID ID1)");
    });
}

/// The variable that selects a service, its error, whether that is retried, and the text for it.
fn credential_errors() -> Vec<(&'static str, String, bool, &'static str)> {
    let (sts, instance) = ("AWS_ENDPOINT_URL_STS", "AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let container = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    let json = response(400, r#"{"code": "InvalidIdInRequest", "message": "Not found"}"#);
    let page = response(404, "<html><head><title>404 - Not Found</title></head></html>");
    vec![
        (sts, xml_error(400, "InvalidIdentityToken", TOKEN), true, "\"***\" (request ID ID1)"),
        (sts, xml_error(400, "IDPCommunicationError", "No reply"), true, "\"No reply\""),
        (sts, xml_error(400, "Throttling", "Rate exceeded"), true, "\"Rate exceeded\""),
        (sts, xml_error(400, "ExpiredTokenException", "Expired"), false, "\"Expired\""),
        (sts, xml_error(403, "AccessDenied", "No"), false, "ID1); check AWS_ROLE_ARN"),
        (sts, String::new(), true, "closed"),
        (container, with_id("x-amzn-RequestId", &json), false, "\"Not found\" (request ID ID1)"),
        (container, response(500, &format!("No role for {TOKEN}\n")), true, "\"No role for ***\""),
        (instance, response(401, ""), true, "401"),
        (instance, page, false, "\"404 - Not Found\""),
    ]
}

#[test]
fn error_of_a_credential_service_has_its_explanation_and_is_retried_only_if_it_may_pass() {
    simulate(async |_, _| {
        let errors = Rc::new(RefCell::new(Vec::new()));
        let pending = Rc::clone(&errors);
        script(move |request| {
            pending.borrow_mut().pop().unwrap_or_else(|| match &*request.path {
                "/latest/api/token" | "/latest/meta-data/iam/security-credentials/" => {
                    response(200, "name")
                }
                _ if request.method == "GET" => as_json(),
                _ => as_xml("AssumeRoleWithWebIdentity", "KEY", &in_an_hour()),
            })
        });
        fs::create_dir_all(Path::new("/run")).unwrap();
        fs::replace(Path::new("/run/token"), TOKEN.as_bytes()).await.unwrap();
        for (service, error, is_retried, expected) in credential_errors() {
            let env = |name: &str| match name {
                _ if name == service => Some(format!("http://{SCRIPTED}")),
                "AWS_WEB_IDENTITY_TOKEN_FILE" if service.ends_with("STS") => {
                    Some("/run/token".into())
                }
                "AWS_ROLE_ARN" | "AWS_CONTAINER_AUTHORIZATION_TOKEN" => Some(TOKEN.into()),
                _ => None,
            };
            let find = async || find_access_key(None, "eu-west-1", &env, &Proxies::default()).await;
            errors.replace(vec![error.clone(); 3]);
            assert_eq!(find().await.is_ok(), is_retried, "{error}");
            errors.replace(vec![error; 4]);
            let why = find().await.err().unwrap();
            assert!(why.contains(expected) && !why.contains("hidden"), "{why}");
            assert_eq!(errors.borrow().len(), if is_retried { 0 } else { 3 }, "{why}");
        }
    });
}
