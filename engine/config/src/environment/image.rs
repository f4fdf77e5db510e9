//! The defaults of Weir's container image.

use super::bitnami;
use crate::sources::Sources;
use crate::standalone;
use std::path::Path;

pub(super) const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";
const ORIGIN: &str = "the image's default";
/// The container image's limit on the default number of shards if there is no CPU quota. Such a
/// container usually shares its host with many others.
const SHARDS_MAX: usize = 4;
const OWN_DIR: &str = "/var/lib/kafka/data";
/// The default log directories of other Kafka container images: Bitnami's, Kafka's default, those
/// of Kafka's sample files, and Debezium's. Each is paired with its highest ancestor at which a
/// mounted volume still counts as meant for that directory.
const REPLACED_DIRS: [(&str, &str); 6] = [
    ("/bitnami/kafka/data", "/bitnami"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kraft-broker-logs", "/tmp/kraft-broker-logs"),
    ("/tmp/kraft-controller-logs", "/tmp/kraft-controller-logs"),
    ("/kafka/data", "/kafka"),
];

/// The configuration file that is mounted where Apache's or Bitnami's image looks for one.
#[must_use]
pub fn mounted_config_file() -> Option<String> {
    let dirs = ["/mnt/shared/config"].into_iter().chain(bitnami::CONFIG_DIRS);
    dirs.map(|dir| format!("{dir}/server.properties")).find(|path| Path::new(path).exists())
}

/// Replaces the host of each listener with the wildcard address.
pub(super) fn on_all_addresses(listeners: &str) -> String {
    let replace = |listener: &str| {
        let scheme = listener.find("://").map_or("", |at| &listener[..at + 3]);
        match listener[scheme.len()..].rsplit_once(':') {
            Some((_, port)) => format!("{scheme}{}:{port}", crate::listeners::all_addresses()),
            None => listener.to_owned(),
        }
    };
    listeners.split(',').map(str::trim).map(replace).collect::<Vec<_>>().join(",")
}

/// Chooses the container's default log directory, given the content of `/proc/self/mountinfo`. Also
/// returns a warning if a mounted data volume stays unused.
///
/// A volume that is mounted at the default directory of another Kafka image is used, because the
/// container's own volume is removed with the container. A directory that already has Weir's data
/// stays in use.
pub(super) fn log_directory(
    mounts: &str,
    has_data: impl Fn(&str) -> bool,
) -> (&'static str, Option<String>) {
    let points: Vec<&str> = mounts.lines().filter_map(|line| line.split(' ').nth(4)).collect();
    let is_mounted = |(dir, top): &&(&str, &str)| {
        let holds =
            |point: &&str| Path::new(dir).starts_with(point) && Path::new(point).starts_with(top);
        points.iter().any(holds)
    };
    let mounted: Vec<&str> = REPLACED_DIRS.iter().filter(is_mounted).map(|(dir, _)| *dir).collect();
    // Earlier releases always chose Bitnami's directory if it was mounted, and otherwise their own.
    let earlier = mounted.first().copied().filter(|dir| *dir == REPLACED_DIRS[0].0);
    let with_data =
        [earlier.unwrap_or(OWN_DIR)].into_iter().chain(mounted.clone()).find(|dir| has_data(dir));
    let chosen = with_data.or(mounted.first().copied()).unwrap_or(OWN_DIR);
    let warning = mounted.iter().find(|dir| **dir != chosen).map(|unused| {
        format!(
            "The volume at {unused} is not used, and the records are in {chosen}. Make sure that \
             this directory outlives the container, or move its content and set log.dirs."
        )
    });
    (chosen, warning)
}

/// Fails if `dir` contains shell scripts. Bitnami's image runs those at the first start, and they
/// may create users or ACLs, but Weir's image does not run them.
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
    if sources.names().all(|name| name != "log.dirs") {
        let (dir, warning) = log_directory(&mounts, standalone::is_used);
        sources.fill("log.dirs", dir, ORIGIN);
        sources.warnings.extend(warning);
    }
    let is_default = sources.names().all(|name| name != "weir.metrics.listen");
    sources.has_default_metrics_port = is_default;
    sources.fill(
        "weir.metrics.listen",
        &format!("{}:9404", crate::listeners::all_addresses()),
        ORIGIN,
    );
    if sources.given("listeners").is_none() {
        sources.fill(
            "listeners",
            &format!("PLAINTEXT://{}:9092", crate::listeners::all_addresses()),
            ORIGIN,
        );
        // Bitnami's image advertises the host name, and so does Kafka with a file.
        if !is_bitnami && sources.file.is_none() {
            sources.fill("advertised.listeners", "PLAINTEXT://localhost:9092", ORIGIN);
        }
    }
    sources.default_shards_max = Some(SHARDS_MAX);
}
