//! AlterUserScramCredentials 0 (KIP-554): passwords for SCRAM, salted by whoever asks.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::read;
use metadata::security_changes::alter_users;
use std::collections::BTreeSet;
use wire::WireError;
use wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlteredScramUser,
};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<AlterUserScramCredentialsResponse, WireError> {
    let asked = read::<AlterUserScramCredentialsRequest>(request)?;
    let gone = asked.deletions.iter().map(|one| one.name.clone());
    let users: BTreeSet<String> =
        gone.chain(asked.upsertions.iter().map(|one| one.name.clone())).collect();
    let altered = topics.secure(move |known| alter_users(known, &asked)).await;
    Ok(altered.unwrap_or_else(|(error, why)| {
        let refused = |user| AlteredScramUser {
            user,
            error_code: error.code(),
            error_message: Some(why.clone()),
        };
        let results = users.into_iter().map(refused).collect();
        AlterUserScramCredentialsResponse { results, ..Default::default() }
    }))
}
