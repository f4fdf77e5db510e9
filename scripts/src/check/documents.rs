//! Checks that the links, anchors and source files which the Markdown pages name exist, and that
//! `results/` holds only current results which the pages cite.

use crate::bench::results::store::commit_of_result;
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

/// Returns a message for each folder in `results/` that has a date in its name, is not cited in
/// `docs/`, or names no commit or another commit than the rest. An empty `results/` is accepted.
pub(crate) fn stale_results() -> Vec<String> {
    let entries = fs::read_dir(top().join("results")).into_iter().flatten().flatten();
    let mut folders: Vec<(String, Option<String>)> = entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| {
            let page = fs::read_to_string(entry.path().join("README.md")).unwrap_or_default();
            (entry.file_name().to_string_lossy().into_owned(), commit_of_result(&page))
        })
        .collect();
    folders.sort();
    let docs = files_ending(&top().join("docs"), "md");
    let docs: String = docs.iter().filter_map(|path| fs::read_to_string(path).ok()).collect();
    complaints_of_results(&folders, &docs)
}

/// Returns a message for each result folder that has a date in its name, is not cited in the text
/// `docs`, or names no commit or another commit than the rest. `folders` has the name and the
/// commit of each result.
fn complaints_of_results(folders: &[(String, Option<String>)], docs: &str) -> Vec<String> {
    let date = Regex::new(r"\d{4}-?\d\d-?\d\d").expect("the pattern is valid");
    let first = folders.iter().find_map(|(name, commit)| Some((name, commit.as_ref()?)));
    let mut complaints = Vec::new();
    for (name, commit) in folders {
        let mut complain = |text: &str| complaints.push(format!("results/{name}: {text}"));
        if date.is_match(name) {
            complain("the name has a date; keep one folder per scenario");
        }
        if !docs.contains(&format!("results/{name}/")) {
            complain("no page in docs/ links to this folder; cite it or delete it");
        }
        match commit.as_ref().zip(first) {
            None => complain("README.md names no commit; run `cargo xtask results` for it"),
            Some((own, (other, theirs))) if own != theirs => complain(&format!(
                "its commit is {own}, but results/{other} has {theirs}; run `cargo xtask results all`"
            )),
            Some(_) => {}
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_must_be_undated_cited_and_from_one_commit() {
        let count = |name: &str, page: &str| {
            let folders = [("a", "- Commit: 1"), (name, page)];
            let folders = folders.map(|(name, page)| (name.to_owned(), commit_of_result(page)));
            complaints_of_results(&folders, "results/a/ results/b/ results/2026-01-02-b/").len()
        };
        assert_eq!(count("b", "# b\n- Commit: 1\n"), 0);
        assert_eq!(count("b", "- Commit: 2"), 1);
        assert_eq!(count("b", ""), 1);
        assert_eq!(count("c", "- Commit: 1"), 1);
        assert_eq!(count("2026-01-02-b", "- Commit: 1"), 1);
    }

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
