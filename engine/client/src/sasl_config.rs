//! A client's SASL mechanism and credentials, read from its properties and its JAAS entry.

use crate::client_file::Properties;
use crate::jaas_file::jaas_section;
use crate::msk_iam::{self, MskIam, names_handler};
use crate::sasl::Credentials;
use crate::tokens::{TOKEN_URL, Tokens};
use auth::jaas::Login;
use auth::scram::Hash;
use std::collections::BTreeMap;

pub(crate) const JAAS_CONFIG: &str = "sasl.jaas.config";
const MECHANISMS: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM";

/// The SASL mechanism and the credentials of a client.
pub(crate) struct SaslConfig {
    pub(crate) mechanism: &'static str,
    pub(crate) source: CredentialSource,
    /// The JAAS entry from which the source was built.
    pub(crate) jaas: Option<Login>,
}

/// The source of SASL credentials: fixed ones, OAUTHBEARER tokens that expire, or AWS signatures.
pub(crate) enum CredentialSource {
    Fixed(Credentials),
    Bearer(Tokens),
    MskIam(Box<MskIam>),
}

impl SaslConfig {
    pub(crate) fn new(properties: &Properties, jaas: Option<Login>) -> Result<Self, String> {
        let mechanism = properties.get("sasl.mechanism").map(|name| name.to_ascii_uppercase());
        let mechanism = mechanism.ok_or_else(|| {
            format!("set sasl.mechanism to {MECHANISMS}; its default, GSSAPI, is not supported")
        })?;
        let (mechanism, source) = source_of(&mechanism, properties, jaas.as_ref())?;
        Ok(Self { mechanism, source, jaas })
    }
}

/// The client's JAAS entry, from `sasl.jaas.config` or else from the JAAS file.
pub(crate) fn jaas_entry(properties: &Properties) -> Result<Option<Login>, String> {
    Ok(match properties.get(JAAS_CONFIG).filter(|text| !text.is_empty()) {
        Some(text) => Some(Login::read(text)?),
        None => jaas_section(properties, &["KafkaClient"])?.into_iter().flatten().next(),
    })
}

fn source_of(
    mechanism: &str,
    properties: &Properties,
    jaas: Option<&Login>,
) -> Result<(&'static str, CredentialSource), String> {
    let absent = || {
        format!(
            "sasl.mechanism={mechanism} needs sasl.jaas.config, or sasl.username and sasl.password"
        )
    };
    let scram = |hash| -> Result<CredentialSource, String> {
        let login = jaas.ok_or_else(absent)?;
        Ok(CredentialSource::Fixed(Credentials::Scram {
            hash,
            username: login.option("username")?,
            password: login.option("password")?,
            is_delegation_token: login.options.get("tokenauth").is_some_and(|text| text == "true"),
        }))
    };
    let iam = || MskIam::of(jaas, properties).map(|iam| CredentialSource::MskIam(Box::new(iam)));
    let has_iam_tokens = properties.get(TOKEN_URL).is_none_or(String::is_empty)
        && properties.keys().any(|name| names_handler(properties, name));
    Ok(match mechanism {
        msk_iam::MECHANISM => (msk_iam::MECHANISM, iam()?),
        "OAUTHBEARER" if has_iam_tokens => ("OAUTHBEARER", iam()?),
        "PLAIN" => {
            let login = jaas.ok_or_else(absent)?;
            let (username, password) = (login.option("username")?, login.option("password")?);
            ("PLAIN", CredentialSource::Fixed(Credentials::Plain { username, password }))
        }
        "SCRAM-SHA-256" => ("SCRAM-SHA-256", scram(Hash::Sha256)?),
        "SCRAM-SHA-512" => ("SCRAM-SHA-512", scram(Hash::Sha512)?),
        "OAUTHBEARER" => {
            // A token file, or the client.credentials settings, need no JAAS options.
            let empty = Login { module: String::new(), options: BTreeMap::new() };
            let login = jaas.or(properties.get(TOKEN_URL).map(|_| &empty));
            let login =
                login.ok_or_else(|| format!("sasl.mechanism=OAUTHBEARER needs {TOKEN_URL}"))?;
            ("OAUTHBEARER", CredentialSource::Bearer(Tokens::of(login, properties)?))
        }
        _ => return Err(format!("this sasl.mechanism is not supported; use {MECHANISMS}")),
    })
}
