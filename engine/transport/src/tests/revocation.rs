//! Handshakes, open connections and monitoring agree about CRLs, and each file reloads by itself.

use super::fixtures::*;
use super::paths::{admit, crl, numbered_crl};
use crate::listener_security::ListenerSecurity;
use crate::trust::time::now;
use crate::trust::usage::Role;
use crate::{BrokerTls, PeerCertificate, Protocol};
use rcgen::KeyUsagePurpose;

const REVOKED: u64 = 7;

fn peer(issuer: &Party, serial: u64) -> Party {
    Party::new("peer", Some(issuer), |params| params.serial_number = Some(serial.into()))
}

fn replace(files: &Files, name: &str, text: &str) {
    std::fs::write(files.path("new"), text).unwrap();
    std::fs::rename(files.path("new"), files.path(name)).unwrap();
}

fn client(files: &Files) -> BrokerTls {
    let paths = ["keystore", "truststore", "crl"]
        .map(|name| (format!("ssl.{name}.location"), files.path(name)));
    BrokerTls::new(&paths.into()).unwrap()
}

fn open(tls: &BrokerTls, peer: &Party) -> Option<PeerCertificate> {
    PeerCertificate::verify(tls.files(), Role::Server, &[peer.der.clone().into()]).ok().flatten()
}

fn keystore(party: &Party) -> String {
    party.chain() + &party.key.serialize_pem()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn every_mix_of_crls_gives_handshakes_connections_and_status_the_same_result() {
    let files = Files::new("mixes");
    let cas = [Party::ca("corp"), Party::ca("corp"), Party::ca("other"), Party::ca("untrusted")];
    let trusted = String::from_iter(cas[..3].iter().map(Party::pem));
    replace(&files, "truststore", &trusted);
    replace(&files, "keystore", &keystore(&files.broker));
    let [current, expired, revoking] = [1, 2, 3];
    let texts = cas.each_ref().map(|ca| {
        [String::new(), crl(ca, &[], 3000), crl(ca, &[], 2021), crl(ca, &[REVOKED], 3000)]
    });
    let [valid, listed] = [1, REVOKED].map(|serial| [0, 1, 2].map(|at| peer(&cas[at], serial)));
    for mix in 1..256_usize {
        let states = [0, 1, 2, 3].map(|at| mix >> (2 * at) & 3);
        replace(&files, "crl", &String::from_iter(texts.iter().map(|of_ca| &*of_ca[current])));
        let tls = client(&files);
        let connections = listed.each_ref().map(|peer| open(&tls, peer).unwrap());
        replace(
            &files,
            "crl",
            &String::from_iter(texts.iter().zip(states).map(|(of_ca, at)| &*of_ca[at])),
        );
        assert_eq!(tls.files().reload(), Ok(true));
        let status = tls.files().crl_status().unwrap();
        let more =
            [("ssl.truststore.certificates", &*trusted), ("ssl.crl.location", &files.path("crl"))];
        let results = valid.each_ref().map(|peer| admit(peer, &cas[0], &more));
        for at in 0..3 {
            let is_revoked = if at < 2 { &states[..2] } else { &states[2..3] }.contains(&revoking);
            assert_eq!(connections[at].is_revoked(), is_revoked, "{states:?}");
            assert_eq!(
                open(&tls, &listed[at]).is_some(),
                results[at].is_ok() && !is_revoked,
                "{states:?}"
            );
        }
        let has_expired =
            results.iter().any(|one| one.as_ref().is_err_and(|why| why.contains("expired")));
        let admits_some = results.iter().any(Result::is_ok);
        assert_eq!(has_expired, states[..3].contains(&expired), "{states:?}");
        assert_eq!(
            status.expiry_unix_seconds.unwrap() < now(),
            states.contains(&expired),
            "{states:?}"
        );
        assert_eq!(
            status.failure.or(status.doubt).is_some(),
            has_expired || !admits_some,
            "{states:?}"
        );
    }
}

#[test]
fn crl_of_a_ca_without_the_crl_sign_usage_applies() {
    let files = Files::new("crl-sign");
    let mut ca = Party::new("ca", None, |params| {
        as_ca(params);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    });
    ca.params.key_usages.clear();
    replace(&files, "crl", &crl(&ca, &[REVOKED], 3000));
    let result =
        |serial| admit(&peer(&ca, serial), &ca, &[("ssl.crl.location", &files.path("crl"))]);
    result(1).unwrap();
    assert_fails(result(REVOKED), "Revoked");
}

#[test]
fn expired_crl_of_the_keystores_intermediate_is_a_failure() {
    let files = Files::new("intermediate");
    let team = Party::new("team", Some(&files.ca), as_ca);
    replace(&files, "truststore", &files.ca.pem());
    replace(&files, "keystore", &keystore(&team.issue("node")));
    replace(&files, "crl", &(crl(&files.ca, &[], 3000) + &crl(&team, &[], 2021)));
    assert!(client(&files).files().crl_status().unwrap().failure.unwrap().contains("CN=team"));
}

#[test]
fn unusable_file_keeps_its_previous_content_while_the_others_reload() {
    let (files, added) = (Files::new("reloads"), Party::ca("added"));
    let (ca, names) = (&files.ca, ["keystore", "truststore", "crl"]);
    let crls = |serials| crl(ca, serials, 3000) + &crl(&added, &[], 3000);
    let before = [keystore(&files.broker), ca.pem(), crls(&[])];
    let after = [keystore(&ca.issue("renewed")), ca.pem() + &added.pem(), crls(&[REVOKED])];
    for broken in 1..8 {
        names.iter().zip(&before).for_each(|(name, text)| replace(&files, name, text));
        let (tls, is_usable) = (client(&files), [0, 1, 2].map(|at| broken >> at & 1 == 0));
        let applied = || {
            let schemes = rustls::crypto::aws_lc_rs::default_provider()
                .signature_verification_algorithms
                .supported_schemes();
            let own = tls.config().client_auth_cert_resolver.resolve(&[], &schemes).unwrap();
            assert!(open(&tls, &peer(ca, 1)).is_some());
            [
                *own.cert[0] != files.broker.der,
                open(&tls, &peer(&added, 1)).is_some(),
                open(&tls, &peer(ca, REVOKED)).is_none(),
            ]
        };
        (0..3)
            .for_each(|at| replace(&files, names[at], if is_usable[at] { &after[at] } else { "" }));
        for _ in 0..2 {
            let why = tls.files().reload().unwrap_err();
            assert_eq!(names.map(|name| !why.contains(&files.path(name))), is_usable, "{why}");
            assert_eq!((applied(), tls.files().failure().is_some()), (is_usable, true));
        }
        names.iter().zip(&after).for_each(|(name, text)| replace(&files, name, text));
        assert_eq!(tls.files().reload(), Ok(true));
        assert_eq!((applied(), tls.files().failure().is_some()), ([true; 3], false));
    }
}

#[test]
fn older_crl_of_the_same_key_does_not_replace_a_newer_one() {
    let (files, [ca, other_key]) = (Files::new("older"), ["corp"; 2].map(Party::ca));
    replace(&files, "truststore", &(ca.pem() + &other_key.pem()));
    replace(&files, "keystore", &keystore(&files.broker));
    let list = |ca, serials, number, year| numbered_crl(ca, serials, number, [year, 3000]);
    let (older, newer) = (list(&ca, &[], 255, 2021), list(&ca, &[REVOKED], 256, 2022));
    let of_other_key = list(&other_key, &[], 1, 2020);
    for (texts, is_accepted) in [
        (vec![older.clone()], false),
        (vec![list(&ca, &[], 127, 2022)], false),
        (vec![list(&ca, &[], 256, 2021)], false),
        (vec![of_other_key.clone(), older.clone()], false),
        (vec![newer.clone()], true),
        (vec![older + &newer], true),
        (vec![of_other_key + &newer], true),
        // The CA has reset its counter, or has corrected its clock.
        (vec![list(&ca, &[], 1, 2023)], true),
        (vec![list(&ca, &[], 257, 2021)], true),
    ] {
        replace(&files, "crl", &newer);
        let tls = client(&files);
        let reload = |text: &String| {
            replace(&files, "crl", text);
            tls.files().reload()
        };
        let last = Vec::from_iter(texts.iter().map(reload)).pop().unwrap();
        assert_eq!(last.is_ok(), is_accepted, "{last:?}");
        if let (Err(why), 1) = (last, texts.len()) {
            assert!(why.contains("is older than") && why.contains(&files.path("crl")), "{why}");
            assert!(
                open(&tls, &peer(&ca, REVOKED)).is_none() && open(&tls, &peer(&ca, 1)).is_some()
            );
        }
    }
}

#[test]
fn status_names_a_revoked_sole_ca_and_a_rejected_own_certificate() {
    let files = Files::new("status");
    let team = Party::new("team", Some(&files.ca), |params| {
        as_ca(params);
        params.serial_number = Some(REVOKED.into());
    });
    replace(&files, "truststore", &team.pem());
    replace(&files, "keystore", &keystore(&peer(&team, 1)));
    let status = |of_root: &[u64], of_team: &[u64]| {
        replace(&files, "crl", &(crl(&files.ca, of_root, 3000) + &crl(&team, of_team, 3000)));
        let status = client(&files).files().crl_status().unwrap();
        (status.failure.is_some(), status.doubt.is_some())
    };
    assert_eq!(status(&[], &[]), (false, false));
    assert_eq!(status(&[REVOKED], &[]), (true, false));
    assert_eq!(status(&[], &[1]), (false, true));
}

#[test]
fn connection_stays_revocable_after_client_authentication_is_turned_off() {
    let files = Files::new("auth-off");
    replace(&files, "crl", &crl(&files.ca, &[], 3000));
    let more =
        [("ssl.crl.location", &*files.path("crl")), ("ssl.principal.mapping.rules", "DEFAULT")];
    let listener = ListenerSecurity::new(
        Protocol::Ssl,
        &with(&files.broker.trusting(&files.ca), &more),
        |_| (),
    )
    .unwrap();
    let (tls, chain) = (listener.tls_files().unwrap(), [peer(&files.ca, REVOKED).der.into()]);
    let connection = PeerCertificate::verify(tls.clone(), Role::Client, &chain).unwrap().unwrap();
    listener.set_overrides(&settings(&[("ssl.client.auth", "none")]));
    replace(&files, "crl", &crl(&files.ca, &[REVOKED], 3000));
    assert_eq!((tls.reload(), connection.is_revoked()), (Ok(true), true));
}
