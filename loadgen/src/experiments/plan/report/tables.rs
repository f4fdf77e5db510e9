//! The tables that derive the recommendation from the inputs.

use super::section::Section;
use super::summary::{broker_sum, rate_text};
use crate::experiments::plan::args::PlanArgs;
use crate::experiments::plan::costs::total;
use crate::experiments::plan::estimate::{Estimate, TargetRate};
use crate::experiments::plan::format::{duration, figure, quantity};
use crate::experiments::plan::sizing::{CONFIDENCE, Planner, Sizing, limit_label};
use crate::numbers::thousands;
use model::text::redacted;

pub(super) fn all(planner: &Planner<'_>, sizing: &Sizing) -> Vec<Section> {
    vec![
        inputs(planner),
        design_load(planner, sizing),
        brokers(planner, sizing),
        partitions(planner, sizing),
        cost(planner, sizing),
        instance_types(planner),
        capacity(planner, sizing),
        scenarios(planner),
        sensitivity(planner),
    ]
}

fn range(estimate: &Estimate) -> String {
    let [low, mid, high] = [estimate.low, estimate.mid, estimate.high].map(figure);
    if estimate.is_range() { format!("{low} to {high}, most likely {mid}") } else { mid }
}

fn inputs(planner: &Planner<'_>) -> Section {
    let (args, forecast) = (planner.args, planner.forecast());
    let [memory, disk] = [args.node_memory, args.node_disk].map(|bytes| figure(bytes / 1e9));
    let [writes, network] = [args.node_disk_rate, args.node_network].map(|rate| figure(rate / 1e6));
    let [busy, full] = [args.headroom, args.disk_fill].map(|share| figure(share * 100.0));
    let cores = quantity(args.node_cores, "core");
    let fetching = if args.follower_fetching { ", with follower fetching" } else { "" };
    let rows = [
        ("mean rate, records/s", range(&forecast)),
        ("mean rate, MB/s", range(&forecast.scaled(planner.record_bytes() / 1e6))),
        ("peak-to-mean ratio", range(&args.peak_factor)),
        ("record size", format!("{} B", figure(planner.record_bytes()))),
        ("read fan-out", figure(planner.load(0.0).fanout)),
        ("producers", args.target_producers.map_or("as measured".to_owned(), |n| n.to_string())),
        (
            "consumers per group",
            args.consumer_parallelism.map_or("as measured".to_owned(), |n| n.to_string()),
        ),
        ("retention", duration(args.retention)),
        ("replication factor", figure(args.replicas)),
        ("zones", format!("{}{fetching}", args.zones)),
        ("growth", format!("{}% a month for {}", args.growth, quantity(args.months, "month"))),
        ("broker failures at peak", args.failures.to_string()),
        ("end-to-end p99 objective", args.objective.clone()),
        ("broker", format!("{cores}, {memory} GB of memory, network {network} MB/s")),
        (
            "disk per broker",
            format!("{disk} GB, {writes} MB/s, {} IOPS", figure(args.node_disk_iops)),
        ),
        ("target utilization", format!("{busy}% of CPU and bandwidth, {full}% of disk space")),
    ];
    let tags = args.run.tag.iter().map(|tag| ("tag", redacted(tag)));
    let rows = rows.into_iter().chain(tags).map(|(name, value)| vec![name.to_owned(), value]);
    let lead = "The plan holds for these inputs. MB and GB are decimal units.";
    Section::new("Inputs", lead, &["input", "value"], rows.collect()).with_prose(2)
}

/// The formula of the P90 of a triangular distribution, with its numbers.
fn p90_calculation(estimate: &Estimate) -> String {
    let [low, mid, high] = [estimate.low, estimate.mid, estimate.high].map(figure);
    if !estimate.is_range() {
        "the input is a single value".to_owned()
    } else if estimate.quantile(CONFIDENCE) < estimate.mid {
        format!("{low} + √(0.9 × ({high} − {low}) × ({mid} − {low}))")
    } else {
        format!("{high} − √(0.1 × ({high} − {low}) × ({high} − {mid}))")
    }
}

fn design_load(planner: &Planner<'_>, sizing: &Sizing) -> Section {
    let (args, forecast, rates) = (planner.args, planner.forecast(), sizing.rates);
    let (p90, growth) = (forecast.quantile(CONFIDENCE), args.growth_factor());
    let (peak_factor, wire_bytes) =
        (args.peak_factor.quantile(CONFIDENCE), planner.load(0.0).wire_bytes);
    let mb_per_s = |rate: f64| planner.load(rate).mb_per_s();
    let times = |a: f64, b: f64, unit: &str| format!("{} × {}{unit}", figure(a), figure(b));
    let growing = format!("(1 + {}%) to the power of {}, and at least 1", args.growth, args.months);
    let framing = "the record size with the measured framing and compression".to_owned();
    let rows = [
        ("P90 of the mean, records/s", p90, p90_calculation(&forecast)),
        ("growth factor", growth, growing),
        ("mean, records/s", rates.mean, times(p90, growth, "")),
        ("P90 of the peak-to-mean ratio", peak_factor, p90_calculation(&args.peak_factor)),
        ("peak, records/s", rates.peak, times(rates.mean, peak_factor, "")),
        ("bytes per record on the wire", wire_bytes, framing),
        ("mean on the wire, MB/s", mb_per_s(rates.mean), times(rates.mean, wire_bytes, " B")),
        ("peak on the wire, MB/s", mb_per_s(rates.peak), times(rates.peak, wire_bytes, " B")),
    ];
    let rows = rows.map(|(name, value, text)| vec![name.to_owned(), figure(value), text]);
    let lead = "The cluster is sized and priced for this load. A range counts as a triangular \
                distribution, and its P90 is the value that 90% of outcomes stay below.";
    Section::new("Design load", lead, &["figure", "value", "calculation"], rows.into())
        .with_prose(0)
}

fn brokers(planner: &Planner<'_>, sizing: &Sizing) -> Section {
    let rows = sizing.needs.iter().map(|need| {
        vec![
            need.resource.to_owned(),
            format!("{} {}", figure(need.amount), need.unit),
            format!("{} {}", figure(need.per_broker), need.unit),
            format!("{:.2}", need.brokers),
            need.calculation.clone(),
        ]
    });
    let lead = format!(
        "The largest need, {:.2}, is rounded up. That gives {}: {}. The load is assumed to spread \
         evenly, and the loss of a whole zone at peak is covered only if the spares cover it.",
        sizing.largest_need().brokers,
        quantity(sizing.brokers, "broker"),
        broker_sum(planner.args, sizing)
    );
    let head = ["resource", "required", "per broker", "brokers", "calculation"];
    Section::new("Brokers by resource", &lead, &head, rows.collect()).with_prose(4)
}

fn partitions(planner: &Planner<'_>, sizing: &Sizing) -> Section {
    let (args, (count, reason)) = (planner.args, planner.partitions(sizing));
    let (rate, met_objective) = planner.partition_rate();
    let throughput = format!(
        "{} records/s of the measured size ÷ ({} records/s that one partition carried{} × {} utilization)",
        figure(planner.load(sizing.rates.peak).equivalent_rate(planner.measured.shape.wire_bytes)),
        figure(rate),
        if met_objective { " within the objective" } else { "" },
        args.headroom
    );
    let consumers = f64::from(args.consumer_parallelism.unwrap_or(1));
    let cores =
        format!("{} × {}", quantity(sizing.brokers, "broker"), quantity(args.node_cores, "core"));
    let rows = [
        ("throughput", planner.partitions_for_throughput(sizing.rates), throughput),
        ("consumer parallelism", consumers, "one for each consumer of a group".to_owned()),
        (
            "even load",
            sizing.brokers * args.node_cores,
            format!("one leader for each core: {cores}"),
        ),
    ];
    let rows = rows.map(|(name, value, text)| vec![name.to_owned(), figure(value), text]);
    let lead = format!("Use {} in total: {reason}.", quantity(count, "partition"));
    Section::new("Partitions", &lead, &["requirement", "at least", "calculation"], rows.into())
        .with_prose(0)
}

fn cost(planner: &Planner<'_>, sizing: &Sizing) -> Section {
    let items = planner.costs(sizing);
    let mut rows: Vec<Vec<String>> = items
        .iter()
        .map(|item| vec![item.item.to_owned(), thousands(item.per_month), item.calculation.clone()])
        .collect();
    let (sum, gb) = (total(&items), planner.produced_gb(sizing));
    let per_gb = format!("{} per GB produced", figure(sum / gb));
    rows.push(vec!["total".to_owned(), thousands(sum), per_gb]);
    let lead = format!(
        "At the mean design load, producers send {} GB in a month of 730 hours. Replace assumed \
         prices with --price-core-hour, --price-disk-gb-month and --price-cross-zone-gb. The cost \
         excludes dedicated controllers, clients, licenses and labor.",
        figure(gb)
    );
    let head = ["item", &format!("{} a month", planner.args.currency), "calculation"];
    Section::new("Monthly cost", &lead, &head, rows).with_prose(0)
}

fn instance_types(planner: &Planner<'_>) -> Section {
    let mut priced = Vec::new();
    if let Some(catalog) = &planner.args.instances {
        for instance in &catalog.instance {
            let args = instance.as_node(planner.args);
            let planner = Planner { args: &args, ..*planner };
            let sizing = planner.size(CONFIDENCE);
            let (per_month, calculation) = instance.per_month(&planner, &sizing);
            let row = vec![
                instance.name.clone(),
                figure(sizing.brokers),
                limit_label(sizing.binding).to_owned(),
                format!("{} {}", thousands(per_month), catalog.currency),
                format!("{calculation}. Source: {}, {}", instance.source, instance.read_on),
            ];
            priced.push((per_month, row));
        }
    }
    priced.sort_by(|a, b| a.0.total_cmp(&b.0));
    let lead = "Each type of the catalog is sized for the design load, with volumes as large and \
                as fast as that load requires.";
    let head = ["type", "brokers", "limited by", "a month", "calculation"];
    let rows = priced.into_iter().map(|(_, row)| row).collect();
    Section::new("Instance types", lead, &head, rows).with_prose(4)
}

fn capacity(planner: &Planner<'_>, sizing: &Sizing) -> Section {
    let (args, zones) = (planner.args, f64::from(planner.args.zones));
    let smallest = (args.replicas.max(f64::from(args.failures) + 1.0) / zones).ceil() * zones;
    let mut counts = vec![smallest, sizing.brokers, sizing.brokers + zones, sizing.brokers * 2.0];
    counts.extend(args.cluster_brokers.map(f64::from));
    counts.sort_by(f64::total_cmp);
    counts.dedup();
    let row = |brokers: f64| {
        let (rates, limit) = planner.capacity(brokers)?;
        let [mean, peak] = [rates.mean, rates.peak].map(|rate| rate_text(planner, rate));
        Some(vec![figure(brokers), mean, peak, limit.to_owned()])
    };
    let lead = "Each row is the highest load at which no resource needs more than these brokers \
                minus the spares. Use --cluster-brokers for another size.";
    let rows = counts.into_iter().filter_map(row).collect();
    Section::new("What a cluster carries", lead, &["brokers", "mean", "peak", "limited by"], rows)
}

/// The cells that compare one variation of the plan with the others.
fn outcome(name: String, planner: &Planner<'_>, probability: f64) -> Vec<String> {
    let sizing = planner.size(probability);
    vec![
        name,
        figure(sizing.rates.peak),
        format!("{:.2}", sizing.largest_need().brokers),
        figure(sizing.brokers),
        thousands(total(&planner.costs(&sizing))),
        limit_label(sizing.binding).to_owned(),
    ]
}

fn outcomes(title: &'static str, lead: &str, args: &PlanArgs, rows: Vec<Vec<String>>) -> Section {
    let cost = format!("{} a month", args.currency);
    let head = ["case", "peak records/s", "largest need", "brokers", &cost, "limited by"];
    Section::new(title, lead, &head, rows)
}

/// The plan at other quantiles of the forecast, and at each year of growth.
fn scenarios(planner: &Planner<'_>) -> Section {
    let (args, mut rows) = (planner.args, Vec::new());
    if planner.forecast().is_range() || args.peak_factor.is_range() {
        let quantiles =
            [("P10", 0.1), ("P50", 0.5), ("P90 (this plan)", CONFIDENCE), ("highest", 1.0)];
        rows.extend(quantiles.map(|(name, at)| outcome(name.to_owned(), planner, at)));
    }
    if args.growth > 0.0 {
        let years = (0..).map(|year| f64::from(year) * 12.0).take_while(|at| *at < args.months);
        for months in years.chain([args.months]) {
            let then = PlanArgs { months, ..args.clone() };
            let name = format!("P90 after {}", quantity(months, "month"));
            rows.push(outcome(name, &Planner { args: &then, ..*planner }, CONFIDENCE));
        }
    }
    outcomes("Forecast", "Each row repeats the calculation for another outcome.", args, rows)
}

fn sensitivity(planner: &Planner<'_>) -> Section {
    let (args, load) = (planner.args, planner.load(0.0));
    let changed = |change: &dyn Fn(&mut PlanArgs)| {
        let mut args = args.clone();
        change(&mut args);
        args
    };
    let higher = TargetRate::Records(planner.forecast().scaled(1.2));
    let cases = [
        ("this plan", args.clone()),
        ("20% higher rate", changed(&|args| args.target_rate = higher)),
        ("20% higher peak", changed(&|args| args.peak_factor = args.peak_factor.scaled(1.2))),
        ("one more consumer group", changed(&|args| args.read_fanout = Some(load.fanout + 1.0))),
        ("half the retention", changed(&|args| args.retention /= 2.0)),
        ("twice the disk per broker", changed(&|args| args.node_disk *= 2.0)),
        ("twice the disk throughput", changed(&|args| args.node_disk_rate *= 2.0)),
        ("half the cores per broker", changed(&|args| args.node_cores /= 2.0)),
        ("twice the cores per broker", changed(&|args| args.node_cores *= 2.0)),
    ];
    let fetching = (args.zones > 1 && !args.follower_fetching)
        .then(|| ("follower fetching", changed(&|args| args.follower_fetching = true)));
    let rows = cases.into_iter().chain(fetching).map(|(name, args)| {
        outcome(name.to_owned(), &Planner { args: &args, ..*planner }, CONFIDENCE)
    });
    outcomes("Sensitivity", "Each row changes one input.", args, rows.collect())
}
