//! Checks at startup that the log directories match the node's settings, and logs what recovery found.

use crate::server::cluster_id;
use crate::shard::node::check_enforces;
use config::Config;
use config::logging::{error, info, warning};
use metadata::standalone::StoredRecords;
use model::TopicId;
use std::path::Path;
use storage::LeftTails;
use storage::directory::catalog::Catalog;
use storage::directory::data_dirs::{Found, FoundDir};
use storage::directory::notes::{self, COPY_OF, INITIAL_USERS_CREATED, MEMBER_OF};

/// The ownership that the log directories record, which limits the roles in which they can be used.
#[derive(Default)]
pub(crate) struct Owner {
    /// The ID of the cluster that the directories belong to.
    pub(crate) member_of: Option<String>,
    /// Whether the directories hold a standalone broker's metadata, from which a new cluster is
    /// bootstrapped.
    pub(crate) brings: bool,
    /// The initial SCRAM users were created while the broker was standalone.
    pub(crate) has_initial_users: bool,
}

/// What the usable log directories hold. A start has opened them, and `weir doctor` has not.
pub(crate) struct Stored<'a> {
    pub(crate) dirs: Vec<&'a Path>,
    pub(crate) catalog: &'a Catalog,
    /// The cluster id in the superblocks, if there are any.
    pub(crate) random_id: Option<TopicId>,
}

/// Without `metadata.log.dir`, selects the log directory that already has the metadata log. The
/// order of `log.dirs` may have changed since the log was created.
pub(crate) fn locate_metadata_log(config: &mut Config) {
    if let Some(here) = &mut config.controller
        && config.set.get("metadata.log.dir").is_none_or(|dir| dir.is_empty())
        && let Some(dir) = config.data_dirs.iter().find(|dir| quorum::has_log_in(dir))
    {
        here.dir.clone_from(dir);
    }
}

/// Checks that a broker with these settings may use the log directories, and returns their owner.
/// It changes nothing, so every such rule belongs here, where `weir doctor` applies it too.
pub(crate) async fn check_stored(config: &Config, stored: &Stored<'_>) -> Result<Owner, String> {
    let owner = check_owner(config, stored).await?;
    let is_unused = owner.member_of.is_some() || stored.catalog.topics.is_empty();
    if let Some(random) = stored.random_id.filter(|_| !is_unused) {
        cluster_id::check_kept(config, &stored.dirs, random).await?;
    }
    if config.member.is_none() {
        check_enforces(config, &StoredRecords::decode(&stored.catalog.secured)?.security)?;
    }
    Ok(owner)
}

/// Checks that the directories fit the configured role, and returns their owner. A missing or wrong
/// setting must not make a shadow writable, turn existing topics into a shadow, or move data into
/// or out of a cluster.
async fn check_owner(config: &Config, found: &Stored<'_>) -> Result<Owner, String> {
    let noted =
        async |note| notes::noted(&found.dirs, note).await.map_err(|error| error.to_string());
    let (known, member_of) = (noted(COPY_OF).await?, noted(MEMBER_OF).await?);
    let first = found.dirs[0].display();
    if let (Some(cluster_id), None) = (&member_of, &config.member) {
        let is_combined = found.dirs.iter().any(|dir| quorum::has_log_in(dir));
        let roles = if is_combined { "broker,controller" } else { "broker" };
        return Err(format!(
            "{first} belongs to a broker of cluster {cluster_id}; set process.roles={roles} and the \
             listeners and controllers that it had, or use another directory"
        ));
    }
    if let (Some(cluster_id), None) = (&known, &config.shadow) {
        return Err(format!(
            "{first} is a shadow of cluster {cluster_id}, as its file {COPY_OF} records; set \
             weir.shadow.of to continue replicating, or run `weir promote` on all directories of \
             log.dirs to accept writes"
        ));
    }
    let has_own = member_of.is_none() && !found.catalog.topics.is_empty();
    let begins = config.controller.as_ref().is_some_and(|here| here.is_sole);
    if config.member.is_some() && has_own && !begins {
        return Err(format!(
            "{first} has topics of its own, which the controllers do not know; set weir.standalone=true to \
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
        (None, Some(shadow)) if !found.catalog.topics.is_empty() => Err(format!(
            "{first} has topics of its own, so it cannot become a shadow of {} (weir.shadow.of); \
             use an empty directory",
            shadow.servers
        )),
        _ => Ok(Owner { member_of, brings, has_initial_users }),
    }
}

/// Logs the results of opening the log directories and replaying their journals.
pub(crate) fn log_recovery_results(found: &Found) {
    for (path, failure) in &found.failed {
        error!("The log directory is offline.", dir = path.display(), error = failure);
    }
    for text in &found.warnings {
        warning!("{text}");
    }
    for FoundDir { dir, replay, .. } in &found.dirs {
        for doubtful in &replay.quarantined {
            let text = doubtful.event();
            warning!("{text}");
        }
        if let Some(lost) = &replay.lost {
            error!(
                "Journal recovery failed, so every partition in the log directory is offline.",
                dir = dir.path().display(),
                error = lost
            );
        }
        if !dir.was_clean() && !dir.is_new() {
            info!(
                "Replayed the journal after an unclean shutdown.",
                dir = dir.path().display(),
                bytes = replay.bytes,
                partitions = replay.partitions.len(),
                writes = replay.appends
            );
        }
    }
}

/// Logs the state of the previous process's shared-memory tail cache.
pub(crate) fn log_previous_tail_cache(left: &LeftTails) {
    if left.bytes() > 0 {
        info!("Found the previous process's shared-memory tail.", bytes = left.bytes());
    }
    if left.corrupt_slabs > 0 {
        warning!(
            "Skipped corrupt slabs of the shared-memory tail; acks=1 records from the last second \
             before the crash may be lost.",
            slabs = left.corrupt_slabs
        );
    }
    if left.slabs_of_clones > 0 {
        warning!(
            "Ignored shared-memory slabs that belong to a clone of this log directory or to its \
             original.",
            slabs = left.slabs_of_clones
        );
    }
    if let Some((path, why)) = left.unusable.iter().find(|(path, _)| left.owns_file(path)) {
        warning!(
            "Skipped an unusable shared-memory file of this broker; acks=1 records from the last \
             second before the crash may be lost.",
            path = path.display(),
            error = why
        );
    } else if let Some((path, why)) = left.unusable.first() {
        info!(
            "Skipped unusable shared-memory files. If a crash of this broker left one of them, it \
             holds the newest acks=1 records.",
            files = left.unusable.len(),
            example = path.display(),
            error = why
        );
    }
}
