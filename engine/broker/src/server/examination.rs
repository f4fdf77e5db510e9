//! Applies the rules of a start to a node's stored data without opening it, for `weir doctor`.
//!
//! It has no rule of its own. It takes no lock and changes no file, so the node may be running.

use crate::cluster::registration::check_same_cluster;
use crate::observe::partition_log::with_remedy;
use crate::server::startup_checks::{Owner, Stored, check_stored, locate_metadata_log};
use crate::server::{embedded_controller, host_limits};
use crate::shard::node::check_enforces;
use config::Config;
use quorum::ServedListener;
use std::path::Path;
use storage::directory::data_dir::DataDir;
use storage::directory::data_dirs;
use storage::error::{DUPLICATE_REMEDY, MISSING_REMEDY};
use wire::messages::ControllerListener;

/// A problem with which a node still starts.
#[derive(Debug, PartialEq, Eq)]
pub struct Defect {
    /// What is wrong.
    pub cause: String,
    /// What the operator can do.
    pub remedy: &'static str,
    /// Whether the node lacks records that it had, or cannot serve them.
    pub loses_data: bool,
}

/// A broker cannot tell from its own directories whether a partition has other replicas.
const MISSING_REPLICA_REMEDY: &str = "mount the missing directory or restore it from a backup; \
    otherwise a start replicates those that have another replica, and the others are lost";

/// Checks that a start could replay the journals of a log directory that no broker uses.
///
/// # Errors
/// The cause for which all its partitions would be offline, with the remedy if there is one.
pub async fn examine_journals(config: &Config, dir: &Path) -> Result<(), String> {
    // `examine_data` reports an unusable directory.
    let Ok(Some(superblock)) = DataDir::examine(dir, config.node_id).await else { return Ok(()) };
    data_dirs::examine_journals(dir, &superblock.journals).await.map_err(|why| with_remedy(&why))
}

/// Checks that a start would accept the log directories and the metadata log. Returns the
/// defects with which it would start.
///
/// # Errors
/// The text with which the start would fail.
pub async fn examine_data(config: &Config) -> Result<Vec<Defect>, String> {
    host_limits::check_directories(config).await?;
    let (mut owner, mut defects) = (Owner::default(), Vec::new());
    let warning = |cause, remedy| Defect { cause, remedy, loses_data: false };
    if config.is_broker() {
        let found = data_dirs::examine(&config.data_dirs, config.node_id).await;
        let found = found.map_err(|error| error.to_string())?;
        let dirs = found.dirs.iter().map(|dir| dir.as_path()).collect();
        let stored = Stored { dirs, catalog: &found.catalog, random_id: found.cluster_id };
        owner = check_stored(config, &stored).await?;
        let remedy =
            "mount the missing volume and list it in log.dirs, unless you have replaced it";
        defects.extend(found.warning.map(|why| warning(why, remedy)));
        let remedy = if config.member.is_none() { MISSING_REMEDY } else { MISSING_REPLICA_REMEDY };
        for (ids, place, remedy) in [
            (&found.absent, "no log directory", remedy),
            (&found.duplicated, "several log directories", DUPLICATE_REMEDY),
        ] {
            let Some(id) = ids.first() else { continue };
            let topic = found.catalog.topics.iter().find(|topic| topic.id == id.topic_id);
            let (name, count) = (topic.map_or("", |topic| &topic.name), ids.len());
            let cause =
                format!("partitions are in {place}: {name}-{} ({count} in all)", id.partition);
            defects.push(Defect { cause, remedy, loses_data: true });
        }
    }
    let mut config = config.clone();
    locate_metadata_log(&mut config);
    let Some(here) = &config.controller else { return Ok(defects) };
    let port = here.listener.advertised.as_ref().map(|at| at.port).filter(|port| *port > 0);
    let port = port.unwrap_or(here.listener.address.port());
    let (name, host) = (here.listener.name.clone(), here.listener.advertised_host());
    let (security, users) = (here.listener_security.clone(), here.listener_users.clone());
    let first = ServedListener { at: ControllerListener { name, host, port }, security, users };
    let settings = embedded_controller::settings(&config, here, vec![first], String::new(), &owner);
    let found = quorum::examine(&settings).await?;
    check_enforces(&config, &found.secured)?;
    let is_new = found.cluster_id.is_empty();
    if let Some(id) = settings.listed_id().filter(|id| is_new && *id != settings.node_id) {
        let why = format!(
            "controller.quorum.voters lists this controller's address with the id {id}, so a new \
             cluster cannot bootstrap"
        );
        defects.push(warning(why, "list each address with the node.id of its controller"));
    }
    if let Some(own) = owner.member_of.as_ref().filter(|_| !found.cluster_id.is_empty()) {
        check_same_cluster(own, &found.cluster_id).map_err(|error| error.to_string())?;
    }
    let remedy = "keep the other controllers running, from which a start replicates the metadata \
                  log, and replace this disk";
    defects.extend(found.corruption.map(|cause| Defect { cause, remedy, loses_data: true }));
    Ok(defects)
}
