//! `weir recover-quorum`, `weir rejoin` and `weir promote`: recovery steps on the directories of a
//! stopped node.
//!
//! Each command explains what it would do, and changes nothing without `--execute`.

use crate::tools::{on_runtime, print_error, say};
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::{listens, within};
use quorum::Survivor;
use runtime::file::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use storage::directory::data_dir::DataDir;
use storage::directory::doubts;
use storage::directory::notes::{self, COPY_OF, MEMBER_OF, METADATA_SEEN};

/// A controller that does not accept a connection within this time counts as gone.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn commands() -> [Command; 3] {
    let execute = Arg::new("execute")
        .long("execute")
        .action(ArgAction::SetTrue)
        .help("Make the change; without this flag the command only explains it");
    let dirs = Arg::new("dirs")
        .value_name("DIR")
        .required(true)
        .value_parser(clap::value_parser!(PathBuf));
    let decide_alone = Command::new("recover-quorum")
        .about("Recover from permanent loss of the controller quorum by making one controller the \
             only voter")
        .long_about(
            "Reads the metadata log of a stopped controller, and reports the other voters and what may be lost. With \
             --execute, the controller becomes the only voter and skips all leader epochs and producer ids that the lost \
             voters may have used. The command refuses while another voter responds.",
        )
        .arg(execute.clone())
        .arg(dirs.clone().help("The directory that holds the controller's __cluster_metadata-0"));
    let rejoin = Command::new("rejoin")
        .about("Prepare a stopped node to return after recover-quorum, or after a restore from a \
             snapshot")
        .long_about(
            "Prepares a node whose metadata is ahead of its cluster's. The node then accepts the controllers' metadata, \
             truncates the records that its leaders do not have, and deletes the topics that the controllers do not know.",
        )
        .arg(execute.clone())
        .arg(Arg::new("from-snapshot").long("from-snapshot").action(ArgAction::SetTrue).help(
            "The directories were restored from a snapshot, so they may lack records and votes that the cluster counts on",
        ))
        .arg(dirs.clone().num_args(1..).help("All log.dirs of the node, and its metadata.log.dir"));
    let promote = Command::new("promote")
        .about("Turn a stopped shadow into a broker that accepts writes")
        .arg(execute)
        .arg(dirs.num_args(1..).help("All log.dirs of the shadow"));
    [decide_alone, rejoin, promote]
}

/// Runs the command of this name from `commands`.
pub(crate) fn run(name: &str, args: &ArgMatches) -> ExitCode {
    let dirs: Vec<&Path> =
        args.get_many::<PathBuf>("dirs").into_iter().flatten().map(PathBuf::as_path).collect();
    let execute = args.get_flag("execute");
    let result = on_runtime(async {
        match name {
            "rejoin" => rejoin(&dirs, args.get_flag("from-snapshot"), execute).await,
            "promote" => promote(&dirs, execute).await,
            _ => decide_alone(dirs[0], execute).await,
        }
    });
    match result {
        Some(Ok(())) => ExitCode::SUCCESS,
        Some(Err(why)) => {
            print_error(why);
            ExitCode::FAILURE
        }
        None => ExitCode::FAILURE,
    }
}

async fn decide_alone(dir: &Path, execute: bool) -> Result<(), String> {
    let survivor = Survivor::open(dir).await?;
    let (node_id, (epoch, offset)) = (survivor.node_id(), survivor.end());
    let (cluster_id, others) = (survivor.cluster_id(), survivor.other_voters());
    say!(
        "controller {node_id} of cluster {cluster_id} has the metadata up to offset {offset}, epoch {epoch}"
    );
    if let Some(why) = survivor.corruption() {
        say!("{why}; the controller can only continue from the intact part");
    } else if others.is_empty() {
        say!(
            "this controller is the only voter; start it, unless its log was restored from an \
             older backup"
        );
    }
    for (id, address) in &others {
        // Any process that listens at the address counts as a live voter, even if it requires TLS.
        if within(CONNECT_TIMEOUT, listens(address)).await == Some(true) {
            return Err(format!(
                "controller {id} is also a voter and still responds at {address}; stop it before \
                 you recover the quorum without it"
            ));
        }
        say!("controller {id} is also a voter and does not respond at {address}");
    }
    say!("");
    say!(
        "All metadata after offset {offset} is lost: topics, configuration and ISR changes. Acknowledged records may \
         be lost with it. If several controllers remain, choose the one with the highest epoch and offset."
    );
    if !execute {
        say!("Nothing was changed. --execute makes controller {node_id} the only voter.");
        return Ok(());
    }
    survivor.recover_quorum().await?;
    say!("Controller {node_id} is now the only voter. Next:");
    say!("  1. Start it, and restart the other brokers that remain.");
    say!(
        "  2. Run `weir cluster elect-leaders --unclean --all-topics` to give every offline partition a leader."
    );
    say!(
        "  3. Run `weir rejoin DIR --execute` on each lost node that comes back, before it starts."
    );
    say!("  4. Run `weir cluster add-controller HOST:PORT` for each new or returning controller.");
    say!("Partitions refuse acks=all until their ISR has min.insync.replicas members again.");
    Ok(())
}

/// Locks the data directories, which fails while a broker uses them.
async fn lock(dirs: &[&Path]) -> Result<Vec<File>, String> {
    let mut locks = Vec::new();
    for dir in dirs {
        locks.push(DataDir::hold(dir).await.map_err(|error| error.to_string())?.0);
    }
    Ok(locks)
}

async fn noted(dirs: &[&Path], note: &str) -> Result<Option<String>, String> {
    notes::noted(dirs, note).await.map_err(|error| error.to_string())
}

async fn remove(dirs: &[&Path], note: &str) -> Result<(), String> {
    for dir in dirs {
        notes::remove(dir, note).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn rejoin(dirs: &[&Path], from_snapshot: bool, execute: bool) -> Result<(), String> {
    // A separate metadata.log.dir is no data directory: it has a metadata log but no superblock.
    let is_data = |dir: &&Path| !quorum::has_log_in(dir) || dir.join("superblock.0").exists();
    let data: Vec<&Path> = dirs.iter().copied().filter(is_data).collect();
    let _locks = lock(&data).await?;
    let mut controllers = Vec::new();
    for dir in dirs.iter().filter(|dir| quorum::has_log_in(dir)) {
        controllers.push((dir, Survivor::open(dir).await?));
    }
    if controllers.is_empty() && noted(&data, MEMBER_OF).await?.is_none() {
        return Err(format!(
            "{}: the node is not a member of a cluster, so it has nothing to rejoin; start it as usual",
            dirs[0].display()
        ));
    }
    say!("This command does the following:");
    for (dir, controller) in &controllers {
        let (id, dir) = (controller.node_id(), dir.display());
        if controller.other_voters().is_empty() {
            say!(
                "- Controller {id} is the only voter and keeps its log. It skips the leader epochs that a newer log may have used."
            );
        } else {
            say!(
                "- It moves the metadata log of controller {id} to {dir}/quarantine. The controller copies the log from the \
                 other voters, so they must be able to elect a leader without it."
            );
        }
    }
    if !data.is_empty() {
        say!(
            "- It lets the broker accept the controllers' metadata. The broker then DELETES the topics and replicas that the \
             controllers do not know, and truncates records that its leaders do not have."
        );
    }
    if from_snapshot && !data.is_empty() {
        say!(
            "- It marks the last shutdown as unclean, so that the broker is not eligible to lead until it has caught up."
        );
    }
    if !execute {
        say!("Nothing was changed. Add --execute to do it.");
        return Ok(());
    }
    for dir in data.iter().filter(|_| from_snapshot) {
        doubts::forget_epoch(dir).await.map_err(|error| error.to_string())?;
    }
    for (_, controller) in controllers {
        if controller.other_voters().is_empty() {
            controller.recover_quorum().await?;
        } else {
            say!("The old metadata log is in {}.", controller.retire().await?.display());
        }
    }
    // Removed last, because this file is what stops the broker from accepting older metadata.
    remove(&data, METADATA_SEEN).await?;
    say!(
        "Done. Start the node with the current controllers in controller.quorum.bootstrap.servers."
    );
    Ok(())
}

async fn promote(dirs: &[&Path], execute: bool) -> Result<(), String> {
    let _locks = lock(dirs).await?;
    let Some(source) = noted(dirs, COPY_OF).await? else {
        return Err(format!(
            "{}: the directory is not a shadow's copy, or it has already been promoted",
            dirs[0].display()
        ));
    };
    say!(
        "The directories hold a copy of cluster {source}. After the promotion the broker accepts writes and can never \
         copy that cluster again. Records that it has not copied yet stay missing, and groups that have read them are moved back."
    );
    if !execute {
        say!("Nothing was changed. Add --execute to promote the copy.");
        return Ok(());
    }
    notes::promote(dirs, &source).await.map_err(|error| error.to_string())?;
    say!("Done. Start the broker without weir.shadow.of.");
    Ok(())
}
