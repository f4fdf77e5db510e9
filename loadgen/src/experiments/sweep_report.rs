//! The files of a sweep: its figures and caveats as JSON, CSV, SVG, Markdown and HTML.

use crate::exit::Failure;
use crate::experiments::batch;
use crate::experiments::held::Held;
use crate::experiments::sweep_conclusion::{self, Combination};
use crate::numbers::counted;
use crate::options::args::Args;
use crate::redaction;
use crate::report::experiment::caveats;
use crate::report::experiment::charts::{self, Axis};
use crate::report::experiment::document::{Document, distinct};
use crate::report::experiment::image;
use crate::report::experiment::measures::Measure;
use crate::report::experiment::point::{FIGURES, Point};
use crate::report::output::{Output, pretty};
use crate::report::{csv, markdown};
use crate::verdict::gate::Verdict;
use crate::verdict::result::RunResult;
use serde_json::{Value, json};

pub(super) struct Sweep<'s> {
    pub(super) base: &'s Args,
    pub(super) repeat: u32,
    pub(super) held: &'s Held,
    pub(super) axes: Vec<Axis<'s>>,
    pub(super) combinations: &'s [Combination],
    /// One point for each combination.
    pub(super) points: &'s [Point],
}

impl Sweep<'_> {
    pub(super) fn write(&self, verdict: &Verdict, output: &Output) -> Result<(), Failure> {
        let mut conclusion = sweep_conclusion::of(self.combinations, self.points);
        conclusion.details.extend(batch::warnings());
        let json = json!({
            "format": "weir-loadgen-sweep", "format_version": 1,
            "command": crate::run::environment::command(),
            "commit": crate::run::environment::commit(),
            "options": redaction::options(self.base),
            "conclusion": conclusion, "held": self.held, "points": self.json_points(),
        });
        output.write("sweep.json", &pretty(&verdict.add_to(json)))?;
        output.write("sweep.csv", &self.csv())?;
        output.write("chart.svg", &image::svg(&self.axes, self.points))?;
        let varied = self.axes.iter().map(|of| format!("{} = {}; ", of.name, of.values.join(", ")));
        let runs = counted(f64::from(self.repeat), "run");
        let mut facts = vec![("Varied", format!("{}{runs} of each", varied.collect::<String>()))];
        facts.extend(self.held.facts());
        let method = "The runs were in random order, and embedded brokers start again for each. \
                      Values are the medians of the valid runs.";
        let document = Document {
            title: "loadgen sweep",
            verdict,
            conclusion: &conclusion,
            facts,
            points: self.points,
            notes: vec![method.to_owned()],
        };
        document.write(charts::all(&self.axes, self.points), &self.markdown(), output)
    }

    /// The combinations that ran, each with the worst of the runs behind its figures.
    fn rows(&self) -> impl Iterator<Item = (&Combination, &Point, &RunResult)> {
        self.combinations.iter().zip(self.points).filter_map(|(values, point)| {
            let worst = point.counted().map(|run| &run.result).max_by_key(|run| {
                let is_limited = run.is_limited_by_quota() || run.has_growing_lag();
                (run.has_failed_verification(), run.exit_code, is_limited)
            });
            Some((values, point, worst?))
        })
    }

    fn head(&self) -> Vec<&str> {
        let options = self.axes.iter().map(|axis| axis.name);
        options
            .chain(["verdict"])
            .chain(FIGURES.map(|(.., name)| name))
            .chain(["caveats"])
            .collect()
    }

    fn json_points(&self) -> Vec<Value> {
        let json = |(values, point, worst): (&Combination, &Point, &RunResult)| {
            let mut json = point.json();
            json["values"] = json!(values);
            json["is_invalid"] = point.runs.iter().all(|run| !run.result.invalid.is_empty()).into();
            json["verdict"] = json!(worst.verdict);
            json["outcome"] = json!(worst.outcome());
            json
        };
        self.rows().map(json).collect()
    }

    fn markdown(&self) -> String {
        let row = |(values, point, worst): (&Combination, &Point, &RunResult)| {
            let mut row: Vec<String> = values.iter().map(|(_, value)| value.clone()).collect();
            row.push(worst.headline().to_owned());
            row.extend(FIGURES.map(|(of, ..)| of.cell(point.median(of))));
            row.push(point.caveat_labels());
            row
        };
        markdown::table(&self.head(), &self.rows().map(row).collect::<Vec<_>>())
    }

    /// The figures stay plain numbers, so the column `bounds` repeats those that have a mark.
    fn csv(&self) -> String {
        let mut out = csv::row(self.head().into_iter().chain(["bounds", "notes"]));
        for (values, point, worst) in self.rows() {
            let number = |of: Measure| Some(of.digits(point.median(of)?.value).replace(',', ""));
            let bounds = FIGURES.iter().filter_map(|(of, _, name)| {
                let (mark, number) = (point.median(*of)?.bound.mark(), number(*of)?);
                (!mark.is_empty()).then(|| format!("{name} {mark}{number}"))
            });
            let notes = point.runs.iter().flat_map(|run| caveats::notes(&run.result));
            let mut row: Vec<String> = values.iter().map(|(_, value)| value.clone()).collect();
            row.push(worst.verdict.clone());
            row.extend(FIGURES.map(|(of, ..)| number(of).unwrap_or_default()));
            row.extend([
                point.caveat_labels(),
                bounds.collect::<Vec<_>>().join(", "),
                distinct(notes.chain(batch::warnings())).join(" | "),
            ]);
            out += &csv::row(row);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::ExitStatus;
    use crate::options::flags::parse_run;
    use crate::report::experiment::point::Run;
    use runtime::fs::TemporaryDir;

    /// The JSON, CSV, Markdown, SVG and HTML of a sweep whose options have these values. The first
    /// point fell behind, and the lag is unknown.
    fn files(values: &[&str]) -> [String; 5] {
        let values: Vec<Vec<String>> =
            values.iter().map(|list| list.split(',').map(str::to_owned).collect()).collect();
        let point = |number: usize| {
            let mut result = RunResult::example();
            result.latency.end_to_end.p99_ms = Some(7.0);
            if number == 0 {
                result.latency.end_to_end.at_least_from_ms = Some(0.0);
                result.lag.groups[0].trend = "growing".to_owned();
                result.notes.push("the clock jumped".to_owned());
            }
            Point { name: "<b>".to_owned(), runs: vec![Run::new(format!("run-{number}"), result)] }
        };
        let points: Vec<Point> = (0..values.iter().map(Vec::len).product()).map(point).collect();
        let sweep = Sweep {
            base: &parse_run([]).unwrap(),
            repeat: 1,
            held: &Held::default(),
            axes: values.iter().map(|values| Axis { name: "option", values }).collect(),
            combinations: &vec![Vec::new(); points.len()],
            points: &points,
        };
        let dir = TemporaryDir::new(&std::env::temp_dir(), "sweep-report").unwrap();
        sweep
            .write(
                &Verdict::new(ExitStatus::Success, ""),
                &Output::create(Some(dir.path()), "sweep").unwrap(),
            )
            .unwrap();
        ["sweep.json", "sweep.csv", "report.md", "chart.svg", "report.html"]
            .map(|name| std::fs::read_to_string(dir.path().join(name)).unwrap())
    }

    #[test]
    fn every_file_of_a_sweep_keeps_the_bounds_and_caveats_of_its_runs() {
        let bounds =
            ["\"end_to_end_p99_ms\": \">=\"", "e2e p99 >=7.000", ">=7.000", "≥7 !", "&#62;=7.000"];
        let files = files(&["1,2"]);
        for (text, bound) in files.iter().zip(bounds) {
            assert!(text.contains(bound) && text.contains("consumers fell behind"), "{text}");
            assert!(text.starts_with("<svg") || text.contains("the clock jumped"), "{text}");
        }
        assert!(files[1].contains("fine,0,0.0,0.0,,,,7.000,,"), "{}", files[1]);
    }

    #[test]
    fn image_holds_every_chart_without_an_overlap_a_link_or_markup_from_a_label() {
        let wide = "1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20";
        for values in [&["<b>,&,\u{1}"][..], &[wide], &["1,2", wide], &["1,2", "1,2", "a,b"]] {
            let [.., image, page] = files(values);
            assert!(!["href", "<b>", "&<", "\u{1}", "NaN"].iter().any(|it| image.contains(it)));
            let place = |tag: &str| {
                ["x", "y", "width", "height"].map(|name| {
                    let rest = tag.split('>').next().unwrap().split_once(&format!(" {name}=\""));
                    rest.map_or(0, |rest| rest.1.split('"').next().unwrap().parse::<u32>().unwrap())
                })
            };
            let places: Vec<_> = image.split("<svg").skip(1).map(place).collect();
            let ([.., right, bottom], charts) = (places[0], &places[1..]);
            assert_eq!(charts.len(), page.matches("<svg").count());
            for (at, [x, y, width, height]) in charts.iter().enumerate() {
                assert!(x + width <= right && y + height <= bottom, "{image}");
                assert!(
                    charts[at + 1..].iter().all(|to| to[0] >= x + width || to[1] >= y + height)
                );
            }
        }
    }

    #[test]
    fn long_values_stay_distinct_in_a_chart() {
        let [.., image, _] = files(&["before.max.ms=9000000000000,after.max.ms=9000000000000"]);
        assert!(image.contains("000 (1)<") && image.contains("000 (2)<"), "{image}");
        assert!(image.contains(">(2) option=after.max.ms=9000000000000<"), "{image}");
        let [.., image, _] = files(&["1,2", "1,2", "0,20", &format!("a,{}", "b".repeat(99))]);
        assert!(image.contains(">option=0<") && image.contains(">option=20<"), "{image}");
    }

    #[test]
    fn kind_of_chart_follows_the_varied_values_and_each_point_links_to_its_run() {
        for (values, kind, order) in [
            (&["1"][..], "bars", "0"),
            (&["0,1,<b>"], "bars", "012"),
            (&["all", "1,10,1k"], "curve", "012"),
            (&["1,2", "a,b,<b>"], "heat-map", "012345"),
            (&["1,2", "1,2", "a,<b>"], "heat-map", "02461357"),
        ] {
            let [.., page] = files(values);
            let lag = page.split("<svg").nth(3).unwrap().split("</svg>").next().unwrap();
            assert!([kind, "Maximum lag", ">unknown<"].iter().all(|it| lag.contains(it)), "{lag}");
            let links: String = lag.split("href=\"run-").skip(1).map(|url| &url[..1]).collect();
            assert_eq!(links, order);
            assert!(!page.contains("<b>") && !page.contains("NaN"), "{page}");
        }
    }
}
