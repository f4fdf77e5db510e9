//! Stores the rounds of each comparison with Apache Kafka, and derives its tables and charts from them.

use crate::bench::comparison::rows::Comparison;
use crate::bench::comparison::suites::{Extent, RATES, SUITES, Suite};
use crate::bench::comparison::{charts, headline, run, tables};
use crate::bench::results::origin::Origin;
use crate::bench::results::pages::replace_block;
use crate::bench::results::store::{Store, is_expected};
use crate::support::steps::{self, Done, top, write};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The content of `comparison.json`, which `loadgen site` reads too.
#[derive(Deserialize, Serialize)]
struct Stored {
    format: String,
    #[serde(flatten)]
    origin: Origin,
    /// The rows of the README with their ranges, which `index.html` shows.
    summary: tables::Cells,
    #[serde(flatten)]
    comparison: Comparison,
}

/// The folder of a suite, relative to the checkout.
fn folder(suite: &str) -> String {
    format!("results/comparisons/{suite}")
}

impl Stored {
    fn path(suite: &str) -> String {
        folder(suite) + "/comparison.json"
    }

    fn read(root: &Path, suite: &str) -> Result<Self, String> {
        let path = Self::path(suite);
        serde_json::from_str(&steps::read(&root.join(&path))?)
            .map_err(|why| format!("{path}: {why}"))
    }

    /// The text has one line for each row.
    fn json(&self) -> String {
        let text = serde_json::to_string(self).expect("all keys are strings");
        text.replace("{\"name\":", "\n{\"name\":") + "\n"
    }
}

/// The suites that must have stored rounds.
fn measured(root: &Path) -> impl Iterator<Item = &'static Suite> {
    SUITES.iter().filter(move |suite| {
        is_expected(&root.join("results"), &format!("comparisons/{}", suite.name))
    })
}

/// Measures a suite. The rounds of the loads that succeeded are stored even if others failed.
pub(crate) fn measure(store: &Store, suite: &Suite) -> Done {
    let comparison =
        run::run(suite, Extent { rounds: store.rounds, only: &[], is_trial: store.is_trial })?;
    let (format, origin) = ("weir-comparison".to_owned(), store.origin(suite.name));
    let stored = Stored { format, origin, summary: Vec::new(), comparison };
    write(&store.root.join(Stored::path(suite.name)), &stored.json())?;
    write_all(store, &of_suite(&store.root, suite)?)
}

/// The path and the whole text of files.
type Files = Vec<(String, String)>;

fn write_all(store: &Store, files: &Files) -> Done {
    files.iter().try_for_each(|(path, text)| write(&store.root.join(path), text))
}

/// Writes the pages of all stored comparisons, and the README's table.
pub(crate) fn render(store: &Store) -> Done {
    for suite in measured(&store.root) {
        write_all(store, &of_suite(&store.root, suite)?)?;
    }
    write_all(store, &readme(&store.root)?)
}

/// The files of a comparison's folder.
fn of_suite(root: &Path, Suite { name, title, .. }: &Suite) -> Result<Files, String> {
    let (mut stored, folder) = (Stored::read(root, name)?, folder(name));
    let comparison = &stored.comparison;
    comparison.require_every_load()?;
    let chart =
        (*name == RATES.name).then(|| charts::latency_against_rate(comparison)).transpose()?;
    let image = chart.as_ref().map(|_| format!("![{title}](chart.svg)\n\n"));
    let page = format!(
        "# {name}\n\n{title}.\n\n{}A figure is the median of the rounds, with their range. \
         [Performance](../../../docs/performance.md#method) has the method, and \
         [comparison.json](comparison.json) every round. {}\n\n{}\n",
        image.unwrap_or_default(),
        stored.origin.sentence(),
        tables::report(comparison)
    );
    stored.summary = headline::cells(name, comparison, true)?;
    stored.summary.iter_mut().flatten().for_each(|cell| cell.retain(|mark| mark != '*'));
    let files = [(format!("{folder}/README.md"), page), (Stored::path(name), stored.json())];
    Ok(files.into_iter().chain(chart.map(|svg| (format!("{folder}/chart.svg"), svg))).collect())
}

/// The README with the chart and the table of the stored comparisons.
fn readme(root: &Path) -> Result<Files, String> {
    let (mut cells, mut origins, mut chart) = (Vec::new(), Vec::new(), String::new());
    for Suite { name, title, .. } in measured(root) {
        let stored = Stored::read(root, name)?;
        let own = headline::cells(name, &stored.comparison, false)?;
        if *name == RATES.name {
            chart = format!("[![{title}]({0}/chart.svg)]({0}/README.md)", folder(name));
        } else if own.is_empty() {
            continue;
        }
        let headers = usize::from(!cells.is_empty());
        cells.extend(own.into_iter().skip(headers));
        origins.push((format!("[{name}]({}/README.md)", folder(name)), stored.origin));
    }
    let block = format!("{}\n\n<sub>{}</sub>", tables::markdown(&cells), Origin::summary(origins));
    let page = replace_block(&steps::read(&root.join("README.md"))?, "kafka", &block)?;
    Ok(vec![("README.md".to_owned(), replace_block(&page, RATES.name, &chart)?)])
}

/// Reports each table or chart that differs from its stored rounds, and rows of the README whose
/// rounds are too few or too short.
pub(crate) fn complaints() -> Vec<String> {
    let is_current = |files: Result<Files, String>| {
        files?.iter().try_for_each(|(path, text)| match steps::read(&top().join(path))? == *text {
            true => Ok(()),
            false => {
                Err(format!("{path} differs from its rounds; run `cargo xtask results pages`"))
            }
        })
    };
    let top = top();
    let derived = measured(&top).map(|suite| of_suite(&top, suite)).chain([readme(&top)]);
    let rounds = measured(&top).map(|Suite { name, .. }| {
        headline::require_long_rounds(name, &Stored::read(&top, name)?.comparison)
    });
    derived.map(is_current).chain(rounds).filter_map(Result::err).collect()
}
