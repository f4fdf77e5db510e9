//! Tests of which peer certificates a listener and a client accept.

use super::fixtures::*;
use crate::tls::{certificate_warnings, client_config, server_config};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyUsagePurpose,
    NameConstraints, date_time_ymd,
};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConnection, ServerConnection};
use std::sync::Arc;

/// Whether a TLS endpoint that trusts `trusted` accepts the certificate of `peer`. The result must
/// be the same whether the peer is the client or the server, and in TLS 1.2 and 1.3.
#[track_caller]
fn is_accepted(peer: &Party, trusted: &Party) -> bool {
    let verifier = Party::new("verifier", None, |_| ());
    let results = ["TLSv1.2", "TLSv1.3"].map(|version| {
        let own = with(&verifier.trusting(trusted), &[("ssl.enabled.protocols", version)]);
        let peer = peer.trusting(&verifier);
        [handshake(&own, &peer), handshake(&peer, &own)]
    });
    let accepted = results.iter().flatten().flatten().count();
    assert!(accepted == 0 || accepted == 4, "{results:?}");
    accepted == 4
}

fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

fn as_ca_without_signing(params: &mut CertificateParams) {
    as_ca(params);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
}

fn without_alt_names(params: &mut CertificateParams) {
    params.subject_alt_names.clear();
}

#[test]
fn non_ca_certificate_in_the_truststore_is_accepted_but_certificates_it_signs_are_not() {
    let ca = Party::ca("ca");
    for pinned in [
        Party::new("alice", None, |params| params.is_ca = IsCa::ExplicitNoCa),
        Party::new("alice", None, |params| params.is_ca = IsCa::NoCa),
        Party::new("alice", None, as_ca_without_signing),
        Party::new("alice", None, expired),
        ca.issue("alice"),
        ca.issue("localhost").into_version_1(Some(&ca)),
    ] {
        assert!(is_accepted(&pinned, &pinned));
        assert!(!is_accepted(&pinned.issue("admin"), &pinned));
    }
}

#[test]
fn version_1_certificates_are_verified_like_others() {
    let ca = Party::ca("ca").into_version_1(None);
    let intermediate = Party::new("intermediate", Some(&ca), as_ca);
    let issue = |issuer: &Party| issuer.issue("localhost").into_version_1(Some(issuer));
    assert!(is_accepted(&issue(&ca), &ca));
    assert!(is_accepted(&issue(&intermediate), &ca));
    assert!(!is_accepted(&issue(&Party::ca("ca")), &ca));
    assert!(!is_accepted(&issue(&Party::new("intermediate", Some(&Party::ca("ca")), as_ca)), &ca));
    assert!(!is_accepted(&issue(&issue(&ca)), &ca));
    assert!(!is_accepted(
        &Party::new("localhost", Some(&ca), expired).into_version_1(Some(&ca)),
        &ca
    ));
}

#[test]
fn a_leaf_may_have_the_ca_flag() {
    let ca = Party::ca("ca");
    assert!(is_accepted(&Party::new("alice", Some(&ca), as_ca), &ca));
    assert!(!is_accepted(&Party::new("alice", Some(&Party::ca("ca")), as_ca), &ca));
    let for_mail = Party::new("alice", Some(&ca), |params| {
        as_ca(params);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection];
    });
    assert!(!is_accepted(&for_mail, &ca));
    assert!(!is_accepted(
        &Party::new("alice", Some(&ca), as_ca_without_signing).issue("admin"),
        &ca
    ));
}

/// Performs a handshake as a client that presents the certificate `der` and signs with the key of
/// `key_of`, bypassing the checks that loading a keystore makes.
fn present(
    server: &Settings,
    client: &Settings,
    der: &[u8],
    key_of: &Party,
) -> Result<Session, String> {
    let key = any_supported_type(&key_of.key.serialize_der().try_into().unwrap()).unwrap();
    let identity = CertifiedKey::new(vec![der.to_vec().into()], key);
    let mut config = Arc::unwrap_or_clone(client_config(client)?);
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    let client = ClientConnection::new(config.into(), "localhost".try_into().unwrap()).unwrap();
    complete(ServerConnection::new(server_config(server)?).unwrap().into(), client.into())
}

#[test]
fn v1_or_ca_flagged_client_certificate_is_rejected_with_a_wrong_key_or_a_flipped_bit() {
    let ca = Party::ca("ca");
    let server = ca.issue("broker").trusting(&ca);
    for alice in
        [ca.issue("alice").into_version_1(Some(&ca)), Party::new("alice", Some(&ca), as_ca)]
    {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let client = with(&ca.truststore(), &[("ssl.protocol", version)]);
            assert_eq!(present(&server, &client, &alice.der, &alice).unwrap().client, "CN=alice");
            assert_fails(present(&server, &client, &alice.der, &ca), "does not match");
        }
        for index in (0..alice.der.len()).step_by(3) {
            let mut der = alice.der.clone();
            der[index] ^= 1;
            assert_fails(
                present(&server, &ca.truststore(), &der, &alice),
                "invalid peer certificate",
            );
        }
    }
}

#[test]
fn host_name_verification_uses_the_common_name_only_if_the_certificate_has_no_dns_san() {
    let ca = Party::ca("ca");
    let connect =
        |broker: Party, host| handshake_with_host(&broker.keystore(), &ca.truststore(), host);
    let named = |name| Party::new(name, Some(&ca), without_alt_names);
    connect(named("Kafka-1"), "kafka-1").unwrap();
    connect(named("*.kafka.test"), "a.kafka.test").unwrap();
    assert_fails(
        connect(named("*.kafka.test"), "a.b.kafka.test"),
        "subjectAltName=DNS:a.b.kafka.test",
    );
    assert_fails(connect(named("kafka-1\nforged"), "kafka-1"), "not valid for host");
    assert_fails(connect(named("127.0.0.1"), "127.0.0.1"), "subjectAltName=IP:127.0.0.1");
    assert_fails(connect(ca.issue("kafka-1"), "kafka-1"), "localhost");
    let constrained = Party::new("constrained", Some(&ca), |params| {
        as_ca(params);
        let permitted_subtrees = vec![GeneralSubtree::DnsName("team.test".to_owned())];
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let broker = Party::new("localhost", Some(&constrained), without_alt_names);
    for trusted in [&ca, &constrained] {
        assert_fails(handshake(&broker.keystore(), &trusted.truststore()), "name constraints");
    }
    let wildcard = Party::new("*.other.test", Some(&constrained), without_alt_names);
    assert_fails(connect(wildcard, "a.other.test"), "not valid for host");
}

#[test]
#[ignore = "needs openssl: cargo xtask check"]
fn the_command_in_a_handshake_error_fixes_the_certificate() {
    let files = Files::with_tools("remedies", &["openssl"]);
    let server = |name| {
        with(
            &files.broker.keystore(),
            &[
                ("ssl.keystore.certificate.chain", ""),
                ("ssl.certificate.location", &files.path(name)),
            ],
        )
    };
    for (options, text, warnings) in [
        ("-sha1", "SHA-1", 1),
        ("-extfile <(echo extendedKeyUsage=clientAuth)", "key usage", 1),
        ("-extfile <(echo 1.2.3=critical,ASN1:NULL)", "critical extension", 1),
        ("-extfile <(echo subjectAltName=DNS:other)", "not valid for host", 0),
    ] {
        files.run(&format!(
            "openssl req -new -key OLD.key -subj /CN=localhost | openssl x509 -req -CA CA.crt -CAkey CA.key -out OLD.crt {options}"
        ));
        assert_eq!(certificate_warnings(&server("OLD.crt")).len(), warnings, "{text}");
        let error = assert_fails(handshake(&server("OLD.crt"), &files.ca.truststore()), text);
        files.run(&error[error.find("openssl").unwrap()..].replace("HOST", "localhost"));
        handshake(&server("NEW.crt"), &files.ca.truststore()).expect(text);
    }
}

#[test]
fn a_certificate_outside_its_validity_period_causes_a_warning() {
    let ca = Party::ca("ca");
    let warnings = |party: Party| certificate_warnings(&party.keystore()).concat();
    assert_eq!(warnings(ca.issue("broker").into_version_1(Some(&ca))), "");
    assert!(warnings(Party::new("broker", Some(&ca), expired)).contains("expired at 2001-01-01"));
    let early =
        Party::new("broker", Some(&ca), |params| params.not_before = date_time_ymd(3000, 1, 1));
    assert!(warnings(early).contains("not valid before 3000-01-01"));
}

#[test]
fn wildcards_match_within_any_label_but_the_last_and_evade_no_excluded_name() {
    let ca = Party::new("ca", None, |params| {
        as_ca(params);
        let excluded_subtrees = vec![GeneralSubtree::DnsName("secret.corp.test".to_owned())];
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees: Vec::new(), excluded_subtrees });
    });
    for (name, host, is_accepted) in [
        ("*.kafka-headless", "kafka-0.kafka-headless", true),
        ("Kafka-*.corp.test", "kafka-0.corp.test", true),
        ("*.*.ns.svc", "a.b.ns.svc", true),
        ("*.ns.svc", "a.b.ns.svc", false),
        ("ab*ba.svc", "aba.svc", false),
        ("kafka.*", "kafka.svc", false),
        ("*.*.corp.test", "a.secret.corp.test", false),
        ("s*.corp.test", "secret.corp.test", false),
    ] {
        let broker = Party::new("broker", Some(&ca), |params| {
            params.subject_alt_names = vec![rcgen::SanType::DnsName(name.try_into().unwrap())];
        });
        let result = handshake_with_host(&broker.keystore(), &ca.truststore(), host);
        assert_eq!(result.is_ok(), is_accepted, "{name}: {result:?}");
    }
}

#[test]
fn validity_may_start_before_1970() {
    let ca = Party::ca("ca");
    for year in [1900, 1969] {
        let start = date_time_ymd(year, 1, 1);
        let broker = Party::new("broker", Some(&ca), |params| params.not_before = start);
        handshake(&broker.keystore(), &ca.truststore()).unwrap();
    }
}
