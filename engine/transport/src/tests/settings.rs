//! Tests of the settings for versions, cipher suites and verification, and of librdkafka's names.

use super::fixtures::*;
use crate::tls::{client_config, server_config};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, date_time_ymd};
use rustls::CipherSuite::*;

#[test]
fn cipher_suite_and_tls_version_settings_restrict_both_listeners_and_clients() {
    let ca = Party::ca("ca");
    let open = ca.issue("broker").trusting(&ca);
    let only = |list| with(&open, &[("ssl.cipher.suites", list)]);
    for (list, suite) in [
        (
            "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384",
            TLS13_AES_128_GCM_SHA256,
        ),
        ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
        ("ECDHE-ECDSA-AES128-GCM-SHA256:!aNULL", TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
        (
            "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-ECDSA-CHACHA20-POLY1305:!AES128",
            TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        ),
    ] {
        assert_eq!(handshake(&only(list), &open).unwrap().suite, suite);
        assert_eq!(handshake(&open, &only(list)).unwrap().suite, suite);
    }
    let tls12 = with(&open, &[("ssl.protocol", "TLSv1.2")]);
    assert_fails(handshake(&only("TLS_AES_128_GCM_SHA256"), &tls12), "incompatible");
    handshake(&tls12, &only("TLS_AES_128_GCM_SHA256")).unwrap();
}

#[test]
fn unsupported_ssl_setting_value_is_rejected_with_an_error_that_names_the_setting() {
    let ca = Party::ca("ca");
    let base = with(
        &ca.issue("broker").trusting(&ca),
        &[("ssl.keystore.type", "pem"), ("ssl.protocol", "")],
    );
    handshake(&base, &base).unwrap();
    for (name, value) in [
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("ssl.enabled.protocols", "TLSv1.1"),
        ("ssl.protocol", "TLSv1.1"),
        ("ssl.keystore.type", "PKCS11"),
        ("ssl.truststore.type", "BCFKS"),
        ("ssl.endpoint.identification.algorithm", "ldaps"),
    ] {
        assert_fails(server_config(&with(&base, &[(name, value)])), name);
        assert_fails(client_config(&with(&base, &[(name, value)])), name);
    }
}

#[test]
fn a_client_reads_the_settings_of_librdkafka() {
    let files = Files::new("librdkafka");
    let (ca, broker) = (&files.ca, &files.broker);
    let inline = settings(&[
        ("ssl.ca.pem", &ca.pem()),
        ("ssl.certificate.pem", &broker.pem()),
        ("ssl.key.pem", &broker.key.serialize_pem()),
    ]);
    let own = settings(&[
        ("ssl.certificate.location", &files.path("OLD.crt")),
        ("ssl.key.location", &files.path("OLD.key")),
    ]);
    let trusting = |location: &str| with(&own, &[("ssl.ca.location", location)]);
    let server = ca.issue("server").trusting(ca);
    for client in [&inline, &trusting(&files.path("CA.crt")), &trusting(&files.path(""))] {
        assert_eq!(handshake(&server, client).unwrap().client, "CN=broker");
    }
    assert!(!handshake(&server, &trusting("probe")).unwrap_err().contains("probe"));
    let any_host = with(&inline, &[("ssl.endpoint.identification.algorithm", "none")]);
    handshake_with_host(&server, &any_host, "other").unwrap();
    let stranger = Party::ca("stranger").keystore();
    assert_fails(handshake(&stranger, &any_host), "UnknownIssuer");
    let verifying = |value| with(&inline, &[("enable.ssl.certificate.verification", value)]);
    handshake(&stranger, &verifying("false")).unwrap();
    assert_fails(handshake(&stranger, &verifying("true")), "UnknownIssuer");
    assert_fails(handshake(&stranger, &verifying("maybe")), "enable.ssl.certificate.verification");
}

#[test]
fn a_client_rejects_a_revoked_certificate() {
    let files = Files::new("revocation");
    let revoked =
        Party::new("revoked", Some(&files.ca), |params| params.serial_number = Some(7.into()));
    let past = date_time_ymd(2020, 1, 1);
    let list = CertificateRevocationListParams {
        this_update: past,
        next_update: date_time_ymd(3000, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: 7.into(),
            revocation_time: past,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    std::fs::write(files.path("crl"), list.signed_by(&files.ca.issuer()).unwrap().pem().unwrap())
        .unwrap();
    let client =
        |trusted: &Party| with(&trusted.truststore(), &[("ssl.crl.location", &files.path("crl"))]);
    handshake(&files.broker.keystore(), &client(&files.ca)).unwrap();
    assert_fails(handshake(&revoked.keystore(), &client(&files.ca)), "Revoked");
    assert_fails(handshake(&revoked.keystore(), &client(&revoked)), "Revoked");
    let other = Party::ca("other");
    assert_fails(handshake(&other.issue("broker").keystore(), &client(&other)), "no current CRL");
}
