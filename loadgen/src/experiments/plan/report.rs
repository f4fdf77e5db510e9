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

/// The recommended cluster size and its limiting factor.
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
            "Checked: the predicted broker CPU at {} records/s differs from the measurement by \
             {:+.1} %. Disk, network and memory are computed from the inputs and were not checked.",
            thousands(checked.rate),
            checked.miss * 100.0
        )
    } else if checked.miss.abs() <= MISS_MAX {
        format!(
            "{invalid} OF THE {runs} UNDERLYING RUNS ARE INVALID because the machine was too busy. \
             Measure again before you rely on the CPU estimate."
        )
    } else {
        format!(
            "THE PREDICTION MISSED BY {:+.1} %: at {} records/s, the model predicted {:.2} cores and \
             the broker used {:.2}. Do not rely on this plan.",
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
    let binding = limit_label(binding);
    format!(
        "{count:.0} brokers of {:.0} cores are enough with 90% confidence (P10 {p10:.0}, P50 \
         {p50:.0}, P90 {p90:.0}) for a peak of {} records/s with {} down. The limiting factor is \
         {binding} in {:.0} % of the simulations. Use {partitions:.0} partitions.",
        args.node_cores,
        thousands(*peak),
        counted(args.failures, "broker"),
        same * 100.0
    )
}

/// What is known of the cost of copies.
fn copies_note(plan: &Plan<'_>) -> String {
    match plan.measured.shape.further_copy {
        _ if plan.args.copies <= 1.0 => "The plan assumes replication factor 1.".to_owned(),
        Some(0.0) if plan.args.calibrate => {
            "The CPU usage measured in production already includes replication.".to_owned()
        }
        Some(share) => format!(
            "Replication was measured with three local brokers under light load: each additional \
             replica costs {:.0} % of the CPU time of the first.",
            share * 100.0
        ),
        None => {
            "Replication was not measured. The model assumes that each follower fetches and writes \
            every byte once."
                .to_owned()
        }
    }
}

pub(super) fn notes(plan: &Plan<'_>, sized: &Sized) -> Vec<String> {
    let (args, checked) = (plan.args, &plan.measured.checked);
    let mut notes = vec![
        format!("This machine sustains {} records/s with an end-to-end p99 within {} (accurate to 20%; \
            failing rates were tried twice). The plan does not predict latency on other machines.", thousands(plan.measured.knee), args.objective),
        format!("The CPU model fits its {} runs with a typical error of {:.1} % and a maximum of {:.1} %. \
            It is then scaled by {:.3} to match the measured baseline workload.", plan.measured.runs.len(), plan.model.typical * 100.0, plan.model.worst * 100.0, plan.measured.anchor),
        copies_note(plan),
        "The plan assumes that throughput scales linearly with cores and that partitions are spread \
         evenly. This was not measured.".to_owned(),
    ];
    notes.push(match &plan.measured.usl {
        Some(usl) => format!(
            "Universal Scalability Law over 1 to 16 connections with one request in flight each: \
             lambda {:.0}/s, sigma {:.4}, kappa {:.6}; maximum error {:.1} %. Scaling by core count \
             cannot be fitted with {} cores.",
            usl.lambda, usl.sigma, usl.kappa, usl.worst_error * 100.0, runtime::thread::cpus().len()
        ),
        None => "The Universal Scalability Law could not be fitted.".to_owned(),
    });
    let per_core = sized.partitions / (sized.brokers * args.node_cores);
    if per_core < PARTITIONS_PER_CORE_MIN {
        notes.push(format!(
            "With {per_core:.1} partitions per core, some cores get twice the load of others. Use \
            {:.0} partitions to balance it.",
            (PARTITIONS_PER_CORE_MIN * sized.brokers * args.node_cores).ceil()
        ));
    }
    if args.node_cores > 2.0 * runtime::thread::cpus().len() as f64 {
        notes.push(format!(
            "EXTRAPOLATED: the planned brokers have {:.0} cores, but the measured machine has {}.",
            args.node_cores,
            runtime::thread::cpus().len()
        ));
    }
    if !checked.objective_kept {
        notes.push("The validation run missed the latency objective.".to_owned());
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
        ("peak-to-mean ratio", guess(&args.peak_factor)),
        ("record size on the wire, bytes", format!("{:.0}", plan.measured.shape.wire_bytes)),
        ("consumer groups (fan-out)", format!("{:.0}", plan.measured.shape.groups)),
        ("retention", format!("{:.1} days", args.retention / 86_400.0)),
        ("replication factor", format!("{:.0}", args.copies)),
        ("growth", format!("{:.1} % per month for {:.0} months", args.growth, args.months)),
        ("broker failures tolerated at peak", format!("{:.0}", args.failures)),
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
            "target utilization",
            format!(
                "{:.0} % of CPU and bandwidth, {:.0} % of disk space",
                args.headroom * 100.0,
                args.disk_fill * 100.0
            ),
        ),
        ("end-to-end p99 objective", plan.measured.objective.clone()),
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
        vec![when, thousands(rate), format!("{count:.0}"), limit_label(binding)]
    };
    let head = &["", "records/s, mean", "brokers (P90)", "limited by"];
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
            limit_label(binding),
            format!("{} {currency}", thousands(month)),
            format!("{:.4} {currency}", month / gb),
            format!("{}, {}", machine.source, machine.read_on),
        ];
        priced.push((month, row));
    }
    priced.sort_by(|a, b| a.0.total_cmp(&b.0));
    let head =
        &["machine", "brokers (P90)", "limited by", "a month", "per GB written", "prices from"];
    Table { head, rows: priced.into_iter().map(|(_, row)| row).collect() }
}

pub(super) fn needs_table(sized: &Sized) -> Table {
    let head = &["resource", "required at peak", "capacity per broker", "brokers"];
    let rows = sized
        .needed
        .iter()
        .map(|need| {
            vec![
                format!(
                    "{}{}",
                    need.resource,
                    if need.resource == sized.binding { " (limiting)" } else { "" }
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
    let head = &["CPU time per unit", "fitted", "90 %"];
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
        &Chart::new("Fitted versus measured CPU", "broker cores measured", "fitted"),
        &[
            Line::new("runs", fit).dots(),
            Line::new(
                "validation run (not fitted)",
                vec![(checked.measured_cores, checked.predicted_cores)],
            )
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
    let mut chart = Chart::new("Saturation point", "records/s (log)", "end-to-end p99, ms (log)");
    (chart.x_scale, chart.y_scale) = (Scale::Log, Scale::Log);
    lines(
        &chart,
        &[
            Line::new("objective met", knee_points(true)).dots(),
            Line::new("objective missed", knee_points(false)).dots(),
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
            "<h2>Cost</h2>{machines}<p>Costs include the required disks and exclude cross-zone \
             traffic and labor. Edit the catalog to use your own prices.</p>"
        ),
    };
    let (fit, knee, usl) = (drawn_fit(plan), drawn_knee(plan), drawn_usl(plan));
    let items: String = notes
        .iter()
        .map(|note| format!("<li>{}</li>", crate::report::charts::escape(note)))
        .collect();
    format!(
        "{}<h1>Capacity plan</h1><p>{}</p>{}<h2>Inputs</h2>{inputs}<h2>Growth by \
         year</h2>{years}{machines}<h2>Required \
         resources</h2>{}<h2>Sensitivity</h2>{}<h2>Validation</h2>{}{fit}<h2>Model and \
         measurements</h2>{}{}{knee}{usl}<ul>{items}</ul>",
        html::verdict(good, first),
        crate::report::charts::escape(summary),
        html::cards(&[
            ("brokers", format!("{:.0}", sized.brokers)),
            ("limited by", limit_label(sized.binding)),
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

/// Names a limiting factor for readers. `plan.json` calls the replication factor `copies`.
fn limit_label(binding: &str) -> String {
    if binding == "copies" { "replication factor" } else { binding }.to_owned()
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
    input("record size on the wire (compression)", &|by| {
        most(plan.args, middle, &Shape { wire_bytes: shape.wire_bytes * by, ..shape }, demands)
    });
    input("groups", &|by| {
        most(plan.args, middle, &Shape { groups: shape.groups * by, ..shape }, demands)
    });
    input("CPU cost", &|by| {
        let demands: Vec<f64> = demands.iter().map(|demand| demand * by).collect();
        most(plan.args, middle, &shape, &demands)
    });
    let given: [(&str, fn(&mut PlanArgs, f64)); 7] = [
        ("retention", |args, by| args.retention *= by),
        ("replication factor", |args, by| args.copies *= by),
        ("growth", |args, by| args.growth *= by),
        ("disk space per broker", |args, by| args.node_disk *= by),
        ("disk throughput per broker", |args, by| args.node_disk_rate *= by),
        ("cores per broker", |args, by| args.node_cores *= by),
        ("network bandwidth per broker", |args, by| args.node_network *= by),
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
