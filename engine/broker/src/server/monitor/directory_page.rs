//! The metrics of a broker's log directories.

use crate::observe::metrics::{label, put_header};
use crate::shard::node::Node;
use std::fmt::{Display, Write as _};
use std::path::Path;
use storage::directory::log_manager::SharedDir;
use storage::directory::quarantine::doubtful_bytes;
use storage::write_policy::{Limit, Report};

pub(super) fn put(node: &Node, out: &mut String) {
    put_header(out, "weir_directory_offline");
    for path in &node.config.data_dirs {
        put_sample(out, "weir_directory_offline", path, u8::from(node.is_offline(path)));
    }
    let mut put_each = |name, value: &dyn Fn(&SharedDir) -> u64| {
        put_header(out, name);
        node.dirs.iter().for_each(|dir| put_sample(out, name, &dir.path, value(dir)));
    };
    put_each("weir_directory_preallocated_bytes", &|dir| dir.reserve.preallocation().bytes());
    put_each("weir_directory_full", &|dir| dir.reserve.is_full_now().into());
    put_each("weir_directory_quarantined_bytes", &|dir| doubtful_bytes(&dir.path));
    let mut put_reported = |name, value: fn(Report) -> f64| {
        put_header(out, name);
        node.dirs
            .iter()
            .for_each(|dir| put_sample(out, name, &dir.path, value(dir.policy.report())));
    };
    put_reported("weir_directory_journaled_ratio", |report| report.journaled_share);
    put_reported("weir_directory_journal_threshold_bytes", |report| {
        report.threshold.bytes().round()
    });
    put_reported("weir_directory_byte_cost_seconds", |report| report.costs.byte_ns / 1e9);
    put_reported("weir_directory_direct_flush_cost_seconds", |report| {
        report.costs.direct_flush_ns / 1e9
    });
    let name = "weir_directory_write_limit";
    put_header(out, name);
    for dir in &node.dirs {
        let (path, current) = (dir.path.to_string_lossy(), dir.policy.report().limit);
        for (limit, text) in Limit::ALL {
            let value = u8::from(current == Some(limit));
            let _ = writeln!(out, "{name}{{dir=\"{}\",limit=\"{text}\"}} {value}", label(&path));
        }
    }
}

fn put_sample(out: &mut String, name: &str, dir: &Path, value: impl Display) {
    let _ = writeln!(out, "{name}{{dir=\"{}\"}} {value}", label(&dir.to_string_lossy()));
}
