//! Applies `weir.cluster.id`: it names a new cluster, and data of another cluster is refused.

use crate::server::startup_checks::Owner;
use config::Config;
use std::path::Path;
use storage::directory::data_dirs::Found;
use storage::directory::notes::{self, CLUSTER_ID, MEMBER_OF};

fn mismatch(dir: &Path, recorded: &str, wanted: &str) -> String {
    format!(
        "{} belongs to cluster {recorded}, but weir.cluster.id (CLUSTER_ID) is {wanted}; set it \
         to {recorded}, or use an empty directory",
        dir.display()
    )
}

/// Refuses directories that record another id, before the start changes them. A directory that
/// cannot be read is left to the recovery, which takes it offline.
pub(super) async fn check_unopened(config: &Config) -> Result<(), String> {
    let Some(wanted) = &config.cluster_id else { return Ok(()) };
    for dir in &config.data_dirs {
        let noted = async |note| notes::noted(&[dir], note).await.ok().flatten();
        match noted(MEMBER_OF).await.or(noted(CLUSTER_ID).await) {
            Some(recorded) if recorded != *wanted => return Err(mismatch(dir, &recorded, wanted)),
            _ => {}
        }
    }
    Ok(())
}

/// The id of this broker while it is standalone, and of a cluster that starts with it.
///
/// The superblock has a random id of 16 bytes. A configured id is any text, so a standalone broker
/// records it in a file of its own, and only while no client can have relied on the random one.
pub(super) async fn own(config: &Config, found: &Found, owner: &Owner) -> Result<String, String> {
    let dirs: Vec<&Path> = found.dirs.iter().map(|found| found.dir.path()).collect();
    let noted = notes::noted(&dirs, CLUSTER_ID).await.map_err(|error| error.to_string())?;
    let random = found.dirs[0].dir.superblock().cluster_id.to_string();
    let is_unused = owner.member_of.is_some() || found.catalog.topics.is_empty();
    let id = match (&config.cluster_id, &noted) {
        (Some(wanted), None) if is_unused || *wanted == random => wanted.clone(),
        (Some(wanted), None) => return Err(mismatch(dirs[0], &random, wanted)),
        (_, Some(noted)) => noted.clone(),
        (None, None) => return Ok(random),
    };
    let has_new_directory = found.dirs.iter().any(|found| found.dir.is_new());
    if config.member.is_none() && (noted.is_none() || has_new_directory) {
        notes::put(&dirs, CLUSTER_ID, &id).await.map_err(|error| error.to_string())?;
    }
    Ok(id)
}
