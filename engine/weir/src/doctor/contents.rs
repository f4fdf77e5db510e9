//! Reports what the node's directories hold, and whether a start would accept it.

use super::check::{Check, Findings, Status};
use super::{directories, running};
use broker::server::{access, examine_data, examine_journals};
use config::Config;
use std::path::{Path, PathBuf};
use storage::directory::data_dir::DataDir;

pub(super) const NAME: &str = "dir.contents";

fn failure(why: &str) -> Check {
    Check::of_message(Status::Fail, NAME, why, "check the disk")
}

pub(super) async fn check(config: &Config, findings: &Findings) {
    // Reading a pipe would use up the time limit.
    if let Err(why) = access::check_no_pipes(config) {
        return findings.add(failure(&why));
    }
    let (mut checks, mut is_accessible) = (Vec::new(), true);
    for dir in directories::all(config) {
        // `dir.owner` reports a directory that cannot be used at all.
        is_accessible &= access::check_directory(config, &dir).is_ok();
        let holder = directories::running_node(&dir);
        if let Some(pid) = holder.filter(|pid| running::is_other_program(*pid)) {
            let value =
                format!("{}: process {pid} holds the lock, and is not a node", dir.display());
            checks.push(Check::fail(NAME, value, "stop that process, or wait until it ends"));
        } else if config.is_broker() && config.data_dirs.contains(&dir) && !dir.is_file() {
            checks.push(describe(config, &dir, holder).await);
        }
    }
    if is_accessible {
        // A running node can replace a file between two reads, so only a repeated result counts.
        let mut result = examine_data(config).await;
        if result != Ok(Vec::new()) {
            result = examine_data(config).await;
        }
        match result.map_err(|why| failure(&why)) {
            Ok(defects) => checks.extend(defects.into_iter().map(|one| match one.loses_data {
                true => Check::fail(NAME, one.cause, one.remedy),
                false => Check::warn(NAME, one.cause, one.remedy),
            })),
            Err(refusal) => {
                checks.retain(|one| one.status != Status::Ok && one.value != refusal.value);
                checks.insert(0, refusal);
            }
        }
    }
    checks.into_iter().for_each(|check| findings.add(check));
}

/// Replays the journals of a stopped broker, and reports only problems.
pub(super) async fn check_journals(config: &Config, findings: &Findings) {
    let check = async |dir: &PathBuf| {
        let is_stopped = || directories::running_node(dir).is_none();
        // The node may start meanwhile, and `dir.owner` reports files that are not readable.
        if is_stopped()
            && access::check_files(config, dir, usize::MAX).is_ok()
            && let Err(why) = examine_journals(config, dir).await
            && is_stopped()
        {
            let remedy = "start the broker, which replicates its partitions again, and run `weir \
                          repair` only for those without another replica";
            let failure = failure(&why);
            findings.add(match config.member {
                Some(_) => Check::fail(NAME, failure.value, remedy),
                None => failure,
            });
        }
    };
    runtime::all(config.data_dirs.iter().filter(|_| config.is_broker()).map(&check).collect())
        .await;
}

async fn describe(config: &Config, dir: &Path, holder: Option<u32>) -> Check {
    let name = dir.display();
    let value = match (DataDir::examine(dir, config.node_id).await, holder) {
        (Err(why), _) => return failure(&why.to_string()),
        (Ok(_), Some(pid)) => format!(
            "{name}: in use by the running broker (process {pid}), whose partitions -b checks"
        ),
        (Ok(None), None) => format!("{name}: no data yet"),
        (Ok(Some(found)), None) => {
            format!("{name}: data of node {} in format {}", found.node_id, found.format_version)
        }
    };
    Check::ok(NAME, value)
}
