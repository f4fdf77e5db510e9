//! Tests of tokens that are signed with freshly generated keys.

use super::*;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as lc, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair};
use aws_lc_rs::{hmac, rsa};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};

const NOW_S: i64 = 1_800_000_000;

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn rules() -> TokenRules {
    TokenRules {
        audiences: vec!["kafka".to_owned(), "weir".to_owned()],
        issuer: Some("idp".to_owned()),
        subject_claim: "sub".to_owned(),
        scope_claim: "scope".to_owned(),
        clock_skew_ms: 30_000,
    }
}

fn with(mut object: Value, changes: &Value) -> Value {
    object.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    object
}

fn claims() -> Value {
    json!({"sub": "alice", "iss": "idp", "aud": "weir", "iat": NOW_S - 100, "exp": NOW_S + 60})
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    format!("{signed}.{}", encode(sign(signed.as_bytes())))
}

fn key_set(keys: &[Value]) -> Result<KeySet, String> {
    KeySet::parse(&json!({"keys": keys}).to_string()).map_err(|error| error.to_string())
}

fn outcome(rules: &TokenRules, token: &str, keys: &KeySet) -> Result<u64, String> {
    let validated = rules.validate(token, keys, NOW_S * 1000);
    validated.map(|valid| valid.remaining_ms).map_err(|rejection| rejection.reason)
}

fn edwards() -> (Value, impl Fn(&[u8]) -> Vec<u8>) {
    let pair = Ed25519KeyPair::generate().unwrap();
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": encode(pair.public_key())});
    (jwk, move |message: &[u8]| pair.sign(message).as_ref().to_vec())
}

#[test]
fn an_rsa_key_verifies_only_the_algorithms_that_fit_it() {
    let pair = RsaKeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
    // A 2,048-bit modulus precedes the five bytes of the exponent 65537 in the DER encoding.
    let der = pair.public_key().as_ref();
    let modulus = &der[der.len() - 5 - 257..der.len() - 5];
    assert_eq!(modulus[0], 0, "the key set has a leading zero");
    let jwk = json!({"kty": "RSA", "kid": "k", "n": encode(modulus), "e": "AQAB"});
    let pinned = key_set(&[with(jwk.clone(), &json!({"alg": "RS256"}))]).unwrap();
    let any = key_set(std::slice::from_ref(&jwk)).unwrap();
    let encodings: [(&str, &'static dyn lc::RsaEncoding); 6] = [
        ("RS256", &lc::RSA_PKCS1_SHA256),
        ("RS384", &lc::RSA_PKCS1_SHA384),
        ("RS512", &lc::RSA_PKCS1_SHA512),
        ("PS256", &lc::RSA_PSS_SHA256),
        ("PS384", &lc::RSA_PSS_SHA384),
        ("PS512", &lc::RSA_PSS_SHA512),
    ];
    for (name, encoding) in encodings {
        let sign = |message: &[u8]| {
            let mut signature = vec![0; 256];
            pair.sign(encoding, &SystemRandom::new(), message, &mut signature).unwrap();
            signature
        };
        let signed = token(&json!({"alg": name, "kid": "k"}), &claims(), sign);
        assert_eq!(outcome(&rules(), &signed, &any), Ok(60_000), "{name}");
        assert_eq!(outcome(&rules(), &signed, &pinned).is_ok(), name == "RS256", "{name}");
        let mislabelled = token(&json!({"alg": "ES256", "kid": "k"}), &claims(), sign);
        assert!(outcome(&rules(), &mislabelled, &any).unwrap_err().contains("does not fit"));
    }
    let secret = hmac::Key::new(hmac::HMAC_SHA256, der);
    let mac = |message: &[u8]| hmac::sign(&secret, message).as_ref().to_vec();
    let symmetric = token(&json!({"alg": "HS256", "kid": "k"}), &claims(), mac);
    assert!(outcome(&rules(), &symmetric, &any).unwrap_err().contains("algorithm"));
    assert!(key_set(&[with(jwk, &json!({"n": encode(&modulus[..129])}))]).is_err(), "1,024 bits");
}

#[test]
fn each_curve_verifies_its_algorithm() {
    for (name, curve, algorithm) in [
        ("ES256", "P-256", &lc::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ES384", "P-384", &lc::ECDSA_P384_SHA384_FIXED_SIGNING),
        ("ES512", "P-521", &lc::ECDSA_P521_SHA512_FIXED_SIGNING),
    ] {
        let pair = EcdsaKeyPair::generate(algorithm).unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let jwk = json!({"kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)});
        let keys = key_set(&[edwards().0, jwk.clone()]).unwrap();
        let sign =
            |message: &[u8]| pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec();
        let signed = token(&json!({"alg": name}), &claims(), sign);
        assert_eq!(outcome(&rules(), &signed, &keys), Ok(60_000), "{name}");
        assert!(!is_key_missing(&signed, &keys) && is_key_missing(&signed, &KeySet::default()));
        assert!(key_set(&[with(jwk, &json!({"y": encode(x)}))]).is_err(), "not on the curve");
    }
}

#[test]
fn a_token_needs_the_signature_of_a_known_key() {
    let ((jwk, sign), (_, sign_otherwise)) = (edwards(), edwards());
    let (keys, header) = (key_set(&[jwk]).unwrap(), json!({"alg": "EdDSA", "kid": "k"}));
    let headed = |changes| token(&with(header.clone(), &changes), &claims(), &sign);
    let valid = headed(json!({}));
    assert_eq!(outcome(&rules(), &valid, &keys), Ok(60_000));
    for (token, reason, is_missing) in [
        (token(&header, &claims(), &sign_otherwise), "signature is invalid", false),
        (token(&header, &claims(), |_| Vec::new()), "signature is invalid", false),
        (token(&json!({"alg": "none"}), &claims(), |_| Vec::new()), "unsigned", false),
        (headed(json!({"alg": "NoNe"})), "unsigned", false),
        (headed(json!({"crit": ["b64"]})), "critical", false),
        (headed(json!({"kid": "other"})), "not in the key set", true),
        (headed(json!({"x5c": "a".repeat(40_000)})), "not a signed JWT", false),
        (token(&header, &json!([]), &sign), "not a signed JWT", false),
        ("opaque".to_owned(), "not a signed JWT", false),
    ] {
        let rejection = rules().validate(&token, &keys, NOW_S * 1000).unwrap_err();
        assert!(rejection.reason.contains(reason) && rejection.subject.is_none(), "{rejection:?}");
        assert_eq!(is_key_missing(&token, &keys), is_missing, "{reason}");
    }
    for at in 0..valid.len() {
        let mut changed = valid.clone().into_bytes();
        changed[at] = if changed[at] == b'A' { b'Q' } else { b'A' };
        for corrupt in [str::from_utf8(&changed).unwrap(), &valid[..at]] {
            assert!(outcome(&rules(), corrupt, &keys).is_err(), "byte {at}");
        }
    }
}

#[test]
fn the_claims_of_a_token_are_checked() {
    let (jwk, sign) = edwards();
    let keys = key_set(&[jwk]).unwrap();
    let signed = |changes: &Value| token(&json!({"alg": "EdDSA"}), &with(claims(), changes), &sign);
    for (changes, expected) in [
        (json!({"aud": ["account", "kafka"], "scope": ["a"]}), Ok(60_000)),
        (json!({"nbf": NOW_S + 30, "scope": ""}), Ok(60_000)),
        (json!({"exp": NOW_S as f64 + 0.5}), Ok(500)),
        (json!({"exp": NOW_S - 10}), Ok(20_000)),
        (json!({"exp": NOW_S - 30}), Err("expired 30 s ago")),
        (json!({"exp": -1e300}), Err("expired")),
        (json!({"exp": null}), Err("exp")),
        (json!({"exp": "never"}), Err("exp")),
        (json!({"iat": null}), Err("iat")),
        (json!({"iat": NOW_S + 61}), Err("earlier")),
        (json!({"nbf": NOW_S + 31}), Err("becomes valid")),
        (json!({"nbf": "now"}), Err("nbf")),
        (json!({"aud": "other"}), Err("(other) does not match sasl.oauthbearer.expected.audience")),
        (json!({"aud": []}), Err("expected.audience")),
        (json!({"aud": null}), Err("expected.audience")),
        (json!({"iss": "idp/"}), Err("expected.issuer")),
        (json!({"iss": null}), Err("expected.issuer")),
        (json!({"sub": " "}), Err("no user name")),
        (json!({"sub": 7}), Err("no user name")),
        (json!({"scope": [7]}), Err("scope")),
    ] {
        match (outcome(&rules(), &signed(&changes), &keys), expected) {
            (Err(reason), Err(expected)) => assert!(reason.contains(expected), "{reason}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{changes}"),
        }
    }
    let lax =
        TokenRules { audiences: vec![], issuer: None, subject_claim: "azp".into(), ..rules() };
    let token = signed(&json!({"aud": "other", "iss": null, "azp": "shop"}));
    assert_eq!(lax.validate(&token, &keys, NOW_S * 1000).unwrap().subject, "shop");
    assert_eq!(unverified_expiry_ms(&token), Some((NOW_S + 60) * 1000));
}

#[test]
fn a_key_set_keeps_only_signing_keys() {
    let jwk = edwards().0;
    let unusable = [
        json!({"use": "enc"}),
        json!({"key_ops": ["encrypt"]}),
        json!({"alg": "RS256"}),
        json!({"kty": "oct", "k": "c2VjcmV0"}),
        json!({"x": "AAAA"}),
    ];
    let mut keys = unusable.map(|changes| with(jwk.clone(), &changes)).to_vec();
    assert!(key_set(&keys).is_err_and(|why| why.contains("no usable")));
    keys.extend([json!(7), jwk.clone()]);
    assert_eq!(key_set(&keys).unwrap().ids(), ["k"]);
    assert!(key_set(&vec![jwk; 101]).is_err());
    for text in ["", "<html>", "[]", "{\"keys\":{}}", &"[".repeat(100_000)] {
        assert!(KeySet::parse(text).is_err());
    }
}

#[test]
fn the_initial_response_follows_the_rfc() {
    let parse = |text: &str| {
        let response = InitialResponse::parse(text.as_bytes())?;
        Some((response.authorization_id, response.token.to_owned()))
    };
    assert_eq!(parse("n,,\x01auth=Bearer T\x01\x01"), Some((None, "T".to_owned())));
    let full = parse("n,a=x=2Cy=3D,\x01host=h\x01auth=bearer  T\x01e=a=b\x01\x01");
    assert_eq!(full, Some((Some("x,y=".to_owned()), "T".to_owned())));
    for malformed in [
        "\x01",
        "n,,\x01\x01",
        "n,,\x01auth=Bearer T\x01",
        "n,,\x01auth=Bearer \x01\x01",
        "n,,\x01auth=Basic T\x01\x01",
        "p=tls-unique,,\x01auth=Bearer T\x01\x01",
        "n,,\x01auth=Bearer T\x01auth=Bearer U\x01\x01",
    ] {
        assert_eq!(parse(malformed), None, "{malformed:?}");
    }
}
