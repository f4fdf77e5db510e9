//! Applies `weir.cluster.id`: it names a new cluster, and data of another cluster is refused.

use config::Config;
use model::TopicId;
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

/// Refuses a configured id that would replace the random one, on which clients may have relied.
pub(super) async fn check_kept(
    config: &Config,
    dirs: &[&Path],
    random: TopicId,
) -> Result<(), String> {
    let Some(wanted) = &config.cluster_id else { return Ok(()) };
    let noted = notes::noted(dirs, CLUSTER_ID).await.map_err(|error| error.to_string())?;
    match noted.is_some() || *wanted == random.to_string() {
        true => Ok(()),
        false => Err(mismatch(dirs[0], &random.to_string(), wanted)),
    }
}

/// The id of this broker while it is standalone, and of a cluster that starts with it.
///
/// The superblock has a random id of 16 bytes. A configured id is any text, so a standalone broker
/// records it in a file of its own.
pub(super) async fn own(config: &Config, found: &Found) -> Result<String, String> {
    let dirs: Vec<&Path> = found.dirs.iter().map(|found| found.dir.path()).collect();
    let noted = notes::noted(&dirs, CLUSTER_ID).await.map_err(|error| error.to_string())?;
    let Some(id) = noted.clone().or_else(|| config.cluster_id.clone()) else {
        return Ok(found.dirs[0].dir.superblock().cluster_id.to_string());
    };
    let has_new_directory = found.dirs.iter().any(|found| found.dir.is_new());
    if config.member.is_none() && (noted.is_none() || has_new_directory) {
        notes::put(&dirs, CLUSTER_ID, &id).await.map_err(|error| error.to_string())?;
    }
    Ok(id)
}
