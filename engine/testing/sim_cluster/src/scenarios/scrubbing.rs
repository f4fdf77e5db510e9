//! Runs the scrubber (the broker's background check of stored records for corruption) beside every
//! other workload, and checks that it finds nothing on intact disks.

use runtime::simulated::Disk;

/// A broker setting that makes the scrubber (the background check of stored records) run so often
/// that its passes overlap with retention, compaction and truncation.
pub(crate) const SCRUB_OFTEN: (&str, &str) = ("weir.scrub.interval.ms", "300");

/// Asserts that the state files of the scrubber (the background check of stored records) report no
/// corruption. A report stays in such a file for at least a second, so callers check at least that
/// often.
pub(crate) fn assert_no_finding(disk: &Disk) {
    for (path, len) in disk.files().into_iter().filter(|(path, _)| path.ends_with("scrub")) {
        let text: String =
            (0..len).filter_map(|at| disk.byte_at(&path, at)).map(char::from).collect();
        assert!(!text.contains("corrupt"), "the scrubber reports intact records: {text}");
    }
}
