//! Writes the index `results/README.md`, and the marked text of the README.

use crate::bench::comparison::suites::SUITES;
use crate::bench::results::store::{Store, is_expected};
use crate::bench::results::{plans, sweeps};
use crate::support::steps::{self, Done, files_ending, write};
use std::fmt::Write as _;
use std::path::Path;

const INTRODUCTION: &str = "# Results

The brokers and their clients shared one small virtual machine, so CPU time and bytes per record transfer to other machines better than
latency and peak throughput do. Each page names its command, commit and machine. [Performance](../docs/performance.md) has the method,
and [index.html](index.html) shows all results on one page.
";
const PLANS: &str = "Each plan has the best design under [the same rules](../docs/loadgen/capacity-planning.md), with its cost per month. A design is
*validated* only if three brokers ran it at its own peak. The others ran at a fraction of their peak, which only calibrates the model. Each
`report.md` starts with that fraction and with the plan's warnings, and names the runs that missed. Kafka ran without its tiering plug-in.
Weir's tiered storage and its replication through the bucket are unverified with a cloud object store.

The default plan is the README's load in one zone, and the others are in three zones. Those without a scenario have
`linger.ms=50` (100 for replication through the bucket) and batches of up to 1 MB. The brokers and loadgen shared one machine, so the
latency objectives are loose, and the CPU times are approximate.";

/// Replaces the text between the markers of a scenario in the README.
pub(crate) fn update_readme(store: &Store, scenario: &str, block: &str) -> Done {
    let path = store.root.join("README.md");
    write(&path, &replace_block(&steps::read(&path)?, scenario, block)?)
}

pub(crate) fn replace_block(page: &str, scenario: &str, block: &str) -> Result<String, String> {
    let (start, end) = (format!("<!-- results {scenario} -->"), "<!-- end -->");
    let missing = || format!("a page lacks the markers {start} and {end}");
    let (before, rest) = page.split_once(&start).ok_or_else(missing)?;
    let (_, after) = rest.split_once(end).ok_or_else(missing)?;
    Ok(format!("{before}{start}\n\n{block}\n\n{end}{after}"))
}

/// The text of `results/README.md`, from the first paragraph of each folder's page.
pub(crate) fn index(results: &Path) -> Result<String, String> {
    let summary = |folder: &str| {
        let page = steps::read(&results.join(folder).join("README.md"))?;
        Ok::<_, String>(page.split("\n\n").nth(1).unwrap_or_default().to_owned())
    };
    let table = |folders: Vec<String>| {
        let mut table = "| Folder | Result |\n|---|---|\n".to_owned();
        for folder in folders.into_iter().filter(|folder| is_expected(results, folder)) {
            let name = folder.rsplit('/').next().unwrap_or(&folder);
            let _ = writeln!(table, "| [{name}]({folder}/README.md) | {} |", summary(&folder)?);
        }
        Ok::<_, String>(table)
    };
    let mut index = format!("{INTRODUCTION}\n## Sweeps\n");
    for sweep in &sweeps::SWEEPS {
        let (title, folder) = (sweep.title, sweep.folder());
        let _ = write!(
            index,
            "\n### [{title}]({folder}/README.md)\n\n{}\n\n![{title}]({folder}/chart.svg)\n",
            summary(&folder)?
        );
    }
    let pages = files_ending(&results.join("components"), "md");
    let folders = pages.iter().filter_map(|page| page.parent()?.strip_prefix(results).ok());
    let mut components: Vec<String> = folders.map(|path| path.display().to_string()).collect();
    components.sort();
    Ok(format!(
        "{index}\n## Capacity plans\n\n{PLANS}\n\n{}\n\n## [The README's run](default/README.md)\n\n{}\n\n\
         ## Comparisons with Apache Kafka\n\n{}\n## Components\n\n{}",
        plans::table(results)?,
        summary("default")?,
        table(SUITES.iter().map(|suite| format!("comparisons/{}", suite.name)).collect())?,
        table(components)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_block_changes_only_the_text_between_the_named_scenarios_markers() {
        let page = "<!-- results a -->1<!-- end -->\n<!-- results b -->2<!-- end -->\nrest";
        let expected = page.replace('2', "\n\nnew\n\n");
        assert_eq!(replace_block(page, "b", "new"), Ok(expected));
        assert!(replace_block(page, "c", "new").is_err());
    }
}
