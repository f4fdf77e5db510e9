//! `loadgen report A B`: overlays the charts of several runs.

use super::charts::{Chart, Line, Scale, lines};
use super::html::{self, Html};
use super::summary;
use crate::exit::{ExitStatus, Failure};
use crate::numbers::figure;
use crate::report::experiment::caveats;
use crate::report::experiment::measures::Measure;
use crate::report::output::Output;
use crate::terminal::print_line;
use crate::verdict::result::{RunResult, Sample};
use askama::Template;
use std::path::{Path, PathBuf};

/// A run's result, with its label in the report.
pub(crate) struct NamedRun {
    pub(crate) name: String,
    pub(crate) result: RunResult,
}

#[derive(Template)]
#[template(path = "overlay.html")]
struct Overlay<'o> {
    /// The name and the description of each run.
    runs: Vec<(&'o str, String)>,
    table: Html,
    notes: Html,
    charts: Html,
}

/// Writes a report that overlays several runs to a separate directory.
pub(crate) fn overlay(dirs: &[PathBuf], output: Option<&Path>) -> Result<ExitStatus, Failure> {
    let mut runs = Vec::new();
    for dir in dirs {
        let result = RunResult::read(&dir.join("result.json")).map_err(Failure::usage)?;
        runs.push(NamedRun { name: dir.display().to_string(), result });
    }
    let output = Output::create(output, "report")?;
    let body = Overlay {
        runs: runs.iter().map(|run| (&*run.name, description(&run.result))).collect(),
        table: html::table(&HEAD, &runs.iter().map(row).collect::<Vec<_>>()),
        notes: html::list(&notes(&runs)),
        charts: overlay_charts(&runs),
    };
    output.write("report.html", &html::page("loadgen: overlay of runs", "", body))?;
    print_line(&format!("report: {}/report.html", output.dir().display()));
    Ok(ExitStatus::Success)
}

/// The findings and notes of the runs' own reports.
fn notes(runs: &[NamedRun]) -> Vec<String> {
    let named: Vec<_> = runs.iter().map(|run| (run.name.clone(), &run.result)).collect();
    caveats::grouped_notes(&named)
}

/// Draws the latency curves and timelines of several runs in shared charts.
pub(crate) fn overlay_charts(runs: &[NamedRun]) -> Html {
    let of = |title, y, x_scale, points: &dyn Fn(&RunResult) -> Vec<(f64, f64)>| {
        let mut chart = Chart::new(
            title,
            if x_scale == Scale::Percentile { "percentile" } else { "seconds" },
            y,
        );
        (chart.x_scale, chart.y_scale) = (x_scale, Scale::Log);
        let drawn: Vec<Line> =
            runs.iter().map(|run| Line::new(&run.name, points(&run.result))).collect();
        lines(&chart, &drawn)
    };
    let second = |of: fn(&Sample) -> Option<f64>| {
        move |result: &RunResult| -> Vec<(f64, f64)> {
            result.series.iter().filter_map(|sample| Some((sample.at_s, of(sample)?))).collect()
        }
    };
    [
        of("End-to-end latency", "ms (log)", Scale::Percentile, &|r| {
            r.latency.end_to_end.reliable_curve()
        }),
        of("Produce latency", "ms (log)", Scale::Percentile, &|r| {
            r.latency.produce.reliable_curve()
        }),
        of("End-to-end p99 over time", "ms (log)", Scale::Exact, &second(|s| s.e2e_p99_ms)),
        of(
            "Records acknowledged per second",
            "records/s (log)",
            Scale::Exact,
            &second(|s| Some(s.acked_per_s)),
        ),
    ]
    .into_iter()
    .collect()
}

const HEAD: [&str; 8] = [
    "run",
    "result",
    "acked/s",
    "produce p50 ms",
    "produce p99 ms",
    "end-to-end p50 ms",
    "end-to-end p99 ms",
    "broker CPU s/M",
];

fn row(run: &NamedRun) -> Vec<String> {
    let NamedRun { name, result } = run;
    let cost = result.resources.broker.as_ref().and_then(|used| used.cpu_s_per_million_records);
    vec![
        name.clone(),
        caveats::verdict(result),
        Measure::Acknowledged.show(result),
        Measure::Produce("p50").show(result),
        Measure::Produce("p99").show(result),
        Measure::EndToEnd("p50").show(result),
        Measure::EndToEnd("p99").show(result),
        figure(cost),
    ]
}

/// The cluster, load, faults and date of a run.
fn description(result: &RunResult) -> String {
    let faults = summary::faults_in_brief(result).map(|faults| format!("; {faults}"));
    format!(
        "{}; {}{}; {} UTC, commit {}",
        summary::cluster(result),
        summary::load_line(result),
        faults.unwrap_or_default(),
        html::date_of(result.started_unix_ms),
        result.commit.as_deref().unwrap_or("unknown")
    )
}
