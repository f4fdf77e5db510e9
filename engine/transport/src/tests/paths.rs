//! Tests of the constraints on certification paths, and of CRLs. `cargo xtask compat admission`
//! compares many more chains with Apache Kafka.

use super::fixtures::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CustomExtension,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyIdMethod,
    KeyUsagePurpose, NameConstraints, RevokedCertParams, date_time_ymd,
};

/// The result of the handshake of `client` with a listener that trusts `ca`.
pub(super) fn admit(client: &Party, ca: &Party, more: &[(&str, &str)]) -> Result<Session, String> {
    let broker = Party::new("broker", None, |_| ());
    handshake(&with(&broker.trusting(ca), more), &client.trusting(&broker))
}

fn add_extension(params: &mut CertificateParams, id: &[u64], der: &[u8]) {
    params.custom_extensions.push(CustomExtension::from_oid_content(id, der.to_vec()));
}

#[test]
fn key_usage_extensions_of_a_client_certificate_are_enforced_as_in_java() {
    let ca = Party::ca("ca");
    let with_leaf =
        |edit: fn(&mut CertificateParams)| admit(&Party::new("a", Some(&ca), edit), &ca, &[]);
    with_leaf(|leaf| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]).unwrap();
    with_leaf(|leaf| leaf.serial_number = Some(vec![0x7f; 32].into())).unwrap();
    assert_fails(
        with_leaf(|leaf| leaf.key_usages = vec![KeyUsagePurpose::ContentCommitment]),
        "key usage",
    );
    let only_servers =
        |leaf: &mut _| add_extension(leaf, &[2, 16, 840, 1, 113_730, 1, 1], &[3, 2, 6, 0x40]);
    assert_fails(with_leaf(only_servers), "key usage");
}

#[test]
fn ca_name_constraints_apply_to_the_subject_and_to_the_cn_of_a_certificate_without_sans() {
    let (root, mut corp) = (Party::ca("root"), DistinguishedName::new());
    corp.push(DnType::OrganizationName, "Corp");
    let team = Party::new("team", Some(&root), |params| {
        as_ca(params);
        let dns = GeneralSubtree::DnsName("team.test".to_owned());
        let permitted_subtrees = vec![dns, GeneralSubtree::DirectoryName(corp)];
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    for (organization, name, is_admitted) in [
        ("corp", "a.team.test", true),
        ("Corp", "kafka-1.infra.test", false),
        ("Corp", "evilteam.test", false),
        ("Other", "a.team.test", false),
    ] {
        let client = Party::new(name, Some(&team), |params| {
            params.subject_alt_names.clear();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(DnType::OrganizationName, organization);
            params.distinguished_name.push(DnType::CommonName, name);
        });
        for trusted in [&root, &team] {
            let result = admit(&client, trusted, &[]);
            assert_eq!(result.is_ok(), is_admitted, "{organization} {name}: {result:?}");
        }
    }
}

#[test]
fn path_lengths_and_explicit_policies_are_enforced() {
    let with_policy = |params: &mut _, last| {
        add_extension(params, &[2, 5, 29, 32], &[0x30, 6, 0x30, 4, 6, 2, 42, last])
    };
    let root = Party::ca("root");
    let strict = Party::new("strict", Some(&root), |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        with_policy(params, 1);
        add_extension(params, &[2, 5, 29, 36], &[0x30, 3, 0x80, 1, 0]);
    });
    let with_leaf =
        |last| admit(&Party::new("a", Some(&strict), |leaf| with_policy(leaf, last)), &root, &[]);
    with_leaf(1).unwrap();
    assert_fails(with_leaf(2), "policy");
    assert_fails(admit(&strict.issue("a"), &root, &[]), "policy");
    assert_fails(
        admit(&Party::new("b", Some(&strict), as_ca).issue("a"), &root, &[]),
        "path length",
    );
}

#[test]
fn chain_of_many_certificates_with_the_same_subject_is_rejected_as_too_complex() {
    let mut issuer = Party::ca("same");
    for _ in 0..30 {
        issuer = Party::new("same", Some(&issuer), as_ca);
    }
    assert_fails(admit(&issuer.issue("a"), &Party::ca("ca"), &[]), "too many");
}

pub(super) fn crl(ca: &Party, serials: &[u64], until_year: i32) -> String {
    numbered_crl(ca, serials, 1, [2020, until_year])
}

/// A CRL with this CRL number, which is valid from the first year to the second.
pub(super) fn numbered_crl(ca: &Party, serials: &[u64], number: u64, years: [i32; 2]) -> String {
    let revocation_time = date_time_ymd(years[0], 1, 1);
    let entry = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: revocation_time,
        next_update: date_time_ymd(years[1], 1, 1),
        crl_number: number.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(&ca.issuer()).unwrap().pem().unwrap()
}

#[test]
fn listener_requires_a_current_crl_of_the_client_issuer_and_applies_crls_of_parent_cas() {
    let files = Files::new("crls");
    let (root, path) = (&files.ca, files.path("crl"));
    let team = Party::new("team", Some(root), |params| {
        as_ca(params);
        params.serial_number = Some(5.into());
    });
    let client = Party::new("a", Some(&team), |params| params.serial_number = Some(7.into()));
    let current = crl(&team, &[5], 3000);
    let admit_with = |trusted, text: String| {
        std::fs::write(&path, text).unwrap();
        admit(&client, trusted, &[("ssl.crl.location", &path)])
    };
    admit_with(root, current.clone()).unwrap();
    admit_with(root, crl(&team, &[], 2021) + &current + &crl(root, &[7], 3000)).unwrap();
    assert_fails(admit_with(root, crl(&team, &[9, 7, 3], 3000)), "Revoked");
    assert_fails(admit_with(root, crl(&team, &[], 2021)), "expired at 2021-01-01");
    assert_fails(admit_with(root, crl(root, &[], 2021) + &current), "expired at 2021-01-01");
    assert_fails(admit_with(root, crl(root, &[], 3000)), "no current CRL");
    assert_fails(admit_with(root, crl(&Party::ca("team"), &[], 3000)), "no current CRL");
    assert_fails(admit_with(root, String::new()), "not a CRL");
    for trusted in [root, &team] {
        assert_fails(admit_with(trusted, crl(root, &[5], 3000) + &current), "Revoked");
    }
    assert_fails(admit_with(&team, crl(&Party::ca("team"), &[], 3000)), "another key has signed");
    let revoking = crate::stores::pem::blocks(crl(root, &[5], 3000).as_bytes()).unwrap();
    let (der, text) = (&revoking[0].der().unwrap()[..], current.as_bytes());
    for parts in [[der, b"", text], [text, der, b"\n"], [der, b"\r\n", text]] {
        std::fs::write(&path, parts.concat()).unwrap();
        assert_fails(admit(&client, root, &[("ssl.crl.location", &path)]), "Revoked");
    }
}
