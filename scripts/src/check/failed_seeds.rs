//! Checks that a test replays each recorded seed, and that the manual lists each open fault.

use crate::support::steps::{self, rust_files, top};
use testkit::seeds::{FAILED_SEEDS, FailedSeed, failed_seeds};

const LIMITATIONS: &str = "docs/limitations.md";

pub(crate) fn complaints() -> Result<Vec<String>, String> {
    let files = ["engine", "loadgen"].into_iter().flat_map(|dir| rust_files(&top().join(dir)));
    let sources: Result<String, _> = files.map(|path| steps::read(&path)).collect();
    let (sources, page) = (sources?, steps::read(&top().join(LIMITATIONS))?);
    let mut complaints: Vec<_> =
        failed_seeds()?.iter().filter_map(|seed| complaint(seed, &sources, &page)).collect();
    complaints.dedup();
    Ok(complaints)
}

fn complaint(failed: &FailedSeed, sources: &str, page: &str) -> Option<String> {
    let FailedSeed { simulation, seed, open } = failed;
    let known_issues = page.split_once("## Known issues").unwrap_or_default().1;
    if !sources.contains(&format!("run_seeds({simulation:?}")) {
        return Some(format!("{FAILED_SEEDS}: no test calls run_seeds({simulation:?}, ..)"));
    }
    let unlisted = &open
        .as_ref()
        .filter(|open| !known_issues.contains(&format!("\n| {}", open.known_issue)))?
        .known_issue;
    Some(format!(
        "{FAILED_SEEDS}: seed {seed}: the known issues of {LIMITATIONS} lack {unlisted:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::seeds::OpenFault;

    #[test]
    fn open_seed_needs_a_test_and_a_row_of_the_known_issues() {
        let open = OpenFault { fails_with: "lost".to_owned(), known_issue: "Loses".to_owned() };
        let seed = FailedSeed { simulation: "node".to_owned(), seed: 1, open: Some(open) };
        let (test, page) = ("run_seeds(\"node\", 1", "## Known issues\n| Loses records |");
        assert_eq!(complaint(&seed, test, page), None);
        assert!(complaint(&seed, "run_seeds(\"nodes\", 1", page).is_some());
        assert!(complaint(&seed, test, "Loses\n## Known issues").is_some());
    }
}
