//! What a start finds in the data directories, and whether this node may go on with it.

use crate::config::Config;
use crate::observe::logging::{error, info, warning};
use std::path::Path;
use storage::LeftTails;
use storage::directory::data_dirs::{Found, FoundDir};
use storage::directory::notes::{self, COPY_OF, INITIAL_USERS_CREATED, MEMBER_OF};

/// Whose the data directories are.
#[derive(Default)]
pub(crate) struct Owner {
    /// The cluster that they belong to.
    pub(crate) member_of: Option<String>,
    /// They have topics that a cluster is to begin with.
    pub(crate) brings: bool,
    /// The initial SCRAM users were created while the broker was standalone.
    pub(crate) has_initial_users: bool,
}

/// A copy takes no writes, and what took some is no copy; what a cluster's controllers decide on is nobody's own: none
/// becomes another by a forgotten setting.
pub(crate) async fn check_owner(config: &Config, found: &Found) -> Result<Owner, String> {
    let dirs: Vec<&Path> = found.dirs.iter().map(|found| found.dir.path()).collect();
    let noted = async |note| notes::noted(&dirs, note).await.map_err(|error| error.to_string());
    let (known, member_of) = (noted(COPY_OF).await?, noted(MEMBER_OF).await?);
    let first = dirs.first().map(|dir| dir.display().to_string()).unwrap_or_default();
    if let (Some(cluster_id), None) = (&member_of, &config.member) {
        return Err(format!(
            "{first} belongs to a member of cluster {cluster_id}: give process.roles=broker and \
             controller.quorum.bootstrap.servers, or another directory"
        ));
    }
    let has_own = member_of.is_none() && !found.catalog.topics.is_empty();
    let begins = config.controller.as_ref().is_some_and(|here| here.is_sole);
    if config.member.is_some() && has_own && !begins {
        return Err(format!(
            "{first} has topics of its own, which the controllers do not know. Set weir.standalone=true to \
             serve them as before, start a cluster from them (process.roles=broker,controller without \
             other controllers), or join with an empty directory"
        ));
    }
    // A broker without topics may still have ACLs and users, which its cluster must inherit.
    let has_metadata = !found.catalog.secured.is_empty() || !found.catalog.groups.is_empty();
    let brings =
        config.member.is_some() && begins && (has_own || member_of.is_none() && has_metadata);
    let has_initial_users = noted(INITIAL_USERS_CREATED).await?.is_some();
    match (known, &config.shadow) {
        (Some(cluster_id), None) => Err(format!(
            "{first} is a copy of cluster {cluster_id}, as its file {COPY_OF} records: give weir.shadow.of to go on copying; to let it accept writes, \
             run `weir promote` on all directories of log.dirs"
        )),
        (None, Some(shadow)) if !found.catalog.topics.is_empty() => Err(format!(
            "{first} has topics of its own, and cannot become a copy of {} (weir.shadow.of): give an empty directory",
            shadow.servers
        )),
        _ => Ok(Owner { member_of, brings, has_initial_users }),
    }
}

/// Says what a start found.
pub(crate) fn tell_found(found: &Found) {
    for (path, failure) in &found.failed {
        error!("{}: the directory is offline: {failure}", path.display());
    }
    for text in &found.warnings {
        warning!("{text}");
    }
    for FoundDir { dir, replay, .. } in &found.dirs {
        if let Some(lost) = &replay.lost {
            error!("{}: every partition is refused: {lost}", dir.path().display());
        }
        if !dir.was_clean() && !dir.is_new() {
            let appends: usize = replay.partitions.values().map(|notes| notes.appends.len()).sum();
            info!(
                "{}: not stopped cleanly; read {} MB of journal: {} partitions, {appends} journaled writes",
                dir.path().display(),
                replay.bytes / 1_000_000,
                replay.partitions.len()
            );
        }
    }
}

/// Says what the last process had in memory only.
pub(crate) fn tell_left(left: &LeftTails) {
    if left.bytes() > 0 {
        info!("the last process left {} bytes in memory", left.bytes());
    }
    if left.damaged > 0 {
        warning!(
            "{} slabs of the memory that the last process left are damaged, and passed over: acks=1 records of its last \
             second may be lost",
            left.damaged
        );
    }
    if left.of_copies > 0 {
        warning!(
            "{} slabs in memory were left by a broker with a copy of this directory, or with its original: they are not taken over",
            left.of_copies
        );
    }
    if let Some((path, why)) = left.unusable.iter().find(|(path, _)| left.has_made(path)) {
        warning!(
            "{}, which this broker has left, is passed over: {why}; acks=1 records of its last second may be lost",
            path.display()
        );
    } else if let Some((path, why)) = left.unusable.first() {
        info!(
            "{} files of brokers' memory are passed over, as {}: {why}; if a kill of this broker left one, its newest \
             acks=1 records are in there",
            left.unusable.len(),
            path.display()
        );
    }
}
