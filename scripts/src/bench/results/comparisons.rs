//! Stores the rounds of each comparison with Apache Kafka, and derives its tables and charts from them.

use crate::bench::comparison::fairness::Metric;
use crate::bench::comparison::loads::Pattern;
use crate::bench::comparison::rows::Comparison;
use crate::bench::comparison::suites::{Extent, Method, SUITES, Suite};
use crate::bench::comparison::{charts, run, tables};
use crate::bench::results::origin::Origin;
use crate::bench::results::pages::{replace_block, with_origin};
use crate::bench::results::store::Store;
use crate::support::steps::{self, Done, top, write};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The content of `comparison.json`, which `loadgen site` reads too.
#[derive(Deserialize, Serialize)]
struct Stored {
    format: String,
    #[serde(flatten)]
    origin: Origin,
    /// The table at the top of `index.html`.
    summary: tables::Cells,
    #[serde(flatten)]
    comparison: Comparison,
}

impl Stored {
    fn path(suite: &Suite) -> String {
        format!("results/{}/comparison.json", suite.name)
    }

    fn read(root: &Path, suite: &Suite) -> Result<Self, String> {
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

/// Measures a suite. The rounds of the loads that succeeded are stored even if others failed.
pub(crate) fn measure(store: &Store, suite: &Suite) -> Done {
    let comparison =
        run::run(suite, Extent { rounds: store.rounds, only: &[], is_trial: store.is_trial })?;
    let (format, origin) = ("weir-comparison".to_owned(), store.origin(suite.name));
    let stored = Stored { format, origin, summary: Vec::new(), comparison };
    write(&store.root.join(Stored::path(suite)), &stored.json())?;
    render(store, suite)
}

pub(crate) fn render(store: &Store, suite: &Suite) -> Done {
    let files = derived_files(&store.root, suite, Stored::read(&store.root, suite)?)?;
    files.iter().try_for_each(|(path, text)| write(&store.root.join(path), text))
}

/// The path and the whole text of each file that shows a comparison.
fn derived_files(
    root: &Path,
    suite: &Suite,
    mut stored: Stored,
) -> Result<Vec<(String, String)>, String> {
    let (Suite { name, title, .. }, mut files) = (suite, Vec::new());
    let (comparison, origin) = (&stored.comparison, stored.origin.sentence());
    comparison.require_every_load()?;
    let chart = format!("results/{name}/chart.svg");
    let table = |metric: Metric| tables::of_metric(comparison, metric.name, false);
    let figures = match suite.method {
        Method::Headline => {
            let brief = tables::markdown(&tables::headline(comparison, false)?);
            let image = format!(
                "![Broker CPU and median latency of Weir and Kafka, with and without fsync]({chart})"
            );
            let readme = replace_block(&steps::read(&root.join("README.md"))?, "chart", &image)?;
            let readme = replace_block(&readme, name, &format!("{brief}\n\n<sub>{origin}</sub>"))?;
            files.extend([
                ("README.md".to_owned(), readme),
                (chart, charts::durability(comparison)?),
            ]);
            stored.summary = tables::headline(comparison, true)?;
            let full = tables::markdown(&stored.summary);
            stored.summary.iter_mut().flatten().for_each(|cell| cell.retain(|mark| mark != '*'));
            vec![full, tables::floor(comparison).ok_or("the floor was not measured")?]
        }
        Method::RisingRate => {
            files.push((chart.clone(), charts::latency_against_rate(comparison)?));
            vec![format!("![{title}](../{chart})"), tables::highest_rates(comparison, suite.loads)]
        }
        Method::CommonRate if suite.loads[0].pattern == Pattern::Synchronous => {
            [Metric::THROUGHPUT, Metric::WAIT_P50].map(table).to_vec()
        }
        Method::CommonRate => [Metric::CPU, Metric::P50].map(table).to_vec(),
    };
    let (page, block) =
        ("docs/performance.md", with_origin(name, &figures.join("\n\n"), &stored.origin));
    files.push((page.to_owned(), replace_block(&steps::read(&root.join(page))?, name, &block)?));
    let report = format!(
        "# {name}\n\n{title}.\n\nA figure is the median of the rounds, with their range. \
         [comparison.json](comparison.json) has every round. {origin}\n\n{}\n",
        tables::report(comparison)
    );
    files.extend([
        (format!("results/{name}/README.md"), report),
        (Stored::path(suite), stored.json()),
    ]);
    Ok(files)
}

/// Reports each table or chart that differs from its stored rounds, and headline rounds that are too
/// few or too short.
pub(crate) fn complaints() -> Vec<String> {
    let check = |suite: &Suite| {
        let stored = Stored::read(&top(), suite)?;
        if suite.method == Method::Headline {
            tables::require_long_rounds(&stored.comparison)?;
        }
        for (path, text) in derived_files(&top(), suite, stored)? {
            if steps::read(&top().join(&path))? != text {
                return Err(format!(
                    "{path} differs from its rounds; run `cargo xtask results pages`"
                ));
            }
        }
        Ok(())
    };
    SUITES
        .iter()
        .filter(|suite| top().join("results").join(suite.name).exists())
        .filter_map(|suite| Some(format!("results/{}: {}", suite.name, check(suite).err()?)))
        .collect()
}
