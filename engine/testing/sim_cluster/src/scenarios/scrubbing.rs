//! Runs the scrubber beside every other workload, and checks that it finds nothing on intact disks.

use runtime::simulated::Disk;

/// With this setting, passes follow each other and meet retention, compaction and truncation.
pub(crate) const SCRUB_OFTEN: (&str, &str) = ("weir.scrub.interval.ms", "300");

/// A finding stays in the scrubber's file for at least a second, so callers look at least that
/// often.
pub(crate) fn assert_no_finding(disk: &Disk) {
    for (path, len) in disk.files().into_iter().filter(|(path, _)| path.ends_with("scrub")) {
        let text: String =
            (0..len).filter_map(|at| disk.byte_at(&path, at)).map(char::from).collect();
        assert!(!text.contains("corrupt"), "the scrubber reports intact records: {text}");
    }
}
