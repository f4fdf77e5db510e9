//! Checks that the links, anchors and source files which the Markdown pages name exist, and that
//! `results/` holds only current results which its index lists.

use crate::bench::results::{comparisons, origin, pages as index, sweeps};
use crate::support::steps::{files_ending, top};
use regex_lite::Regex;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the paths of the Markdown pages to check. The folders in `results/` are left out,
/// because each is the unedited record of one benchmark run.
pub(crate) fn pages() -> Vec<PathBuf> {
    let (top, mut pages) = (top(), Vec::new());
    for folder in ["docs", "engine", "loadgen", "benches", "scripts", "deploy"] {
        pages.extend(files_ending(&top.join(folder), "md"));
    }
    pages.extend(
        ["README.md", "CONTRIBUTING.md", "SECURITY.md", "results/README.md"]
            .map(|name| top.join(name)),
    );
    pages
}

/// The text outside of fenced code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The relative links of the page at `path` whose file or anchor does not exist.
pub(crate) fn broken_links(path: &Path, page: &str) -> Vec<String> {
    let link = Regex::new(r"\]\(([^):\s]+)\)").expect("the pattern is valid");
    let exists = |target: &str| match target.split_once('#') {
        None => path.with_file_name(target).exists(),
        Some(("", anchor)) => anchors(page).iter().any(|one| one == anchor),
        Some((file, anchor)) => fs::read_to_string(path.with_file_name(file))
            .is_ok_and(|other| anchors(&other).iter().any(|one| one == anchor)),
    };
    let prose = prose(page);
    let targets = link.captures_iter(&prose).map(|found| found[1].to_owned());
    targets.filter(|target| !exists(target)).collect()
}

/// The `some/file.rs` names in a page, with or without `src/`, that match none of the `sources`.
pub(crate) fn missing_sources(page: &str, sources: &[PathBuf]) -> Vec<String> {
    let exists = |name: &str| {
        let end = format!("/{name}").replace("/src/", "/");
        sources.iter().any(|path| path.to_string_lossy().replace("/src/", "/").ends_with(&end))
    };
    let prose = prose(page);
    let spans = prose.split('`').skip(1).step_by(2);
    spans.filter(|code| code.ends_with(".rs") && !exists(code)).map(str::to_owned).collect()
}

/// Reports each page of `results/` that the index does not list, that names no origin, has a broken
/// link or differs from its stored data, and each origin that the history contradicts.
pub(crate) fn stale_results() -> Vec<String> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let (mut complaints, dir) = (comparisons::complaints(), top().join("results"));
    let derived = sweeps::SWEEPS.iter().map(|sweep| (sweep.folder() + "/", sweep.page(&dir)));
    for (folder, page) in derived.chain([(String::new(), index::index(&dir))]) {
        let name = format!("results/{folder}README.md");
        let is_stale = page.as_ref().is_ok_and(|page| *page != read(&top().join(&name)));
        complaints.extend(page.err());
        complaints.extend(is_stale.then(|| format!("{name}: run `cargo xtask results pages`")));
    }
    let (mut results, listed) = (files_ending(&dir, "md"), read(&dir.join("README.md")));
    results.retain(|path| path.ends_with("README.md") && path.parent() != Some(&dir));
    let date = Regex::new(r"\d{4}-?\d\d-?\d\d").expect("the pattern is valid");
    for path in pages().iter().chain(&results) {
        let name = path.strip_prefix(top()).unwrap_or(path).to_string_lossy();
        let mut verdicts = origin::verify(&top(), &read(path));
        if results.contains(path) && verdicts.is_empty() {
            verdicts.push(Err("the page names no commit; run `cargo xtask results`".to_owned()));
        }
        if results.contains(path) && !listed.contains(&name.replacen("results/", "(", 1)) {
            verdicts.push(Err("results/README.md does not link to this folder".to_owned()));
        }
        if results.contains(path) {
            let links = broken_links(path, &read(path));
            verdicts.extend(links.iter().map(|link| Err(format!("the link {link} is broken"))));
        }
        if results.contains(path) && date.is_match(&name) {
            verdicts.push(Err("the name has a date; keep one folder per scenario".to_owned()));
        }
        complaints
            .extend(verdicts.into_iter().filter_map(|one| Some(format!("{name}: {}", one.err()?))));
    }
    complaints.dedup();
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_references_to_missing_files_or_anchors_are_reported() {
        let page = "# A `b`, c\n```\n# x [y](z)\n```\n[1](#a-b-c) [2](#x) [3](../README.md#weir) \
                    [4](../README.md#no) [5](no.md) [6](https://example.org)";
        assert_eq!(
            broken_links(&top().join("docs/a.md"), page),
            ["#x", "../README.md#no", "no.md"]
        );
        let page = "`b/c.rs`, `a/src/b/c.rs`, `a/b/c.rs`, `a/c.rs`, `d.rs`, `x`";
        assert_eq!(missing_sources(page, &["/engine/a/src/b/c.rs".into()]), ["a/c.rs", "d.rs"]);
    }
}
