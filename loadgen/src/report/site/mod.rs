//! `loadgen site DIR`: one page that presents a directory of results.
//!
//! In: the folders below DIR. Out: DIR/index.html. Never: a link to anything but a page.

mod comparison;
mod folders;
mod image;
mod overview;
mod plans;
mod readme;
mod runs;
mod standing;
mod trends;

use super::html::{self, Html};
use super::{run_page, summary};
use crate::exit::{ExitStatus, Failure};
use crate::numbers::counted;
use crate::terminal::{print_line, status};
use crate::verdict::result::Gate;
use askama::Template;
use comparison::Comparison;
use folders::{Folder, Inventory, Run};
use std::path::PathBuf;

/// The name of the folder whose run the index page shows in detail. If there is no such folder, the
/// page shows the newest run.
const HEADLINE: &str = "default";

/// The title of the page, by which loadgen recognizes an index that it wrote.
const TITLE: &str = "Benchmark results";

const STYLE: &str = "nav a{margin-right:1em;display:inline-block}\
img{max-width:100%}.views{display:flex;flex-wrap:wrap;align-items:start;background:#fff;border-radius:6px;margin:.5em 0}\
details .wide{font-size:.82em}details .wide th{overflow-wrap:anywhere}.summary{font-size:.87em}.summary :is(th,td){text-align:left}\
h3{margin:1.4em 0 .3em}h4{margin:1.2em 0 .3em}\
.grid2{display:grid;grid-template-columns:repeat(auto-fill,minmax(min(100%,330px),1fr));gap:.7em;margin:.6em 0}\
.grid2>div{background:var(--tint);border-radius:6px;padding:.6em .8em;min-width:0}.grid2 p{margin:.2em 0}\
.grid2 small{color:var(--soft)}.grid2 .warning{color:light-dark(#a84300,#f0a060)}\
.bars{display:grid;grid-template-columns:fit-content(35%) 1fr auto;gap:.15em .6em;align-items:center;font-size:.85em;font-variant-numeric:tabular-nums}\
.bars>:nth-child(3n){text-align:right}.track{position:relative;height:1em}\
.track i{position:absolute;left:0;height:100%;min-width:1px;background:#0072b2}.track i.other{background:#9aa3ab}\
.track u{position:absolute;top:20%;height:60%;box-sizing:border-box;border:solid var(--ink);border-width:0 1px;\
background:linear-gradient(var(--ink),var(--ink)) center/100% 1px no-repeat}\
.folder{border-bottom:1px solid var(--rule);padding:.3em 0}.folder p{margin:.2em 0}.folder h3{margin:.4em 0 .1em}\
.runs td:first-child{overflow-wrap:anywhere;min-width:9em}.runs small{display:block;font-weight:400;color:var(--soft)}\
@media (max-width:520px){.summary td:nth-child(2){width:100%}.summary .scroll .wide td:nth-child(-n+2) .label{display:none}}\
@media (min-width:800px){.summary td:is(:nth-child(3),:nth-child(4)){white-space:nowrap}}";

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
    write_index(&args.dir.join("index.html"), &page(&inventory))?;
    let results = counted(inventory.count() as f64, "result");
    print_line(&format!("{results}: {}/index.html", args.dir.display()));
    Ok(ExitStatus::Success)
}

/// Writes the page, unless the file exists and is not an earlier index of loadgen.
fn write_index(path: &std::path::Path, page: &str) -> Result<(), Failure> {
    let is_index = |text: String| text.contains(&format!("<title>{TITLE}</title>"));
    if path.symlink_metadata().is_ok() && !std::fs::read_to_string(path).is_ok_and(is_index) {
        let why = "the file exists, and loadgen did not write it; move it away";
        return Err(Failure::usage(format!("{}: {why}", path.display())));
    }
    std::fs::write(path, page).map_err(|error| Failure::own(format!("{}: {error}", path.display())))
}

fn page(inventory: &Inventory) -> Html {
    #[derive(Template)]
    #[template(path = "site/index.html")]
    struct Index {
        overview: Html,
        /// The title, the anchor and the content of each section.
        sections: Vec<(&'static str, String, Html)>,
    }
    let runs = &inventory.runs;
    let named = runs.iter().find(|run| run.folder.name == HEADLINE);
    let headline = named.or(runs.first());
    let others: Vec<&Run> =
        runs.iter().filter(|run| named.is_none_or(|named| !std::ptr::eq(*run, named))).collect();
    let unreadable = inventory.unreadable.iter().map(|why| html::verdict(Gate::Failure, why));
    let summary =
        comparison::summary(&Vec::from_iter(inventory.comparisons.iter().map(|one| &one.1)));
    let comparisons =
        inventory.comparisons.iter().map(|one| comparison_section(one, !summary.is_empty()));
    let comparisons: Html = comparisons.collect();
    let headline_title = if named.is_some() { "Headline run" } else { "Latest run" };
    let overview =
        html::list(&overview::lines(inventory, headline.map(|run| (headline_title, run))));
    let sections = [
        ("Comparisons", summary + comparisons),
        (headline_title, headline.map(headline_run).unwrap_or_default()),
        ("Sweeps", inventory.sweeps.iter().map(other_result).collect()),
        ("Capacity plans", plans::section(&inventory.plans)),
        ("Other results", inventory.others.iter().map(other_result).collect()),
        ("Single runs", runs::section(&others)),
        ("Trends", trends::section(runs)),
        ("Unreadable files", unreadable.collect()),
    ];
    let filled = sections.into_iter().filter(|(_, content)| !content.is_empty());
    let sections =
        filled.map(|(title, content)| (title, title.to_lowercase().replace(' ', "-"), content));
    html::page(TITLE, STYLE, Index { overview, sections: sections.collect() })
}

fn headline_run(run: &Run) -> Html {
    #[derive(Template)]
    #[template(path = "site/headline.html")]
    struct Headline<'h> {
        run: &'h Run,
        cluster: String,
        first_screen: Html,
        chart: Html,
    }
    Html::of(Headline {
        run,
        cluster: summary::cluster(&run.result),
        first_screen: run_page::first_screen(&run.result),
        chart: run_page::percentile_chart(&run.result),
    })
}

/// Below a summary, the bars of the single figures are collapsed, the better and the worse alike.
fn comparison_section((folder, comparison): &(Folder, Comparison), has_summary: bool) -> Html {
    #[derive(Template)]
    #[template(path = "site/comparison.html")]
    struct Section<'s> {
        folder: &'s Folder,
        comparison: &'s Comparison,
        chart: Html,
        has_summary: bool,
    }
    Html::of(Section { folder, comparison, chart: folder.chart(&comparison.title), has_summary })
}

/// Renders the index entry of an experiment with its runs, or of a folder that has only a
/// README.md.
fn other_result((folder, runs): &(Folder, Vec<Run>)) -> Html {
    #[derive(Template)]
    #[template(path = "site/folder.html")]
    struct Entry<'e> {
        folder: &'e Folder,
        /// The title of the README, unless it repeats the folder's name.
        title: Option<&'e str>,
        losses: Html,
        chart: Html,
        /// The number of runs in words, and their table.
        runs: Option<(String, Html)>,
    }
    let title = folder.readme.as_deref().and_then(|text| text.lines().next()?.strip_prefix("# "));
    Html::of(Entry {
        folder,
        title: title.filter(|title| !folder.name.ends_with(title)),
        losses: runs::losses(runs),
        chart: folder.chart(&format!("Charts of {}", folder.name)),
        runs: (!runs.is_empty())
            .then(|| (counted(runs.len() as f64, "run"), runs::table(runs.iter()))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::output::pretty;
    use crate::verdict::result::{FaultFound, RunResult};
    use runtime::fs::TemporaryDir;

    /// The page of a directory with these files.
    fn page_of(files: &[(&str, &str)]) -> Html {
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
    fn index_starts_with_a_summary_and_the_comparisons_lists_every_folder_and_links_only_to_reports()
     {
        let comparison = r#"{"format":"weir-comparison","title":"A<b>","sides":["W","K"],"rows":[],
            "failures":["<TLS> failed"],"summary":[["Figure"],["<i>CPU"]]}"#;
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
            "W against K, 0 figures: better in 0, worse in 0. 1 load failed.",
            "at an end-to-end p99 of 2 ms",
            "2 sweeps, 1 capacity plan, 2 other runs, 1 other result and 1 unreadable file.",
            "&#60;i&#62;CPU",
            "&#60;TLS&#62; failed",
            "A&#60;b&#62;",
            "kafka/chart.svg",
            "id=\"headline-run",
            "<h3>&#60;Lag&#62; <small>(sweep)",
            "Lag &#60;grows&#62;.",
            "sweep/chart.svg",
            "&#60;A&#62;. B.",
            "7 brokers",
            "at &#60;5%",
            "uses &#60;1 %",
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
    fn summary_compares_the_bills_of_weir_and_kafka_whichever_a_plan_recommends() {
        let plan = |(own, peer, bill): (&str, &str, u32)| {
            let design =
                |software, bill| serde_json::json!({ "software": software, "per_month": bill });
            let (own, peer) = (design(own, bill), design(peer, 100));
            format!(r#"{{"format":"weir-loadgen-plan","recommended":{own},"peer":{peer}}}"#)
        };
        let [a, b, c, d] = [
            ("Weir", "Kafka", 50),
            ("Kafka", "Weir", 50),
            ("Kafka", "Weir", 90),
            ("Weir", "Kafka", 99),
        ]
        .map(plan);
        let page = page_of(&[
            ("a/plan.json", &a),
            ("b/plan.json", &b),
            ("c/plan.json", &c),
            ("d/plan.json", &d),
        ]);
        let expected =
            "less than Kafka in 1 capacity plan, more in 2, and the same within 5% in 1.";
        assert!(page.contains(expected), "{page}");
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
