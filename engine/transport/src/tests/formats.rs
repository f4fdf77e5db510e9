//! Tests of keystores and truststores as users, keytool and openssl write them.

use super::fixtures::*;
use crate::ssl_settings::LOCATIONS;
use crate::tls::{client_config, server_config};

fn keystore(files: &Files, name: &str, store_password: &str, key_password: &str) -> Settings {
    with(
        &files.ca.truststore(),
        &[
            ("ssl.keystore.location", &files.path(name)),
            ("ssl.keystore.password", store_password),
            ("ssl.key.password", key_password),
        ],
    )
}

fn truststore(files: &Files, name: &str, password: &str) -> Settings {
    settings(&[
        ("ssl.truststore.location", &files.path(name)),
        ("ssl.truststore.password", password),
    ])
}

#[test]
fn inline_pem_may_have_any_line_separator() {
    let ca = Party::ca("ca");
    for separator in ["", " ", "\t ", "\r\n", "\\n", "\\\\n", "\\r\\n", " \\\n  "] {
        let mut both = ca.issue("broker").trusting(&ca);
        both.values_mut().for_each(|value| *value = value.replace('\n', separator));
        handshake(&both, &both).expect(separator);
    }
    let commented_out = format!("# {}\n{}", ca.pem().replace('\n', " "), Party::ca("other").pem());
    let client = settings(&[("ssl.truststore.certificates", &commented_out)]);
    assert_fails(handshake(&ca.issue("broker").keystore(), &client), "UnknownIssuer");
}

#[test]
fn tls_setting_errors_name_the_setting_and_contain_no_private_key_text() {
    let ca = Party::ca("ca");
    let broker = ca.issue("broker");
    let (key, certificate) = (broker.key.serialize_pem(), broker.pem());
    let lines: Vec<_> = key.lines().collect();
    for (name, value, text) in [
        ("ssl.keystore.key", &key[..200], "incomplete"),
        ("ssl.keystore.key", &key.replace(lines[2], ""), "incomplete"),
        ("ssl.keystore.key", &ca.issue("other").key.serialize_pem(), "does not match"),
        ("ssl.keystore.key", "", "key is missing"),
        ("ssl.keystore.certificate.chain", "", "no certificate"),
        ("ssl.keystore.certificate.chain", &certificate[..200], "incomplete"),
        ("ssl.truststore.certificates", &(ca.pem() + &certificate[200..]), "incomplete"),
    ] {
        let error =
            assert_fails(server_config(&with(&broker.trusting(&ca), &[(name, value)])), text);
        assert!(error.contains(name) && !error.contains(lines[1]), "{error}");
    }
    for name in LOCATIONS {
        for value in [&key, &lines[1..4].join(" "), lines[1]] {
            let client = settings(&[
                (name, value),
                ("ssl.ca.pem", &if name == "ssl.ca.location" { String::new() } else { ca.pem() }),
            ]);
            assert!(!assert_fails(client_config(&client), name).contains(lines[1]));
        }
    }
}

#[test]
#[ignore = "needs openssl: cargo xtask check"]
fn keys_and_stores_of_openssl_are_read() {
    let files = Files::with_tools("openssl-formats", &["openssl"]);
    let connect =
        |store, key| handshake(&keystore(&files, "store", store, key), &files.ca.truststore());
    let encrypt = |command: &str| {
        files.run(&format!(
            "(openssl {command} -in OLD.key -passout pass:secretä; cat CA.crt OLD.crt) >store"
        ))
    };
    for scheme in
        ["-v1 PBE-SHA1-3DES", "-v1 PBE-SHA1-2DES", "-v2 des3 -v2prf hmacWithSHA1", "-v2 aes128"]
    {
        encrypt(&format!("pkcs8 -topk8 {scheme}"));
        connect("", "secretä").expect(scheme);
        assert_fails(connect("", "secret"), "ssl.key.password");
    }
    for command in ["ec -aes128", "pkcs8 -topk8 -v1 PBE-MD5-DES -provider legacy -provider default"]
    {
        encrypt(command);
        assert_fails(connect("", "secretä"), "openssl pkcs8 -topk8");
    }
    for options in ["", "-legacy", "-macalg sha512 -keypbe NONE -certpbe NONE"] {
        for password in ["", "secretä"] {
            files.run(&format!("openssl pkcs12 -export -in OLD.crt -inkey OLD.key -certfile CA.crt -out store -passout pass:{password} {options}"));
            connect(password, "").expect(options);
            assert_fails(connect("secret", ""), "ssl.keystore.password");
        }
    }
    let client = truststore(&files, "store", "secretä");
    handshake(&files.broker.keystore(), &client).unwrap();
    assert_fails(handshake(&files.ca.issue("other").keystore(), &client), "UnknownIssuer");
}

#[test]
#[ignore = "needs keytool and openssl: cargo xtask check"]
fn stores_of_keytool_are_read() {
    let files = Files::with_tools("keytool-formats", &["keytool", "openssl"]);
    files.run(
        "store='-storetype JKS -storepass secret1 -noprompt -keystore'
         keytool -genkeypair -alias self -keyalg RSA -keysize 2048 -dname CN=localhost -keypass secret2 $store keys
         cp keys self
         openssl pkcs12 -export -in OLD.crt -inkey OLD.key -certfile CA.crt -name a -out p12 -passout pass:secret2
         keytool -importkeystore -srckeystore p12 -srcstorepass secret2 -destkeystore keys -deststorepass secret1
         keytool -importcert -file CA.crt $store trust
         keytool -importcert -file CA.crt ${store/JKS/JCEKS} jceks",
    );
    let keys = keystore(&files, "keys", "secret1", "secret2");
    let mut pinning = with(&truststore(&files, "self", ""), &[("ssl.client.auth", "required")]);
    pinning.extend(files.broker.keystore());
    assert_eq!(handshake(&pinning, &keys).unwrap().client, "CN=localhost");
    assert_eq!(handshake(&files.broker.trusting(&files.ca), &keys).unwrap().client, "CN=broker");
    handshake(&keystore(&files, "self", "secret1", "secret2"), &pinning).unwrap();
    for suite in ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"] {
        let only = [("ssl.cipher.suites", suite)];
        handshake(&keys, &with(&truststore(&files, "keys", ""), &only)).expect(suite);
    }
    let server = files.ca.issue("other").keystore();
    let connect = |name, password| handshake(&server, &truststore(&files, name, password));
    connect("trust", "").unwrap();
    connect("trust", "secret1").unwrap();
    assert_fails(connect("trust", "secret2"), "ssl.truststore.password");
    assert_fails(connect("keys", ""), "UnknownIssuer");
    assert_fails(connect("jceks", "secret1"), "-srcstoretype JCEKS");
    assert_fails(server_config(&keystore(&files, "keys", "secret1", "")), "ssl.key.password");
}

#[test]
#[ignore = "needs keytool: cargo xtask check"]
fn a_pkcs12_key_may_have_its_own_password() {
    let files = Files::with_tools("pkcs12-passwords", &["keytool"]);
    // keytool permits two passwords in a PKCS12 file only if it is told that the type is JKS.
    files.run(
        "keytool -importcert -noprompt -alias ca -file CA.crt -storetype PKCS12 -keystore store -storepass secret1
         keytool -genkeypair -keyalg EC -dname CN=localhost -storetype JKS -keystore store -storepass secret1 -keypass secret2",
    );
    assert_eq!(std::fs::read(files.path("store")).unwrap()[0], 0x30);
    let client = truststore(&files, "store", "secret1");
    handshake(&keystore(&files, "store", "secret1", "secret2"), &client).unwrap();
    handshake(&files.broker.keystore(), &client).unwrap();
    assert_fails(server_config(&keystore(&files, "store", "secret1", "")), "ssl.key.password");
}
