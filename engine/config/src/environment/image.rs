//! The defaults of Weir's container image.

use super::bitnami;
use crate::sources::Sources;
use std::path::Path;

pub(super) const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";
const ORIGIN: &str = "the image's default";
/// Without a CPU limit, a container usually shares its host with many others.
const SHARDS_MAX: usize = 4;

/// The configuration file that is mounted where Apache's or Bitnami's image looks for one.
#[must_use]
pub fn mounted_config_file() -> Option<String> {
    let dirs = ["/mnt/shared/config"].into_iter().chain(bitnami::CONFIG_DIRS);
    dirs.map(|dir| format!("{dir}/server.properties")).find(|path| Path::new(path).exists())
}

/// The wildcard address, which covers IPv6 if the kernel has it.
fn all_addresses() -> &'static str {
    if Path::new("/proc/net/if_inet6").exists() { "[::]" } else { "0.0.0.0" }
}

/// Replaces the host of each listener with the wildcard address.
pub(super) fn on_all_addresses(listeners: &str) -> String {
    let replace = |listener: &str| {
        let scheme = listener.find("://").map_or("", |at| &listener[..at + 3]);
        match listener[scheme.len()..].rsplit_once(':') {
            Some((_, port)) => format!("{scheme}{}:{port}", all_addresses()),
            None => listener.to_owned(),
        }
    };
    listeners.split(',').map(str::trim).map(replace).collect::<Vec<_>>().join(",")
}

/// The log directory, given the content of `/proc/self/mountinfo`.
pub(super) fn log_directory(mounts: &str) -> &'static str {
    let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    match points.any(|point| ["/bitnami", "/bitnami/kafka", "/bitnami/kafka/data"].contains(&point))
    {
        true => "/bitnami/kafka/data",
        false => "/var/lib/kafka/data",
    }
}

/// Bitnami's image runs these scripts at the first start. They may create users or ACLs.
pub(super) fn check_init_scripts(dir: &Path) -> Result<(), String> {
    let mut files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    match files.any(|file| file.path().extension().is_some_and(|extension| extension == "sh")) {
        true => Err(format!(
            "this image does not run the scripts in {INIT_SCRIPTS}; run them in a set-up \
             container, and remove the mount"
        )),
        false => Ok(()),
    }
}

pub(super) fn add_defaults(sources: &mut Sources, is_bitnami: bool) {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    sources.fill("log.dirs", log_directory(&mounts), ORIGIN);
    sources.fill("weir.metrics.listen", &format!("{}:9404", all_addresses()), ORIGIN);
    if sources.given("listeners").is_none() {
        sources.fill("listeners", &format!("PLAINTEXT://{}:9092", all_addresses()), ORIGIN);
        // Bitnami's image advertises the host name, and so does Kafka with a file.
        if !is_bitnami && sources.file.is_none() {
            sources.fill("advertised.listeners", "PLAINTEXT://localhost:9092", ORIGIN);
        }
    }
    sources.default_shards_max = Some(SHARDS_MAX);
}
