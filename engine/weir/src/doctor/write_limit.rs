//! Reports whether bandwidth, IOPS or flushes limit the writes to a running broker's log directories.
//!
//! The broker decides that, and this check only reads its metric. The check never fails, because a
//! busy broker is healthy. It never reports `ok` either, because the metric can be unavailable.

use super::check::{Check, Findings};
use super::{metrics, network};
use config::Config;
use runtime::clock::Nanos;

pub(super) const NAME: &str = "disk.limit";

pub(super) async fn check(config: &Config, deadline: Nanos, findings: &Findings) {
    // If another process has the port, its metrics are not those of this node.
    if let Some(address) = metrics::local_address(config)
        && network::node_on_port(config, address.port()).is_some()
        && let Ok(page) = metrics::fetch(&address.to_string(), "/metrics", deadline).await
    {
        page.lines().filter_map(warning).for_each(|check| findings.add(check));
    }
}

/// The warning for a line of the metrics page, if that line reports a limit.
fn warning(line: &str) -> Option<Check> {
    let labels = line.strip_prefix("weir_directory_write_limit{dir=\"")?.strip_suffix("\"} 1")?;
    let (dir, limit) = labels.rsplit_once("\",limit=\"")?;
    let (cause, remedy) = match limit {
        "bandwidth" => (
            "the disk's bandwidth limits",
            "provision more throughput, add a disk to log.dirs, or set the producers' compression.type",
        ),
        "iops" => (
            "the disk's IOPS limit",
            "provision more IOPS, add a disk to log.dirs, or raise the producers' linger.ms and batch.size",
        ),
        "flushes" => (
            "the disk's cache flushes limit",
            "use a disk with power-loss protection, or raise the producers' linger.ms and batch.size",
        ),
        _ => return None,
    };
    Some(Check::warn(NAME, format!("{dir}: {cause} the broker's writes"), remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::check::Status;

    #[test]
    fn each_limit_is_a_warning_with_its_directory_and_its_own_remedy() {
        for (limit, remedy) in
            [("bandwidth", "more throughput"), ("iops", "more IOPS"), ("flushes", "power-loss")]
        {
            let line = format!(r#"weir_directory_write_limit{{dir="/a, b",limit="{limit}"}} 1"#);
            let check = warning(&line).unwrap();
            assert_eq!(check.status, Status::Warn);
            assert!(check.value.starts_with("/a, b: "), "{check:?}");
            assert!(check.value.to_lowercase().contains(limit), "{check:?}");
            assert!(check.remedy.unwrap().contains(remedy), "{limit}");
        }
    }

    #[test]
    fn lines_that_report_no_known_limit_add_nothing_to_the_report() {
        for line in [
            "# TYPE weir_directory_write_limit gauge",
            r#"weir_directory_write_limit{dir="/a",limit="iops"} 0"#,
            r#"weir_directory_write_limit{dir="/a",limit="other"} 1"#,
            r#"weir_directory_write_limit{dir="/a",li"#,
            r#"weir_directory_full{dir="/a"} 1"#,
        ] {
            assert!(warning(line).is_none(), "{line}");
        }
    }
}
