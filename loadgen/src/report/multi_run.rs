//! Reports on several runs. `loadgen report A B` overlays their charts, and `loadgen site DIR`
//! indexes a directory of results and marks where a metric changed.

use super::charts::{Chart, Line, Scale, escape, lines};
use super::html;
use super::text::load_line;
use crate::exit::{ExitStatus, Failure};
use crate::numbers::{figure, thousands};
use crate::report::output::{Output, write};
use crate::statistics::mann_whitney;
use crate::terminal::print_line;
use crate::verdict::result::{RunResult, Sample};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Runs of one load from which a trend is drawn, and those on each side of a change.
const TREND_MIN: usize = 3;
const SIDE_MIN: usize = 4;
const SIGNIFICANT: f64 = 0.01;
/// Options that say where a run went or who looked, not what was asked of the cluster.
const NOT_THE_LOAD: [&str; 12] = [
    "bootstrap-server",
    "broker-pid",
    "client-id",
    "command-config",
    "data-dir",
    "keep-topic",
    "metrics-listen",
    "output",
    "quiet",
    "seed",
    "tag",
    "topic",
];
/// Folders below the one that is named in which runs are looked for.
const DEPTH_MAX: usize = 4;
/// Finds the rows that hold every word of the box; all of it works offline.
const FILTER: &str = "<script>document.getElementById('find').addEventListener('input',e=>{\
    const words=e.target.value.toLowerCase().split(/\\s+/);\
    for(const row of document.querySelectorAll('#runs tbody tr'))\
    row.hidden=!words.every(word=>row.textContent.toLowerCase().includes(word))})</script>";

/// Dates stay in one line and the load gets room, or each row would be a dozen lines high.
const WIDTHS: &str = "<style>#runs td:nth-child(2){white-space:nowrap}\
    #runs td:last-child{min-width:32rem;text-align:left}</style>";

/// Options of `loadgen site`.
#[derive(clap::Args, Debug)]
pub(crate) struct SiteArgs {
    /// Directory with one subdirectory per result. loadgen writes index.html there
    dir: PathBuf,
}

/// A run's result, with its label in the report.
pub(crate) struct NamedRun {
    pub(crate) name: String,
    pub(crate) result: RunResult,
}

/// Several runs laid over each other, in a folder of their own.
pub(crate) fn overlay(dirs: &[PathBuf], output: Option<&Path>) -> Result<ExitStatus, Failure> {
    let mut runs = Vec::new();
    for dir in dirs {
        let result = RunResult::read(&dir.join("result.json")).map_err(Failure::usage)?;
        runs.push(NamedRun { name: dir.display().to_string(), result });
    }
    let output = Output::make(output, "report")?;
    let body = format!(
        "<h1>{} runs</h1>{}{}<p>One run is one sample. Use loadgen compare to test whether two \
         systems differ.</p>",
        runs.len(),
        html::table(&HEAD, &runs.iter().map(row).collect::<Vec<_>>()),
        laid_over(&runs)
    );
    output.write("report.html", &html::page("loadgen: overlay of runs", &body))?;
    print_line(&format!("report: {}/report.html", output.dir().display()));
    Ok(ExitStatus::Fine)
}

/// The curves and timelines of several runs in the same charts.
pub(crate) fn laid_over(runs: &[NamedRun]) -> String {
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
            r.latency.end_to_end.told_curve()
        }),
        of("Produce latency", "ms (log)", Scale::Percentile, &|r| r.latency.produce.told_curve()),
        of("End-to-end p99 over time", "ms (log)", Scale::Exact, &second(|s| s.e2e_p99_ms)),
        of(
            "Records acknowledged per second",
            "records/s (log)",
            Scale::Exact,
            &second(|s| Some(s.acked_per_s)),
        ),
    ]
    .concat()
}

const HEAD: [&str; 11] = [
    "run",
    "date",
    "commit",
    "verdict",
    "acked/s",
    "produce p50",
    "p99 ms",
    "end-to-end p50",
    "p99 ms",
    "broker CPU s/M",
    "load",
];

fn row(run: &NamedRun) -> Vec<String> {
    let NamedRun { name, result } = run;
    let cost = result.resources.broker.as_ref().and_then(|used| used.cpu_s_per_million_records);
    vec![
        name.clone(),
        html::date_of(result.started_unix_ms),
        result.commit.clone().unwrap_or_default(),
        result.verdict.clone(),
        thousands(result.throughput.acknowledged_per_s),
        figure(result.latency.produce.p50_ms),
        figure(result.latency.produce.p99_ms),
        figure(result.latency.end_to_end.p50_ms),
        figure(result.latency.end_to_end.p99_ms),
        figure(cost),
        load_line(result),
    ]
}

/// `loadgen site`: an index of all runs in a folder, and how the same load fared over time.
pub(crate) fn site(args: &SiteArgs) -> Result<ExitStatus, Failure> {
    let (mut runs, mut unread) = (Vec::new(), Vec::new());
    collect(&args.dir, &args.dir, 0, &mut runs, &mut unread);
    if runs.is_empty() {
        return Err(Failure::usage(format!("{} contains no result.json", args.dir.display())));
    }
    runs.sort_by_key(|run| run.result.started_unix_ms);
    let rows: String = runs.iter().map(|run| linked_row(&args.dir, run)).collect();
    let heads: String = HEAD.iter().map(|name| format!("<th scope=\"col\">{name}</th>")).collect();
    let unread: String = unread.iter().map(|why| format!("<li>{}</li>", escape(why))).collect();
    let body = format!(
        "<h1>{} runs</h1>{WIDTHS}{}<h2>All runs</h2><p><label>Filter <input id=\"find\" \
         placeholder=\"acks=1 fine\"></label></p><div class=\"scroll\" \
         id=\"runs\"><table><thead><tr>{heads}</tr></thead><tbody>{rows}</tbody></table></div><ul>{unread}</ul>{FILTER}",
        runs.len(),
        trends(&runs)
    );
    write(&args.dir, "index.html", &html::page("loadgen: all runs", &body))?;
    print_line(&format!("{} runs: {}/index.html", runs.len(), args.dir.display()));
    Ok(ExitStatus::Fine)
}

fn collect(
    top: &Path,
    dir: &Path,
    depth: usize,
    runs: &mut Vec<NamedRun>,
    unread: &mut Vec<String>,
) {
    let path = dir.join("result.json");
    if path.exists() {
        match RunResult::read(&path) {
            Ok(result) => {
                let name = dir.strip_prefix(top).unwrap_or(dir).display().to_string();
                runs.push(NamedRun { name, result });
            }
            Err(why) => unread.push(why),
        }
    }
    if depth < DEPTH_MAX {
        for name in runtime::fs::list(dir).unwrap_or_default() {
            let below = dir.join(name);
            if below.is_dir() {
                collect(top, &below, depth + 1, runs, unread);
            }
        }
    }
}

/// A row that can be linked to, and leads to the run's own report, or to its data where no report was kept.
fn linked_row(top: &Path, run: &NamedRun) -> String {
    let cells: String =
        row(run).iter().skip(1).map(|cell| format!("<td>{}</td>", escape(cell))).collect();
    let (id, name) = (escape(&run.result.run), escape(&run.name));
    let reported = top.join(&run.name).join("report.html").exists();
    let file = if reported { "report.html" } else { "result.json" };
    format!(
        "<tr id=\"{id}\"><td><a href=\"{name}/{file}\">{name}</a> <a href=\"#{id}\">#</a></td>{cells}</tr>"
    )
}

/// A chart for each load that was run again and again on one machine, shaded from where it changed.
fn trends(runs: &[NamedRun]) -> String {
    let mut by_load: BTreeMap<(String, String, String), Vec<&NamedRun>> = BTreeMap::new();
    for run in runs.iter().filter(|run| run.result.invalid.is_empty()) {
        let machine = &run.result.environment;
        let place = format!("{} x {}", machine.cores, machine.cpu);
        by_load
            .entry((load_line(&run.result), place, asked(&run.result.options)))
            .or_default()
            .push(run);
    }
    let mut out = String::new();
    for ((load, place, _), runs) in by_load.iter().filter(|(_, runs)| runs.len() >= TREND_MIN) {
        let p99 = |run: &&&NamedRun| run.result.latency.end_to_end.p99_ms;
        let values: Vec<f64> = runs.iter().filter_map(|run| p99(&run)).collect();
        if values.len() < TREND_MIN {
            continue;
        }
        let mut chart = Chart::new("End-to-end p99 by run", "run", "ms");
        let change = change_point(&values);
        chart.shaded.extend(change.map(|at| (at as f64 + 0.5, values.len() as f64, "fault")));
        let points = values.iter().enumerate().map(|(at, ms)| (at as f64 + 1.0, *ms)).collect();
        let told = change.map_or(String::new(), |at| {
            format!(" The latency changed at run {} (shaded).", at + 1)
        });
        out += &format!("<h3>{}</h3><p class=\"lead\">{}.{told}</p>", escape(load), escape(place));
        out += &lines(&chart, &[Line::new("end-to-end p99", points)]);
    }
    if out.is_empty() { out } else { format!("<h2>Trends by workload</h2>{out}") }
}

/// All that was asked for, also what the line of the load leaves out: runs that differ in it show no trend.
fn asked(options: &BTreeMap<String, Value>) -> String {
    let unset = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(values) => values.is_empty(),
        _ => false,
    };
    let told = options
        .iter()
        .filter(|(name, value)| !NOT_THE_LOAD.contains(&name.as_str()) && !unset(value));
    told.map(|(name, value)| format!("{name}={value} ")).collect()
}

/// The first value after which all are of another size than before, if there is one: the split that the rank test is surest
/// of, corrected for having tried all.
fn change_point(values: &[f64]) -> Option<usize> {
    let splits = values.len().checked_sub(2 * SIDE_MIN)? + 1;
    let surest = (SIDE_MIN..SIDE_MIN + splits)
        .map(|at| (mann_whitney(&values[..at], &values[at..]) * splits as f64, at))
        .min_by(|a, b| a.0.total_cmp(&b.0))?;
    (surest.0 < SIGNIFICANT).then_some(surest.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    #[test]
    fn a_change_is_found_where_it_was_and_noise_is_none() {
        let mut random = Random::new(4);
        let mut noisy = |level: f64, count: usize| -> Vec<f64> {
            (0..count).map(|_| level * (0.9 + random.below(200) as f64 / 1000.0)).collect()
        };
        let changed = [noisy(10.0, 9), noisy(14.0, 8)].concat();
        assert_eq!(change_point(&changed), Some(9));
        let claims = (0..100).filter(|_| change_point(&noisy(10.0, 20)).is_some()).count();
        assert!(claims <= 5, "{claims} of 100 changes of nothing");
        assert_eq!(change_point(&[1.0, 9.0, 1.0]), None);
    }

    #[test]
    fn runs_that_asked_for_something_else_share_no_trend() {
        let asked = |options: &str| asked(&serde_json::from_str(options).unwrap());
        let first = asked(r#"{"acks":"all","seed":1,"tag":[],"verify":false}"#);
        assert_eq!(first, asked(r#"{"acks":"all","output":"b","seed":2,"topic":"t"}"#));
        assert_ne!(first, asked(r#"{"acks":"all","broker-config":["durability=fsync"]}"#));
    }
}
