//! Fetches metrics for the support bundle of `weir doctor --bundle`, and packs the bundle's files
//! into a gzip-compressed tar archive.

use super::check::{Check, Findings};
use super::{metrics, network};
use config::Config;
use flate2::Compression;
use flate2::write::GzEncoder;
use runtime::clock::{self, Nanos};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The directory into which the archive unpacks.
const TOP: &str = "weir-doctor";
const METRICS: &str = "bundle.metrics";

/// Adds to the support bundle the metrics of the local node that runs with these settings.
pub(super) async fn local_metrics(config: &Config, deadline: Nanos, findings: &Findings) {
    let Some(address) = metrics::local_address(config) else {
        let value = "the bundle has no metrics of this node, which has no fixed metrics port";
        return findings.add(Check::warn(METRICS, value, "set weir.metrics.listen"));
    };
    if network::node_on_port(config, address.port()).is_none() {
        let value = "the bundle has no metrics of this node, which is not running";
        return findings.add(Check::warn(METRICS, value, "start the node to include them"));
    }
    let failure =
        metrics(&address.to_string(), "node", config.is_broker(), deadline, findings).await;
    failure.into_iter().for_each(|check| findings.add(check));
}

/// Adds the metrics pages at `address` (HOST:PORT) to the support bundle, as files in `folder`.
/// Returns a warning if that fails.
pub(super) async fn metrics(
    address: &str,
    folder: &str,
    is_broker: bool,
    deadline: Nanos,
    findings: &Findings,
) -> Option<Check> {
    let pages = [("/metrics", "metrics.txt"), ("/metrics/groups", "metrics-groups.txt")];
    for (path, file) in &pages[..if is_broker { 2 } else { 1 }] {
        match metrics::fetch(address, path, deadline).await {
            Ok(page) => findings.attach(format!("{folder}/{file}"), page),
            Err(why) => {
                let value = format!("the bundle lacks {address}{path}: {why}");
                return Some(Check::warn(
                    METRICS,
                    value,
                    "set weir.metrics.listen to an address that this machine can reach",
                ));
            }
        }
    }
    None
}

/// Creates the archive, readable only by its owner. An existing file is never replaced.
pub(super) fn write(path: &Path, files: &[(String, String)]) -> Check {
    let create = || {
        let archive = pack(files)?;
        let mut options = std::fs::OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(&archive).inspect_err(|_| drop(std::fs::remove_file(path)))
    };
    match create() {
        Ok(()) => Check::ok("bundle", format!("{} has {} files", path.display(), files.len())),
        Err(error) => Check::fail(
            "bundle",
            format!("{} cannot be created: {error}", path.display()),
            "name a new file in a writable directory",
        ),
    }
}

fn pack(files: &[(String, String)]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(clock::unix_ms().unsigned_abs() / 1000);
        archive.append_data(&mut header, format!("{TOP}/{name}"), content.as_bytes())?;
    }
    archive.into_inner()?.finish()
}
