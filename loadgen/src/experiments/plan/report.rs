//! Renders a capacity plan as text, Markdown, HTML and JSON.

use super::model::{
    DEMANDS, DRAWS, Estimate, Inputs, MISS_MAX, Measured, Model, Need, PARTITIONS_PER_CORE_MIN,
    PlanArgs, Shape, brokers, needs, predict,
};
use crate::exit::{ExitStatus, Failure};
use crate::numbers::{counted, thousands};
use crate::redaction;
use crate::report::charts::{Chart, Line, Scale, lines};
use crate::report::output::{Output, pretty};
use crate::report::{html, markdown};
use crate::statistics::quantile;
use runtime::random::Random;

pub(super) struct Plan<'p> {
    pub(super) args: &'p PlanArgs,
    pub(super) measured: Measured,
    pub(super) model: Model,
    pub(super) output: &'p Output,
}

/// What the plan comes to.
pub(super) struct Sized {
    pub(super) needed: Vec<Need>,
    pub(super) tornado: Vec<(String, f64, f64)>,
    pub(super) brokers: f64,
    pub(super) binding: &'static str,
    /// Of the draws: a tenth, a half, nine tenths.
    pub(super) spread: [f64; 3],
    /// Part of the draws in which the same thing binds.
    pub(super) same: f64,
    pub(super) peak: f64,
    pub(super) partitions: f64,
}

/// Brokers for each draw of what is uncertain, in rising order, with what binds them.
fn draws(plan: &Plan<'_>, args: &PlanArgs) -> Vec<(f64, &'static str)> {
    let mut random = Random::new(9);
    let mut drawn: Vec<(f64, &str)> = Vec::new();
    for _ in 0..DRAWS {
        let inputs = Inputs {
            rate: args.target_rate.draw(&mut random),
            peak: args.peak_factor.draw(&mut random),
        };
        let demands =
            &plan.model.resampled[random.below(plan.model.resampled.len() as u64) as usize];
        drawn.push(brokers(args, &needs(args, inputs, &plan.measured.shape, demands)));
    }
    drawn.sort_by(|a, b| a.0.total_cmp(&b.0));
    drawn
}

pub(super) fn size(plan: &Plan<'_>) -> Sized {
    let args = plan.args;
    let middle = Inputs { rate: args.target_rate.mid, peak: args.peak_factor.mid };
    let needed = needs(args, middle, &plan.measured.shape, &plan.model.demands);
    let drawn = draws(plan, args);
    let at = |part: f64| drawn[((DRAWS - 1) as f64 * part).round() as usize];
    let spread = [0.1, 0.5, 0.9].map(|part| at(part).0);
    // Enough in nine of ten draws: the middle would be too few in every second.
    let (count, binding) = at(0.9);
    let same = drawn.iter().filter(|(_, name)| *name == binding).count() as f64 / DRAWS as f64;
    let tornado = sensitivity(plan, middle);
    let peak =
        args.target_rate.mid * args.peak_factor.mid * (1.0 + args.growth / 100.0).powf(args.months);
    let replicas = needed[6].amount;
    let partitions = (replicas / args.copies).ceil().max(count * 1.0);
    let partitions = (partitions / count).ceil() * count;
    Sized { needed, tornado, brokers: count, binding, spread, same, peak, partitions }
}

/// A heading for each column, and the rows.
pub(super) struct Table {
    pub(super) head: &'static [&'static str],
    pub(super) rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn html(&self) -> String {
        html::table(self.head, &self.rows)
    }

    pub(super) fn markdown(&self) -> String {
        markdown::table(self.head, &self.rows)
    }
}

pub(super) fn report(plan: &Plan<'_>) -> Result<ExitStatus, Failure> {
    let sized = size(plan);
    let good = is_good(plan);
    let (first, summary, notes) = (verdict(plan), summary(plan, &sized), notes(plan, &sized));
    let tables = [
        inputs_table(plan),
        years_table(plan),
        machines_table(plan),
        needs_table(&sized),
        tornado_table(&sized),
        check_table(plan),
        demands_table(plan),
        runs_table(plan),
    ];
    let body = page(plan, &sized, &tables, (&first, &summary, &notes));
    plan.output.write("report.html", &html::page("loadgen plan", &body))?;
    let shown: Vec<String> =
        tables.iter().filter(|table| !table.rows.is_empty()).map(Table::markdown).collect();
    let notes: Vec<String> =
        notes.iter().map(|note| format!("- {}", markdown::escape(note))).collect();
    let (first, summary) = (markdown::escape(&first), markdown::escape(&summary));
    let text = format!(
        "{first}\n\n### Capacity plan\n\n{summary}\n\n{}\n{}\n",
        shown.join("\n"),
        notes.join("\n")
    );
    plan.output.write("report.md", &text)?;
    plan.output.write("plan.json", &pretty(&json(plan, &sized)))?;
    crate::report::output::show(&text, plan.output.dir());
    Ok(if good { ExitStatus::Fine } else { ExitStatus::Invalid })
}

/// Whether the prediction held, and the runs behind it count.
fn is_good(plan: &Plan<'_>) -> bool {
    let measured = &plan.measured;
    measured.checked.miss.abs() <= MISS_MAX && measured.invalid_runs() * 4 <= measured.runs.len()
}

/// How good the prediction was, first of all.
pub(super) fn verdict(plan: &Plan<'_>) -> String {
    let checked = &plan.measured.checked;
    let (runs, invalid) = (plan.measured.runs.len(), plan.measured.invalid_runs());
    if is_good(plan) {
        format!(
            "Checked: broker CPU at {} records/s was predicted to {:+.1} % of what was measured. Not checked: disk, network \
             and memory, which are computed from the inputs.",
            thousands(checked.rate),
            checked.miss * 100.0
        )
    } else if checked.miss.abs() <= MISS_MAX {
        format!(
            "{invalid} OF THE {runs} RUNS THAT THIS RESTS ON DO NOT COUNT: the machine was too busy. Measure again before \
             you rely on the broker's CPU."
        )
    } else {
        format!(
            "THE PREDICTION MISSED BY {:+.1} %: at {} records/s {:.2} cores were predicted, {:.2} measured. Do not rely on this plan.",
            checked.miss * 100.0,
            thousands(checked.rate),
            checked.predicted_cores,
            checked.measured_cores
        )
    }
}

pub(super) fn summary(plan: &Plan<'_>, sized: &Sized) -> String {
    let (args, [p10, p50, p90]) = (plan.args, sized.spread);
    let Sized { brokers: count, binding, partitions, peak, same, .. } = sized;
    format!(
        "{count:.0} brokers of {:.0} cores are enough in nine of ten draws of what is uncertain (P10 {p10:.0}, P50 {p50:.0}, \
         P90 {p90:.0}), for {} records/s at the peak and {} away; bound by {binding} in {:.0} % of the draws; \
         {partitions:.0} partitions.",
        args.node_cores,
        thousands(*peak),
        counted(args.failures, "broker"),
        same * 100.0
    )
}

/// What is known of the cost of copies.
fn copies_note(plan: &Plan<'_>) -> String {
    match plan.measured.shape.further_copy {
        _ if plan.args.copies <= 1.0 => "One copy of each record is planned.".to_owned(),
        Some(0.0) if plan.args.calibrate => {
            "The processor time of production has its copies in it.".to_owned()
        }
        Some(share) => format!(
            "Replication was measured, with three brokers on this machine at the light load: each further copy takes {:.0} % of \
             the processor time of one.",
            share * 100.0
        ),
        None => "Copies are counted as one fetch of every byte by each follower and one more write of it: replication itself \
                 was not measured."
            .to_owned(),
    }
}

pub(super) fn notes(plan: &Plan<'_>, sized: &Sized) -> Vec<String> {
    let (args, checked) = (plan.args, &plan.measured.checked);
    let mut notes = vec![
        format!("The knee of this machine: {} records/s keep end-to-end p99 within {} (a ladder, to a fifth; a rate that failed was tried twice). Latency at other sizes of machine is not predicted.", thousands(plan.measured.knee), args.objective),
        format!("The demands fit the {} runs they come from to {:.1} % typically, {:.1} % at worst; all are then multiplied by {:.3}, so that the plain load lies where it was measured.", plan.measured.runs.len(), plan.model.typical * 100.0, plan.model.worst * 100.0, plan.measured.anchor),
        copies_note(plan),
        "Brokers with more cores than this machine are taken to scale by core, partitions being spread evenly; on this machine that was not measured.".to_owned(),
    ];
    notes.push(match &plan.measured.usl {
        Some(usl) => format!(
            "Universal Scalability Law over 1 to 16 connections with one request in flight each: lambda {:.0}/s, sigma {:.4}, kappa {:.6}; worst point off by {:.1} %. Over cores it cannot be told apart on {} cores.",
            usl.lambda, usl.sigma, usl.kappa, usl.worst_error * 100.0, runtime::thread::cpus().len()
        ),
        None => "The Universal Scalability Law could not be fitted.".to_owned(),
    });
    let per_core = sized.partitions / (sized.brokers * args.node_cores);
    if per_core < PARTITIONS_PER_CORE_MIN {
        notes.push(format!("With {per_core:.1} partitions to a core some cores get twice the load of others: {:.0} partitions would even it out.", (PARTITIONS_PER_CORE_MIN * sized.brokers * args.node_cores).ceil()));
    }
    if args.node_cores > 2.0 * runtime::thread::cpus().len() as f64 {
        notes.push(format!(
            "EXTRAPOLATED: brokers of {:.0} cores from measurements on {}.",
            args.node_cores,
            runtime::thread::cpus().len()
        ));
    }
    if !checked.objective_kept {
        notes.push("The check did not keep the latency objective.".to_owned());
    }
    notes
}

/// What the plan was asked, and what its figures were measured on: a plan is signed for these.
pub(super) fn inputs_table(plan: &Plan<'_>) -> Table {
    let args = plan.args;
    let guess = |guess: &Estimate| match guess.low < guess.high {
        true => format!(
            "{} to {}, most likely {}",
            thousands(guess.low),
            thousands(guess.high),
            thousands(guess.mid)
        ),
        false => thousands(guess.mid),
    };
    let rows = [
        ("records per second, mean", guess(&args.target_rate)),
        ("peak over mean", guess(&args.peak_factor)),
        ("bytes of a record on the wire", format!("{:.0}", plan.measured.shape.wire_bytes)),
        ("groups that read everything", format!("{:.0}", plan.measured.shape.groups)),
        ("kept for", format!("{:.1} days", args.retention / 86_400.0)),
        ("copies", format!("{:.0}", args.copies)),
        ("growth", format!("{:.1} % a month, over {:.0} months", args.growth, args.months)),
        ("brokers away at the peak", format!("{:.0}", args.failures)),
        (
            "a broker",
            format!(
                "{:.0} cores, {:.0} GB memory, {:.0} GB disk at {:.0} MB/s, network {:.0} MB/s",
                args.node_cores,
                args.node_memory / 1e9,
                args.node_disk / 1e9,
                args.node_disk_rate / 1e6,
                args.node_network / 1e6
            ),
        ),
        (
            "of which are used",
            format!(
                "{:.0} % of CPU and rates, {:.0} % of the disk",
                args.headroom * 100.0,
                args.disk_fill * 100.0
            ),
        ),
        ("end-to-end p99 to keep", plan.measured.objective.clone()),
    ];
    let rows = rows.into_iter().map(|(name, value)| (name.to_owned(), value));
    let rows = rows.chain(plan.measured.about.iter().cloned());
    Table { head: &["assumed", ""], rows: rows.map(|(name, value)| vec![name, value]).collect() }
}

/// Brokers at the end of each year.
pub(super) fn years_table(plan: &Plan<'_>) -> Table {
    let years = if plan.args.growth == 0.0 { 0 } else { (plan.args.months / 12.0).ceil() as u32 };
    let row = |year: u32| {
        let args = PlanArgs { months: f64::from(year) * 12.0, ..plan.args.clone() };
        let (count, binding) = draws(plan, &args)[(DRAWS - 1) * 9 / 10];
        let rate = args.target_rate.mid * (1.0 + args.growth / 100.0).powf(args.months);
        let when = if year == 0 {
            "now".to_owned()
        } else {
            format!("after {}", counted(f64::from(year), "year"))
        };
        vec![when, thousands(rate), format!("{count:.0}"), binding.to_owned()]
    };
    let head = &["", "records/s, mean", "brokers (P90)", "bound by"];
    Table { head, rows: (0..=years).map(row).collect() }
}

/// What the plan costs with each machine of a catalogue, the cheapest first.
fn machines_table(plan: &Plan<'_>) -> Table {
    const MONTH_S: f64 = 730.0 * 3600.0;
    let mut priced = Vec::new();
    let currency = plan.args.instances.as_ref().map_or("", |catalogue| &catalogue.currency);
    for machine in plan.args.instances.iter().flat_map(|catalogue| &catalogue.instance) {
        let args = machine.as_node(plan.args);
        let (count, binding) = draws(plan, &args)[(DRAWS - 1) * 9 / 10];
        let middle = Inputs { rate: args.target_rate.mid, peak: args.peak_factor.mid };
        let needed = needs(&args, middle, &plan.measured.shape, &plan.model.demands);
        let month = machine.per_month(&args, count, &needed);
        let growth = (1.0 + args.growth / 100.0).powf(args.months);
        let gb = args.target_rate.mid * growth * plan.measured.shape.wire_bytes * MONTH_S / 1e9;
        let row = vec![
            machine.name.clone(),
            format!("{count:.0}"),
            binding.to_owned(),
            format!("{} {currency}", thousands(month)),
            format!("{:.4} {currency}", month / gb),
            format!("{}, {}", machine.source, machine.read_on),
        ];
        priced.push((month, row));
    }
    priced.sort_by(|a, b| a.0.total_cmp(&b.0));
    let head =
        &["machine", "brokers (P90)", "bound by", "a month", "per GB written", "prices from"];
    Table { head, rows: priced.into_iter().map(|(_, row)| row).collect() }
}

pub(super) fn needs_table(sized: &Sized) -> Table {
    let head = &["resource", "needed at the peak", "a broker gives", "brokers"];
    let rows = sized
        .needed
        .iter()
        .map(|need| {
            vec![
                format!(
                    "{}{}",
                    need.resource,
                    if need.resource == sized.binding { " (binds)" } else { "" }
                ),
                format!("{:.1} {}", need.amount, need.unit),
                format!("{:.1} {}", need.per_broker, need.unit),
                format!("{:.2}", need.brokers),
            ]
        })
        .collect();
    Table { head, rows }
}

pub(super) fn demands_table(plan: &Plan<'_>) -> Table {
    let head = &["a core's time for each", "fitted", "90 %"];
    let rows = DEMANDS
        .iter()
        .enumerate()
        .map(|(at, (name, unit))| {
            let all: Vec<f64> =
                plan.model.resampled.iter().map(|demands| demands[at] * 1e6).collect();
            vec![
                (*name).to_owned(),
                format!("{:.3} {unit}", plan.model.demands[at] * 1e6),
                format!("{:.3} to {:.3}", quantile(&all, 0.05), quantile(&all, 0.95)),
            ]
        })
        .collect();
    Table { head, rows }
}

pub(super) fn tornado_table(sized: &Sized) -> Table {
    let head = &["input", "brokers at 20 % less", "brokers at 20 % more"];
    let rows = sized
        .tornado
        .iter()
        .map(|(name, low, high)| vec![name.clone(), format!("{low:.2}"), format!("{high:.2}")])
        .collect();
    Table { head, rows }
}

pub(super) fn check_table(plan: &Plan<'_>) -> Table {
    let checked = &plan.measured.checked;
    let head = &["check", "predicted", "90 %", "measured", "miss"];
    let rows = vec![vec![
        format!("broker cores at {} records/s", thousands(checked.rate)),
        format!("{:.3}", checked.predicted_cores),
        format!("{:.3} to {:.3}", checked.low, checked.high),
        format!("{:.3}", checked.measured_cores),
        format!("{:+.1} %", checked.miss * 100.0),
    ]];
    Table { head, rows }
}

pub(super) fn runs_table(plan: &Plan<'_>) -> Table {
    let head = &[
        "run",
        "counts",
        "records/s",
        "MB/s in",
        "produces/s",
        "fetches/s",
        "MB/s out",
        "cores",
        "fitted",
    ];
    let rows = plan
        .measured
        .runs
        .iter()
        .map(|run| {
            let predicted = predict(&plan.model.demands, &run.row());
            vec![
                run.name.clone(),
                if run.is_valid { "yes" } else { "NO" }.to_owned(),
                thousands(run.records),
                format!("{:.1}", run.bytes / 1e6),
                thousands(run.requests),
                thousands(run.fetches),
                format!("{:.1}", run.bytes_out / 1e6),
                format!("{:.3}", run.cores),
                format!("{predicted:.3}"),
            ]
        })
        .collect();
    Table { head, rows }
}

pub(super) fn drawn_fit(plan: &Plan<'_>) -> String {
    let checked = &plan.measured.checked;
    let fit: Vec<(f64, f64)> = plan
        .measured
        .runs
        .iter()
        .map(|run| (run.cores, predict(&plan.model.demands, &run.row())))
        .collect();
    let most = fit.iter().map(|point| point.0).fold(0.0, f64::max);
    lines(
        &Chart::new("Fitted against measured", "broker cores measured", "fitted"),
        &[
            Line::new("runs", fit).dots(),
            Line::new("check, not fitted", vec![(checked.measured_cores, checked.predicted_cores)])
                .dots(),
            Line::new("equal", vec![(0.0, 0.0), (most, most)]).dashed(),
        ],
    )
}

pub(super) fn drawn_knee(plan: &Plan<'_>) -> String {
    let knee_points = |good: bool| -> Vec<(f64, f64)> {
        let matching = plan.measured.ladder.iter().filter(|point| point.2 == good);
        matching.filter_map(|point| Some((point.0, point.1?))).collect()
    };
    let mut chart = Chart::new("The knee", "records/s (log)", "end-to-end p99, ms (log)");
    (chart.x_scale, chart.y_scale) = (Scale::Log, Scale::Log);
    lines(
        &chart,
        &[
            Line::new("kept the objective", knee_points(true)).dots(),
            Line::new("did not", knee_points(false)).dots(),
        ],
    )
}

pub(super) fn drawn_usl(plan: &Plan<'_>) -> String {
    plan.measured.usl.map_or(String::new(), |usl| {
        let curve = (1..=20).map(|n| (f64::from(n), usl.at(f64::from(n)))).collect();
        lines(
            &Chart::new("Scaling by connections (USL)", "connections", "records/s"),
            &[
                Line::new("measured", plan.measured.scaling.clone()).dots(),
                Line::new("fitted", curve).dashed(),
            ],
        )
    })
}

pub(super) fn page(
    plan: &Plan<'_>,
    sized: &Sized,
    tables: &[Table; 8],
    (first, summary, notes): (&str, &str, &[String]),
) -> String {
    let good = is_good(plan);
    let [inputs, years, machines, needs, tornado, check, demands, runs] =
        tables.each_ref().map(Table::html);
    let machines = match tables[2].rows.is_empty() {
        true => String::new(),
        false => format!(
            "<h2>What it costs</h2>{machines}<p>With disks as the needs ask for, without traffic between zones and work. \
             Prices are those of the catalogue: correct it to yours.</p>"
        ),
    };
    let (fit, knee, usl) = (drawn_fit(plan), drawn_knee(plan), drawn_usl(plan));
    let items: String = notes
        .iter()
        .map(|note| format!("<li>{}</li>", crate::report::charts::escape(note)))
        .collect();
    format!(
        "{}<h1>Capacity plan</h1><p>{}</p>{}<h2>For which inputs</h2>{inputs}<h2>Year by year</h2>{years}{machines}<h2>What it takes</h2>{}<h2>What moves it</h2>{}<h2>Prediction and measurement</h2>{}{fit}<h2>Where it comes from</h2>{}{}{knee}{usl}<ul>{items}</ul>",
        html::verdict(good, first),
        crate::report::charts::escape(summary),
        html::cards(&[
            ("brokers", format!("{:.0}", sized.brokers)),
            ("bound by", sized.binding.to_owned()),
            ("partitions", format!("{:.0}", sized.partitions)),
            ("P10 to P90", format!("{:.0} to {:.0}", sized.spread[0], sized.spread[2])),
        ]),
        needs,
        tornado,
        check,
        demands,
        runs,
    )
}

pub(super) fn json(plan: &Plan<'_>, sized: &Sized) -> serde_json::Value {
    let (args, [p10, p50, p90]) = (plan.args, sized.spread);
    serde_json::json!({
        "format": "weir-loadgen-plan", "format_version": 1,
        "command": crate::run::environment::command(),
        "commit": crate::run::environment::commit(),
        "asked": args.asked(),
        "brokers": sized.brokers, "p10": p10, "p50": p50, "p90": p90, "binding": sized.binding,
        "partitions": sized.partitions, "needs": sized.needed, "knee_records_per_s": plan.measured.knee,
        "demands_s": plan.model.demands, "check": plan.measured.checked, "options": redaction::options(&args.run),
        "measured": plan.measured,
        // These repeat fields of `measured` where release 7b6f476 wrote them.
        "runs": plan.measured.runs, "shape": plan.measured.shape, "usl": plan.measured.usl,
        "target": { "rate": args.target_rate, "peak_factor": args.peak_factor,
            "retention_s": args.retention, "copies": args.copies, "failures": args.failures },
    })
}

/// Brokers, not rounded, when one input moves by a fifth.
pub(super) fn sensitivity(plan: &Plan<'_>, middle: Inputs) -> Vec<(String, f64, f64)> {
    let shape = plan.measured.shape;
    let most = |args: &PlanArgs, inputs: Inputs, shape: &Shape, demands: &[f64]| {
        let needs = needs(args, inputs, shape, demands);
        needs.iter().map(|need| need.brokers).fold(0.0, f64::max)
    };
    let demands = &plan.model.demands;
    let mut found = Vec::new();
    let mut input = |name: &str, at: &dyn Fn(f64) -> f64| {
        found.push((name.to_owned(), at(0.8), at(1.2)));
    };
    input("rate or peak factor", &|by| {
        most(plan.args, Inputs { rate: middle.rate * by, ..middle }, &shape, demands)
    });
    input("bytes of a record on the wire (compression)", &|by| {
        most(plan.args, middle, &Shape { wire_bytes: shape.wire_bytes * by, ..shape }, demands)
    });
    input("groups", &|by| {
        most(plan.args, middle, &Shape { groups: shape.groups * by, ..shape }, demands)
    });
    input("CPU demands", &|by| {
        let demands: Vec<f64> = demands.iter().map(|demand| demand * by).collect();
        most(plan.args, middle, &shape, &demands)
    });
    let given: [(&str, fn(&mut PlanArgs, f64)); 7] = [
        ("retention", |args, by| args.retention *= by),
        ("copies", |args, by| args.copies *= by),
        ("growth", |args, by| args.growth *= by),
        ("disk of a broker", |args, by| args.node_disk *= by),
        ("disk writes of a broker", |args, by| args.node_disk_rate *= by),
        ("cores of a broker", |args, by| args.node_cores *= by),
        ("network of a broker", |args, by| args.node_network *= by),
    ];
    for (name, change) in given {
        input(name, &|by| {
            let mut args = plan.args.clone();
            change(&mut args, by);
            most(&args, middle, &shape, demands)
        });
    }
    found.sort_by(|a, b| (b.2 - b.1).abs().total_cmp(&(a.2 - a.1).abs()));
    found
}
