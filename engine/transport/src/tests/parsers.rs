//! Property and fuzz tests of the parsers. `WEIR_SEED` and `WEIR_FUZZ_RUNS` set the seed and count.

use super::fixtures::{Files, pem};
use crate::names::{NameRules, owner_of};
use crate::stores::{self, Purpose};
use crate::trust::warnings::problems;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use runtime::random::Random;
use sha1::{Digest as _, Sha1};
use x509_cert::der::Encode as _;
use x509_cert::der::asn1::OctetString;
use x509_cert::spki::AlgorithmIdentifierOwned;

const PASSWORD: &str = "secretä";
const CHECKED: Purpose<'_> =
    Purpose::Keystore { store_password: Some(PASSWORD), key_password: None };
/// Reads a keystore without a store password, which skips the integrity check, so that mutated
/// input reaches the rest of the parser.
const UNCHECKED: Purpose<'_> =
    Purpose::Keystore { store_password: None, key_password: Some(PASSWORD) };

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect(name))
}

fn seeded() -> Random {
    let seed = number("WEIR_SEED", 1);
    println!("WEIR_SEED={seed}");
    Random::new(seed)
}

fn below(random: &mut Random, bound: usize) -> usize {
    random.below(bound as u64) as usize
}

fn random_der(random: &mut Random) -> Vec<u8> {
    let mut bytes = vec![0; below(random, 200)];
    random.fill(&mut bytes);
    OctetString::new(bytes).unwrap().to_der().unwrap()
}

/// A generated store, with the keys and the trusted certificates that a reader must find.
#[derive(Default)]
struct Generated {
    bytes: Vec<u8>,
    keys: Vec<Vec<u8>>,
    certificates: Vec<Vec<u8>>,
}

impl Generated {
    fn assert_round_trip(&self) {
        let store = stores::read(&self.bytes, CHECKED).unwrap();
        assert_eq!(
            Vec::from_iter(store.keys.iter().map(|entry| entry.key.secret_der())),
            self.keys
        );
        assert_eq!(
            Vec::from_iter(store.certificates.iter().map(|der| der.to_vec())),
            self.certificates
        );
    }

    fn push_integer(&mut self, value: usize) {
        self.bytes.extend((value as u32).to_be_bytes());
    }

    fn push_sized(&mut self, bytes: &[u8]) {
        self.push_integer(bytes.len());
        self.bytes.extend(bytes);
    }
}

fn random_pem(random: &mut Random) -> Generated {
    let mut store = Generated::default();
    let separators = ["", " ", "\t", "\n", "\r\n", "\\n", "\\\n", "\u{a0}"];
    let preambles: [&[u8]; 4] =
        [b"", b"\xef\xbb\xbf", b"Bag Attributes friendlyName: \xe4 ", b"# Issuer: CN=x "];
    for _ in 0..=random.below(4) {
        let der = random_der(random);
        let (label, list) = if random.one_in(3) {
            ("PRIVATE KEY", &mut store.keys)
        } else {
            ("CERTIFICATE", &mut store.certificates)
        };
        store.bytes.extend(preambles[below(random, preambles.len())]);
        for byte in pem(label, &der).bytes() {
            store.bytes.extend((byte != b'\n').then_some(byte));
            if byte == b'\n' || random.one_in(40) {
                store.bytes.extend(separators[below(random, separators.len())].bytes());
            }
        }
        list.push(der);
    }
    store
}

fn password_digest(bytes: &[u8]) -> Vec<u8> {
    let password: Vec<_> = PASSWORD.encode_utf16().flat_map(u16::to_be_bytes).collect();
    Sha1::digest([&password, bytes].concat()).to_vec()
}

fn jks_encrypt(key: &[u8], random: &mut Random) -> Vec<u8> {
    let mut data = vec![0; 20];
    random.fill(&mut data);
    let stream =
        std::iter::successors(Some(password_digest(&data)), |last| Some(password_digest(last)));
    data.extend(key.iter().zip(stream.flatten()).map(|(byte, mask)| byte ^ mask));
    data.extend(password_digest(key));
    let oid = "1.3.6.1.4.1.42.2.17.1.1".parse().unwrap();
    let info = EncryptedPrivateKeyInfo {
        encryption_algorithm: AlgorithmIdentifierOwned { oid, parameters: None },
        encrypted_data: OctetString::new(data).unwrap(),
    };
    info.to_der().unwrap()
}

fn random_jks(random: &mut Random) -> Generated {
    let (mut store, version, entries) =
        (Generated::default(), 1 + below(random, 2), below(random, 5));
    for field in [0xfeed_feed, version, entries] {
        store.push_integer(field);
    }
    for _ in 0..entries {
        let is_key = random.one_in(2);
        store.push_integer(if is_key { 1 } else { 2 });
        store.bytes.extend(b"\0\x05alias");
        store.bytes.extend(random.next_u64().to_be_bytes());
        let chain_length = if is_key { below(random, 4) } else { 1 };
        if is_key {
            let key = random_der(random);
            store.push_sized(&jks_encrypt(&key, random));
            store.push_integer(chain_length);
            store.keys.push(key);
        }
        for index in 0..chain_length {
            if version == 2 {
                store.bytes.extend(b"\0\x05X.509");
            }
            let certificate = random_der(random);
            store.push_sized(&certificate);
            store.certificates.extend((index == 0).then_some(certificate));
        }
    }
    store.bytes.extend(password_digest(&[b"Mighty Aphrodite", &store.bytes[..]].concat()));
    store
}

#[test]
fn the_layout_of_pem_does_not_change_its_content() {
    let mut random = seeded();
    for _ in 0..500 {
        random_pem(&mut random).assert_round_trip();
    }
}

#[test]
fn a_jks_store_is_read_whole_or_rejected() {
    let mut random = seeded();
    for _ in 0..500 {
        let mut store = random_jks(&mut random);
        store.assert_round_trip();
        let index = below(&mut random, store.bytes.len());
        assert!(stores::read(&store.bytes[..index], UNCHECKED).is_err());
        store.bytes[index] ^= 1 << random.below(8);
        assert!(stores::read(&store.bytes, CHECKED).is_err());
    }
}

/// Runs the target on mutations of the corpus. Keys differ between runs, so a failure prints its
/// input.
fn fuzz(corpus: &[Vec<u8>], target: fn(&[u8])) {
    let mut random = seeded();
    for _ in 0..number("WEIR_FUZZ_RUNS", 1000) {
        let mut bytes = corpus[below(&mut random, corpus.len())].clone();
        for _ in 0..=random.below(3) {
            let (at, other) = (below(&mut random, bytes.len()), below(&mut random, bytes.len()));
            match random.below(10) {
                0 => drop(bytes.drain(at.min(other)..at.max(other))),
                1 => drop(bytes.splice(at..at, bytes[other..].to_vec())),
                2 | 3 => bytes[at] = bytes[other],
                4 | 5 => bytes[at] = [0, 1, 0x7f, 0x80, 0xff][other % 5],
                _ => bytes[at] ^= 1 << random.below(8),
            }
        }
        assert!(std::panic::catch_unwind(|| target(&bytes)).is_ok(), "{}", pem("INPUT", &bytes));
    }
}

fn read_store(bytes: &[u8]) {
    for purpose in [CHECKED, UNCHECKED] {
        match stores::read(bytes, purpose) {
            Ok(store) => {
                store.certificates.iter().for_each(|der| drop((owner_of(der), problems(der, true))))
            }
            Err(error) => {
                assert!(!error.contains(['\n', '[']) && !error.contains(PASSWORD), "{error}")
            }
        }
    }
}

#[test]
fn fuzz_pem_and_jks() {
    let mut random = seeded();
    for generate in [random_pem, random_jks] {
        fuzz(&Vec::from_iter((0..50).map(|_| generate(&mut random).bytes)), read_store);
    }
}

#[test]
#[ignore = "needs openssl: cargo xtask check"]
fn fuzz_pkcs12_and_encrypted_keys() {
    let files = Files::with_tools("fuzz-pkcs12", &["openssl"]);
    let export = "pkcs12 -export -in OLD.crt -inkey OLD.key -certfile CA.crt -iter 2";
    let corpus = [
        &format!("{export} -certpbe NONE"),
        &format!("{export} -legacy"),
        &format!("{export} -keypbe NONE -certpbe NONE"),
        "pkcs8 -topk8 -in OLD.key -iter 2 -v2 des3",
        "pkcs8 -topk8 -in OLD.key -scrypt -scrypt_N 2 -scrypt_r 1",
    ]
    .map(|command| {
        files.run(&format!("openssl {command} -passout pass:{PASSWORD} -out store"));
        std::fs::read(files.path("store")).unwrap()
    });
    assert!(corpus.iter().all(|bytes| stores::read(bytes, CHECKED).is_ok()));
    fuzz(&corpus, read_store);
}

#[test]
fn fuzz_mapping_rules() {
    let corpus = [
        r"RULE:^CN=(?<cn>[^,]*),(.*?)$/${cn}\@$2$31/L, DEFAULT",
        r"RULE:(Ä|\/)*?.{0,20}?/ä$01\$/U",
    ];
    fuzz(&corpus.map(Vec::from), |bytes| {
        if let Ok(rules) = NameRules::read(&String::from_utf8_lossy(bytes)) {
            drop(["", "CN=Änn,OU=Dev"].map(|name| rules.name(name)));
        }
    });
}
