//! The PKCS12 reader (RFC 7292). The store and its keys may have different passwords.

use super::encryption::{Failure, ITERATIONS_MAX, decrypt, decrypt_key, pkcs12_encodings};
use super::store::{KeyEntry, Purpose, Store};
use hmac::digest::block_api::BlockSizeUser;
use hmac::digest::{Digest, FixedOutputReset};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::cms::encrypted_data::EncryptedData;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pfx::Pfx;
use pkcs12::safe_bag::SafeBag;
use pkcs12::{CertBag, MacData};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::{rfc5911, rfc5912};
use x509_cert::der::{self, Any, AnyRef, Decode as _};

const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// keytool marks trusted certificate entries with this attribute.
const JAVA_TRUSTED: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");
const SHA_512_224: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.5");
const SHA_512_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.6");
const UNSUPPORTED: &str = "the PKCS12 store uses an unsupported algorithm; convert it: \
    openssl pkcs12 -legacy -in OLD.p12 -aes256 -out NEW.pem";

fn malformed(_: der::Error) -> &'static str {
    "the content is not a complete PKCS12 store in DER encoding; convert a store: \
     openssl pkcs12 -legacy -in OLD.p12 -aes256 -out NEW.pem; \
     or a DER certificate: openssl x509 -inform DER -in OLD.der -out NEW.pem"
}

pub(super) fn read(bytes: &[u8], purpose: Purpose<'_>) -> Result<Store, String> {
    let bags = bags(bytes, purpose)?;
    let (mut keys, mut certificates) = (Vec::new(), Vec::new());
    for bag in &bags {
        let value = AnyRef::from_der(&bag.bag_value).map_err(malformed)?.value();
        match bag.bag_id {
            pkcs12::PKCS_12_KEY_BAG_OID | pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => {
                keys.push((bag, value))
            }
            pkcs12::PKCS_12_CERT_BAG_OID => {
                let der = CertBag::from_der(value).map_err(malformed)?.cert_value;
                certificates.push((bag, CertificateDer::from(der.as_bytes().to_vec())));
            }
            _ => {}
        }
    }
    let mut store = Store::default();
    for (bag, certificate) in &certificates {
        let is_entry = attribute(bag, JAVA_TRUSTED).or(attribute(bag, LOCAL_KEY_ID)).is_some();
        if is_entry || keys.is_empty() {
            store.certificates.push(certificate.clone());
        }
    }
    if !purpose.needs_keys() {
        return Ok(store);
    }
    for (key_bag, value) in keys {
        let key = match key_bag.bag_id {
            pkcs12::PKCS_12_KEY_BAG_OID => PrivateKeyDer::Pkcs8(value.to_vec().into()),
            _ => decrypt_key(value, purpose.key_password())?,
        };
        // Put the certificate with this key's `localKeyId` first, ahead of older ones for the key.
        certificates.sort_by_key(|(bag, _)| {
            attribute(bag, LOCAL_KEY_ID) != attribute(key_bag, LOCAL_KEY_ID)
        });
        let certificates = certificates.iter().map(|(_, der)| der.clone()).collect();
        store.keys.push(KeyEntry { key, certificates });
    }
    Ok(store)
}

fn attribute(bag: &SafeBag, oid: ObjectIdentifier) -> Option<&Any> {
    bag.bag_attributes.as_ref()?.iter().find(|attribute| attribute.oid == oid)?.values.iter().next()
}

/// Returns all bags, decrypted. As in Java, the MAC is checked only if a store password is set.
fn bags(bytes: &[u8], purpose: Purpose<'_>) -> Result<Vec<SafeBag>, String> {
    let pfx = Pfx::from_der(bytes).map_err(malformed)?;
    let content = pfx.auth_safe.content.value();
    if let (Some(mac), Some(password)) = (&pfx.mac_data, purpose.store_password())
        && !mac_matches(mac, password, content)?
    {
        return Err(purpose.wrong_store_password());
    }
    let password = purpose.store_password().or(purpose.key_password()).unwrap_or_default();
    let mut bags = Vec::new();
    for safe in Vec::<ContentInfo>::from_der(content).map_err(malformed)? {
        let plaintext = match safe.content_type {
            rfc5911::ID_DATA => safe.content.value().to_vec(),
            rfc5911::ID_ENCRYPTED_DATA => {
                let info =
                    safe.content.decode_as::<EncryptedData>().map_err(malformed)?.enc_content_info;
                let Some(data) = info.encrypted_content else { continue };
                match decrypt(&info.content_enc_alg, data.as_bytes(), password) {
                    Ok(plaintext) => plaintext,
                    Err(Failure::WrongPassword) => return Err(purpose.wrong_store_password()),
                    Err(Failure::Unsupported) => return Err(UNSUPPORTED.to_owned()),
                }
            }
            _ => return Err(UNSUPPORTED.to_owned()),
        };
        bags.extend(Vec::<SafeBag>::from_der(&plaintext).map_err(malformed)?);
    }
    Ok(bags)
}

fn mac_matches(mac: &MacData, password: &str, content: &[u8]) -> Result<bool, &'static str> {
    let verify = match mac.mac.algorithm.oid {
        _ if mac.iterations.unsigned_abs() > ITERATIONS_MAX => return Err(UNSUPPORTED),
        rfc5912::ID_SHA_1 => verify_hmac::<sha1::Sha1>,
        rfc5912::ID_SHA_224 => verify_hmac::<sha2::Sha224>,
        rfc5912::ID_SHA_256 => verify_hmac::<sha2::Sha256>,
        rfc5912::ID_SHA_384 => verify_hmac::<sha2::Sha384>,
        rfc5912::ID_SHA_512 => verify_hmac::<sha2::Sha512>,
        SHA_512_224 => verify_hmac::<sha2::Sha512_224>,
        SHA_512_256 => verify_hmac::<sha2::Sha512_256>,
        _ => return Err(UNSUPPORTED),
    };
    Ok(pkcs12_encodings(password).any(|password| verify(mac, &password, content)))
}

fn verify_hmac<Hash>(mac: &MacData, password: &[u8], content: &[u8]) -> bool
where
    Hash: Digest + FixedOutputReset + BlockSizeUser,
{
    let (salt, key_bytes) = (mac.mac_salt.as_bytes(), <Hash as Digest>::output_size());
    let key = derive_key::<Hash>(password, salt, Pkcs12KeyType::Mac, mac.iterations, key_bytes);
    let hmac = key.ok().and_then(|key| SimpleHmac::<Hash>::new_from_slice(&key).ok());
    hmac.is_some_and(|hmac| {
        hmac.chain_update(content).verify_slice(mac.mac.digest.as_bytes()).is_ok()
    })
}
