//! `loadgen site DIR`: one page that presents a directory of results.
//!
//! In: the folders below DIR. Out: DIR/index.html. Never: a link to anything but a page.

mod comparison;
mod folders;
mod plans;
mod readme;
mod runs;
mod standing;
mod trends;

use super::charts::escape;
use super::output::write;
use super::{html, run_page, summary};
use crate::exit::{ExitStatus, Failure};
use crate::numbers::counted;
use crate::terminal::{print_line, status};
use folders::{Folder, Inventory, Run};
use std::fmt::Write as _;
use std::path::PathBuf;

/// The name of the folder whose run the index page shows in detail. If there is no such folder, the
/// page shows the newest run.
const HEADLINE: &str = "default";

const STYLE: &str = "<style>a{color:light-dark(#0067a3,#56b4e9)}nav a{margin-right:1em;display:inline-block}\
img{max-width:max(100%,600px)}.summary{font-size:.87em}.summary :is(th,td){text-align:left}\
.summary td:is(:nth-child(3),:nth-child(4)){white-space:nowrap}h3{margin:1.4em 0 .3em}h4{margin:1.2em 0 .3em}\
.grid2{display:grid;grid-template-columns:repeat(auto-fill,minmax(min(100%,330px),1fr));gap:.7em;margin:.6em 0}\
.grid2>div{background:var(--tint);border-radius:6px;padding:.6em .8em;min-width:0}.grid2 p{margin:.2em 0}\
.grid2 small{color:var(--soft)}.grid2 .warning{color:light-dark(#a84300,#f0a060)}\
.bars{display:grid;grid-template-columns:fit-content(35%) 1fr auto;gap:.15em .6em;align-items:center;font-size:.85em;font-variant-numeric:tabular-nums}\
.bars>:nth-child(3n){text-align:right}.track{position:relative;height:1em}\
.track i{position:absolute;left:0;height:100%;min-width:1px;background:#0072b2}.track i.other{background:#9aa3ab}\
.track u{position:absolute;top:20%;height:60%;box-sizing:border-box;border:solid var(--ink);border-width:0 1px;\
background:linear-gradient(var(--ink),var(--ink)) center/100% 1px no-repeat}\
.folder{border-bottom:1px solid var(--rule);padding:.3em 0}.folder p{margin:.2em 0}.folder h3{margin:.4em 0 .1em}\
.runs td:first-child{overflow-wrap:anywhere;min-width:9em}.runs small{display:block;color:var(--soft)}\
@media (max-width:520px){.runs{font-size:.85em}.runs :is(th,td):is(:nth-child(4),:nth-child(6)){display:none}}</style>";

/// Options of `loadgen site`.
#[derive(clap::Args, Debug)]
pub(crate) struct SiteArgs {
    /// Directory with one subdirectory per result. loadgen writes index.html there
    dir: PathBuf,
}

pub(crate) fn run(args: &SiteArgs) -> Result<ExitStatus, Failure> {
    let inventory = Inventory::of(&args.dir);
    inventory.unreadable.iter().for_each(|why| status!("loadgen: skipping {why}"));
    if inventory.count() == 0 {
        return Err(Failure::usage(format!(
            "{} contains no readable result.json, plan.json, comparison.json or report.html",
            args.dir.display()
        )));
    }
    write(&args.dir, "index.html", &page(&inventory))?;
    let results = counted(inventory.count() as f64, "result");
    print_line(&format!("{results}: {}/index.html", args.dir.display()));
    Ok(ExitStatus::Success)
}

fn page(inventory: &Inventory) -> String {
    let runs = &inventory.runs;
    let named = runs.iter().find(|run| run.folder.name == HEADLINE);
    let headline = named.or(runs.first());
    let others: Vec<&Run> =
        runs.iter().filter(|run| named.is_none_or(|named| !std::ptr::eq(*run, named))).collect();
    let unreadable = inventory.unreadable.iter().map(|why| html::verdict(false, why));
    let summary: String =
        inventory.comparisons.iter().filter_map(|(_, one)| one.summary()).collect();
    let comparisons =
        inventory.comparisons.iter().map(|one| comparison_section(one, !summary.is_empty()));
    let comparisons: String = comparisons.collect();
    let sections = [
        ("Sweeps", inventory.sweeps.iter().map(other_result).collect()),
        ("Capacity plans", plans::section(&inventory.plans)),
        ("Comparisons", summary + &comparisons),
        (
            if named.is_some() { "Headline run" } else { "Latest run" },
            headline.map(headline_run).unwrap_or_default(),
        ),
        ("Other results", inventory.others.iter().map(other_result).collect()),
        ("Single runs", runs::section(&others)),
        ("Trends", trends::section(runs)),
        ("Unreadable files", unreadable.collect()),
    ];
    let (mut links, mut body) = (String::new(), String::new());
    for (title, content) in sections.iter().filter(|(_, content)| !content.is_empty()) {
        let id = title.to_lowercase().replace(' ', "-");
        let _ = write!(links, "<a href=\"#{id}\">{title}</a>");
        let _ = write!(body, "<h2 id=\"{id}\">{title}</h2>{content}");
    }
    let title = "Benchmark results";
    html::page(title, &format!("{STYLE}<h1>{title}</h1><nav>{links}</nav>{body}"))
}

fn headline_run(run: &Run) -> String {
    let machine = &run.result.environment;
    let sharing = if run.result.embedded { ", shared by the broker and loadgen" } else { "" };
    format!(
        "<h3>{}</h3>{}<p class=\"lead\">Machine: {} x {}{sharing}. Command: <code>{}</code></p>{}\
         <p>Full report: {}</p>",
        escape(&summary::cluster(&run.result)),
        run_page::first_screen(&run.result),
        machine.cores,
        escape(&machine.cpu),
        escape(&run.result.command.join(" ")),
        run_page::percentile_chart(&run.result),
        run.folder.link()
    )
}

/// Below a summary, the bars of the single figures are collapsed, the better and the worse alike.
fn comparison_section(
    (folder, comparison): &(Folder, comparison::Comparison),
    has_summary: bool,
) -> String {
    let text = folder.readme.as_deref().map(|text| readme::details("All figures as tables", text));
    let (title, mut bars) = (comparison.title(), comparison.html());
    if has_summary {
        bars = format!("<details><summary>All figures as bars</summary>{bars}</details>");
    }
    let chart = folder.chart(&title).unwrap_or_default();
    format!("<h3>{title}</h3>{}{chart}{bars}{}", comparison.failures(), text.unwrap_or_default())
}

/// Renders the index entry of an experiment with its runs, or of a folder that has only a
/// README.md.
fn other_result((folder, runs): &(Folder, Vec<Run>)) -> String {
    let first_line = folder.readme.as_deref().and_then(|text| text.lines().next());
    let heading = match first_line.and_then(|line| line.strip_prefix("# ")) {
        Some(title) if !folder.name.ends_with(title) => {
            format!("{} <small>({})</small>", escape(title), folder.link())
        }
        _ => folder.link(),
    };
    let mut out = format!("<div class=\"folder\"><h3>{heading}</h3>");
    let conclusion = || Some(format!("<p>{}</p>", escape(folder.conclusion.as_deref()?)));
    out.extend(folder.readme.as_deref().map(readme::summary).or_else(conclusion));
    out += &runs::losses(runs);
    out.extend(folder.chart(&format!("Charts of {}", escape(&folder.name))));
    out.extend(folder.readme.as_deref().map(|text| readme::details("Details", text)));
    if !runs.is_empty() {
        let (count, table) = (counted(runs.len() as f64, "run"), runs::table(runs.iter()));
        let _ = write!(out, "<details><summary>{count}</summary>{table}</details>");
    }
    out + "</div>"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::output::pretty;
    use crate::verdict::result::{FaultFound, RunResult};
    use runtime::fs::TemporaryDir;

    /// The page of a directory with these files.
    fn page_of(files: &[(&str, &str)]) -> String {
        let top = TemporaryDir::new(&std::env::temp_dir(), "loadgen-site").unwrap();
        for (name, text) in files {
            let path = top.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        page(&Inventory::of(top.path()))
    }

    fn run_json() -> String {
        let mut result = RunResult::example();
        result.latency.end_to_end.p99_ms = Some(2.0);
        pretty(&result)
    }

    #[test]
    fn index_starts_with_the_sweeps_and_the_plans_lists_every_folder_and_links_only_to_reports() {
        let comparison = r#"{"format":"weir-comparison","title":"A<b>","sides":["W","K"],"rows":[],
            "version":1,"failures":["<TLS> failed"],"summary":[["Figure"],["<i>CPU"]]}"#;
        let page = page_of(&[
            ("a #1/result.json", &run_json()),
            ("a #1/report.html", ""),
            ("bare/result.json", &run_json()),
            ("broken/result.json", "{"),
            ("default/result.json", &run_json()),
            ("idle/README.md", "# idle\n\nAn idle broker uses <1 % CPU."),
            ("kafka/chart.svg", ""),
            ("kafka/comparison.json", comparison),
            (
                "plan-small/plan.json",
                r#"{"format":"weir-loadgen-plan","brokers":7.0,"confidence":"at <5%"}"#,
            ),
            ("plan-small/report.html", ""),
            ("sweep/README.md", "\u{feff}# <Lag>\n\nLag <grows>."),
            ("sweep/chart.svg", ""),
            ("sweep/sweep.json", "{}"),
            (
                "sweep2/sweep.json",
                r#"{"format":"weir-loadgen-sweep","conclusion":{"headline":"<A>.","details":["B."]}}"#,
            ),
        ]);
        let order = [
            "<h3>&lt;Lag&gt; <small>(sweep)",
            "Lag &lt;grows&gt;.",
            "sweep/chart.svg",
            "&lt;A&gt;. B.",
            "7 brokers",
            "at &lt;5%",
            "&lt;i&gt;CPU",
            "&lt;TLS&gt; failed",
            "A&lt;b&gt;",
            "kafka/chart.svg",
            "id=\"headline-run",
            "uses &lt;1 %",
            "bare",
            "broken",
        ];
        let places = order.map(|text| page.find(text).unwrap_or_else(|| panic!("{text}: {page}")));
        assert!(places.is_sorted(), "{page}");
        let links = page.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next());
        let files: Vec<_> = links.filter(|link| !link.starts_with('#')).collect();
        assert_eq!(files, ["plan-small/report.html", "a%20%231/report.html"]);
    }

    #[test]
    fn repeated_runs_form_a_trend_and_the_trials_of_a_search_do_not() {
        let run = run_json();
        let runs = ["s/1/result.json", "s/2/result.json", "s/3/result.json"].map(|at| (at, &*run));
        assert!(page_of(&runs).contains("id=\"trends"));
        assert!(
            !page_of(&[&runs[..], &[("s/search.json", "{}")]].concat()).contains("id=\"trends")
        );
    }

    #[test]
    fn index_says_whether_records_were_lost_after_an_injected_fault_or_without_one() {
        let mut result = RunResult { exit_code: 3, ..RunResult::example() };
        result.verification.lost = 5;
        let page = |result: &RunResult| {
            page_of(&[("d/durability.json", "{}"), ("d/1/result.json", &pretty(result))])
        };
        assert!(page(&result).contains("without an injected fault"));
        result.faults.push(FaultFound { fault: "kill@1s+1s".to_owned(), ..Default::default() });
        assert!(page(&result).contains("after a fault that loadgen injected"));
    }
}
