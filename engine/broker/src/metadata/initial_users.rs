//! Creates the initial SCRAM users of a standalone broker, once. In a cluster, the controller does.

use crate::error::BrokerError;
use crate::metadata::topics::secure;
use crate::shard::shard::Shard;
use config::logging::warning;
use std::path::Path;
use std::rc::Rc;
use storage::directory::notes::{self, INITIAL_USERS_CREATED};

/// Creates the configured initial SCRAM users on a standalone broker. A failure is only logged,
/// because a broker with a full disk must still start.
pub(crate) async fn create_initial_users(shard: &Rc<Shard>) {
    let has_users = shard.node.config.initial_users.credentials().next().is_some();
    if has_users
        && !shard.node.is_in_cluster()
        && let Err(why) = create(shard).await
    {
        warning!("The initial SCRAM users were not created.", error = why);
    }
}

async fn create(shard: &Rc<Shard>) -> Result<(), BrokerError> {
    let users = shard.node.config.initial_users.clone();
    let dirs: Vec<&Path> = shard.node.dirs.iter().map(|dir| dir.path.as_path()).collect();
    let noted = notes::noted(&dirs, INITIAL_USERS_CREATED).await;
    if noted?.is_some() {
        let all_exist = shard.image().secured.missing_users(&users).is_empty();
        let remedy = || "they are created only once; run `weir user set`".to_owned();
        return all_exist.then_some(()).ok_or_else(|| BrokerError::Configuration(remedy()));
    }
    secure(shard, |known| known.missing_users(&users)).await?;
    notes::put(&dirs, INITIAL_USERS_CREATED, "").await.map_err(BrokerError::from)
}
