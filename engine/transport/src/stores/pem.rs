//! The PEM reader. It ignores layout, because properties files and shells join or escape lines.

use super::encryption::decrypt_key;
use super::store::{KeyEntry, Purpose, Store};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use rustls::pki_types::PrivateKeyDer;
use x509_cert::der::{AnyRef, Decode as _};

const INCOMPLETE: &str = "a PEM block is incomplete or corrupt; copy all of it, from BEGIN to END \
    (in a properties file, end each line but the last with a backslash)";

/// One PEM block.
pub(crate) struct Block {
    /// The label without spaces, for example `PRIVATEKEY`.
    pub(crate) label: String,
    body: String,
}

impl Block {
    /// Decodes the body, which must be one complete DER value.
    pub(crate) fn der(&self) -> Result<Vec<u8>, String> {
        if self.body.contains("DEK-Info:") {
            return Err("the key has OpenSSL's traditional encryption, which is not supported; convert it: \
                        openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD.key -out NEW.key".to_owned());
        }
        let der = BASE64_STANDARD_NO_PAD.decode(self.body.trim_end_matches('=')).ok();
        der.filter(|der| AnyRef::from_der(der).is_ok()).ok_or_else(|| INCOMPLETE.to_owned())
    }
}

/// Removes white space, escaped white space, and boundary lines that are commented out.
fn without_layout(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let text = text.replace("\\n", "\n").replace("\\r", "\n").replace("\\t", " ");
    let is_commented_out = |line: &str| {
        line.trim_start().starts_with('#')
            && line.trim_start_matches(['#', ' ', '\t']).starts_with("-----")
    };
    let lines = text.split(['\n', '\r']).filter(|line| !is_commented_out(line));
    lines.flat_map(str::chars).filter(|c| !c.is_whitespace() && *c != '\\').collect()
}

/// Splits text into blocks. Text between blocks, such as bag attributes, is ignored.
pub(crate) fn blocks(bytes: &[u8]) -> Result<Vec<Block>, String> {
    let text = without_layout(bytes);
    let mut blocks = Vec::new();
    for part in text.split("-----BEGIN").skip(1) {
        let (label, rest) = part.split_once("-----").ok_or(INCOMPLETE)?;
        let (body, _) = rest.split_once(&format!("-----END{label}-")).ok_or(INCOMPLETE)?;
        blocks.push(Block { label: label.to_owned(), body: body.to_owned() });
    }
    if text.matches("-----END").count() != blocks.len() {
        return Err(INCOMPLETE.to_owned());
    }
    Ok(blocks)
}

pub(super) fn read(bytes: &[u8], purpose: Purpose<'_>) -> Result<Store, String> {
    let blocks = blocks(bytes)?;
    if blocks.is_empty() {
        return Err(
            "the content is not PEM, JKS or PKCS12; PEM text needs its BEGIN and END lines"
                .to_owned(),
        );
    }
    let (mut keys, mut certificates) = (Vec::new(), Vec::new());
    for block in blocks {
        match block.label.as_str() {
            "CERTIFICATE" | "X509CERTIFICATE" => certificates.push(block.der()?.into()),
            _ if !purpose.needs_keys() => {}
            "PRIVATEKEY" => keys.push(PrivateKeyDer::Pkcs8(block.der()?.into())),
            "RSAPRIVATEKEY" => keys.push(PrivateKeyDer::Pkcs1(block.der()?.into())),
            "ECPRIVATEKEY" => keys.push(PrivateKeyDer::Sec1(block.der()?.into())),
            "ENCRYPTEDPRIVATEKEY" => keys.push(decrypt_key(&block.der()?, purpose.key_password())?),
            _ => {}
        }
    }
    let keys = keys.into_iter().map(|key| KeyEntry { key, certificates: certificates.clone() });
    Ok(Store { keys: keys.collect(), certificates })
}
