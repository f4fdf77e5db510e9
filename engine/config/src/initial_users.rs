//! The SCRAM users that settings list, in the syntax of `kafka-storage format --add-scram`.

use auth::scram::{Credential, Hash, ITERATIONS};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use metadata::security::SecurityMetadata;
use runtime::random;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// The setting that `--add-scram` appends to.
pub(super) const INITIAL_USERS: &str = "weir.initial.scram.users";
/// The setting with the SCRAM users that a controller listener accepts beside the node's own.
pub(super) const CONTROLLER_USERS: &str = "weir.controller.scram.users";

/// Parses a list of `MECHANISM=[name=NAME,password=PASSWORD]`. The error does not quote the text.
pub(super) fn parse(setting: &str, mut text: &str) -> Result<SecurityMetadata, String> {
    let mut users = SecurityMetadata::default();
    while !text.is_empty() {
        text = parse_user(text, &mut users).ok_or_else(|| {
            let flag = if setting == INITIAL_USERS { " (--add-scram)" } else { "" };
            format!(
                "{setting}{flag}: expected SCRAM-SHA-256=[name=NAME,password=PASSWORD] \
                 or the same with SCRAM-SHA-512; put a value that contains ',' or ']' in double \
                 quotes, and keep iterations between 4096 and 16384"
            )
        })?;
        text = text.trim_start_matches([',', ' ']);
    }
    Ok(users)
}

/// Adds the first user of `text`, and returns the remaining text.
fn parse_user<'t>(text: &'t str, users: &mut SecurityMetadata) -> Option<&'t str> {
    let (mechanism, mut rest) = text.split_once("=[")?;
    let hash = Hash::ALL.into_iter().find(|hash| hash.mechanism() == mechanism)?;
    let mut fields = BTreeMap::new();
    while !rest.starts_with(']') {
        let (name, after) = rest.trim_start_matches([',', ' ']).split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_at(after.find([',', ']'])?),
        };
        fields.insert(name, value);
        rest = after;
    }
    let mut take = |name| fields.remove(name).filter(|value| !value.is_empty());
    let iterations = take("iterations").map_or(Ok(*ITERATIONS.start()), str::parse).ok()?;
    let rounds = NonZeroU32::new(iterations).filter(|_| ITERATIONS.contains(&iterations))?;
    let given_salt = take("salt");
    let salt = given_salt.map_or_else(|| Ok(random_salt()), |salt| BASE64_STANDARD.decode(salt));
    let salt = salt.ok()?;
    let salted = match (take("password"), take("saltedpassword")) {
        (Some(password), None) => hash.salted(password, &salt, rounds),
        (None, Some(salted)) if given_salt.is_some() => BASE64_STANDARD.decode(salted).ok()?,
        _ => return None,
    };
    users.set_credential(hash, take("name")?, Credential::new(hash, salt, &salted, iterations));
    fields.is_empty().then(|| &rest[1..])
}

/// Hashes a password with a random salt and the default number of iterations.
pub(super) fn credential(hash: Hash, password: &str) -> Credential {
    let (salt, iterations) = (random_salt(), *ITERATIONS.start());
    let salted = hash.salted(password, &salt, NonZeroU32::new(iterations).expect("it is positive"));
    Credential::new(hash, salt, &salted, iterations)
}

fn random_salt() -> Vec<u8> {
    [random::seed(), random::seed()].map(u64::to_be_bytes).concat()
}
