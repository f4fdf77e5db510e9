//! Finds the results below a directory, and sorts them by kind.

use super::comparison::Comparison;
use super::{image, readme};
use crate::report::html::Html;
use crate::verdict::result::RunResult;
use askama::Template;
use properties::text_file;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Write as _;
use std::path::Path;

/// The maximum number of directory levels that the search for results descends.
const DEPTH_MAX: usize = 4;
/// A folder with one of these files and no result.json holds the runs of one experiment.
const EXPERIMENT_FILES: [&str; 5] =
    ["search.json", SWEEP_FILE, "compare.json", "durability.json", "report.html"];
const SWEEP_FILE: &str = "sweep.json";

/// A folder with a result.
pub(super) struct Folder {
    /// The path relative to the indexed directory.
    pub(super) name: String,
    pub(super) readme: Option<String>,
    /// The conclusion of a sweep.
    pub(super) conclusion: Option<String>,
    has_report: bool,
    /// The text of chart.svg.
    chart: Option<String>,
}

pub(super) struct Run {
    pub(super) folder: Folder,
    pub(super) result: RunResult,
}

/// All results of a directory.
#[derive(Default)]
pub(super) struct Inventory {
    /// The runs that belong to no experiment, newest first.
    pub(super) runs: Vec<Run>,
    pub(super) comparisons: Vec<(Folder, Comparison)>,
    /// The contents of each plan.json.
    pub(super) plans: Vec<(Folder, Value)>,
    pub(super) sweeps: Vec<(Folder, Vec<Run>)>,
    /// Other experiments with their runs, and folders that have only a README.md.
    pub(super) others: Vec<(Folder, Vec<Run>)>,
    /// One message per file that could not be read.
    pub(super) unreadable: Vec<String>,
}

impl Folder {
    /// The folder's name as HTML, linked to its report if it has one.
    pub(super) fn link(&self) -> Html {
        #[derive(Template)]
        #[template(ext = "html", source = r#"<a href="{{ url }}/report.html">{{ name }}</a>"#)]
        struct Link<'l> {
            url: String,
            name: &'l str,
        }
        match self.has_report {
            true => Html::of(Link { url: self.url(), name: &self.name }),
            false => Html::text(&self.name),
        }
    }

    /// The folder's chart.svg, if it has one.
    pub(super) fn chart(&self, title: &str) -> Html {
        let url = format!("{}/chart.svg", self.url());
        self.chart.as_deref().map(|svg| image::html(&url, svg, title)).unwrap_or_default()
    }

    /// The first paragraph of the README.
    pub(super) fn summary(&self) -> Option<Html> {
        self.readme.as_deref().map(readme::summary)
    }

    /// The whole README.
    pub(super) fn details(&self) -> Option<Html> {
        self.readme.as_deref().map(readme::whole)
    }

    fn url(&self) -> String {
        let mut url = String::new();
        for byte in self.name.bytes() {
            if byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte) {
                url.push(char::from(byte));
            } else {
                let _ = write!(url, "%{byte:02X}");
            }
        }
        url
    }
}

impl Inventory {
    pub(super) fn of(top: &Path) -> Self {
        let mut inventory = Self::default();
        inventory.visit(top, ".", 0);
        inventory.runs.sort_by_key(|run| std::cmp::Reverse(run.result.started_unix_ms));
        // The charts follow the summary directly.
        inventory.comparisons.sort_by_key(|(folder, _)| folder.chart.is_none());
        // The index page is published, so its error messages use relative paths.
        let prefix = top.join("").display().to_string();
        for why in &mut inventory.unreadable {
            *why = why.strip_prefix(&prefix).unwrap_or(why).to_owned();
        }
        inventory
    }

    pub(super) fn count(&self) -> usize {
        let experiments = self.sweeps.len() + self.others.len();
        self.runs.len() + self.comparisons.len() + self.plans.len() + experiments
    }

    fn visit(&mut self, dir: &Path, name: &str, depth: usize) {
        let has = |file: &str| dir.join(file).is_file();
        let text = |file: &str| {
            Some(text_file::decode_lossy(&std::fs::read(dir.join(file)).ok()?).into_owned())
        };
        let folder = Folder {
            name: name.to_owned(),
            readme: text("README.md").filter(|_| depth > 0),
            conclusion: conclusion(&dir.join(SWEEP_FILE)),
            has_report: has("report.html"),
            chart: text("chart.svg"),
        };
        if has("comparison.json") {
            let comparison = self.keep(read_json(&dir.join("comparison.json"), "weir-comparison"));
            self.comparisons.extend(comparison.map(|comparison| (folder, comparison)));
        } else if has("plan.json") {
            let plan = self.keep(read_json(&dir.join("plan.json"), "weir-loadgen-plan"));
            self.plans.extend(plan.map(|plan| (folder, plan)));
        } else if has("result.json") {
            let result = self.keep(RunResult::read(&dir.join("result.json")));
            self.runs.extend(result.map(|result| Run { folder, result }));
            self.descend(dir, name, depth);
        } else if EXPERIMENT_FILES.into_iter().any(has) {
            let first = self.runs.len();
            self.descend(dir, name, depth);
            let kind = if has(SWEEP_FILE) { &mut self.sweeps } else { &mut self.others };
            kind.push((folder, self.runs.split_off(first)));
        } else {
            self.others.extend(folder.readme.is_some().then_some((folder, Vec::new())));
            self.descend(dir, name, depth);
        }
    }

    fn descend(&mut self, dir: &Path, name: &str, depth: usize) {
        if depth == DEPTH_MAX {
            return;
        }
        for child in runtime::fs::list(dir).unwrap_or_default() {
            let path = dir.join(&child);
            if path.is_dir() {
                let name = if depth == 0 { child } else { format!("{name}/{child}") };
                self.visit(&path, &name, depth + 1);
            }
        }
    }

    fn keep<T>(&mut self, read: Result<T, String>) -> Option<T> {
        read.map_err(|why| self.unreadable.push(why)).ok()
    }
}

/// The conclusion in a sweep.json, if it has one.
fn conclusion(path: &Path) -> Option<String> {
    let sweep: Value = read_json(path, "weir-loadgen-sweep").ok()?;
    let (headline, details) = (&sweep["conclusion"]["headline"], &sweep["conclusion"]["details"]);
    let details = details.as_array()?.iter().filter_map(Value::as_str);
    Some(details.fold(headline.as_str()?.to_owned(), |text, detail| text + " " + detail))
}

fn read_json<T: DeserializeOwned>(path: &Path, format: &str) -> Result<T, String> {
    let named = |why: String| format!("{}: {why}", path.display());
    let text = text_file::read(path).map_err(named)?;
    let value: Value =
        serde_json::from_str(&text).map_err(|error| named(format!("invalid JSON: {error}")))?;
    if value["format"] != format {
        return Err(named(format!("the format is {}, not \"{format}\"", value["format"])));
    }
    serde_json::from_value(value).map_err(|error| named(error.to_string()))
}
