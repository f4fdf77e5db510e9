//! The options of `loadgen plan`.

use super::estimate::{Estimate, TargetRate};
use super::instances::Catalogue;
use super::measured::Fleet;
use crate::load::{lacks_unit, number, seconds, warn_without_unit};
use crate::options::args::Args;
use std::path::PathBuf;

/// Options of `loadgen plan`. The ordinary run options define the measured workload: record size,
/// batching, compression, acks and consumer groups.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct PlanArgs {
    /// Reuse the measurements and inputs in this plan.json instead of measuring. Flags override its
    /// inputs. Options that would need a new measurement cause a warning
    #[arg(long, value_name = "PLAN.JSON", help_heading = "Target")]
    pub(super) from: Option<PathBuf>,
    /// Mean rate in records (50k) or uncompressed bytes (50MB) per second, or a forecast range
    /// LOW..MIDDLE..HIGH
    #[arg(long, default_value = "100k", help_heading = "Target")]
    pub(super) target_rate: TargetRate,
    /// Ratio of the peak rate to the mean rate: a number, or LOW..MIDDLE..HIGH
    #[arg(long, default_value = "2", value_parser = peak_factor, help_heading = "Target")]
    pub(super) peak_factor: Estimate,
    /// Mean bytes of key and value per record [default: as measured]
    #[arg(long, value_name = "BYTES", value_parser = bytes, help_heading = "Target")]
    pub(super) target_record_size: Option<f64>,
    /// Bytes consumed per byte produced, which is usually the number of consumer groups [default:
    /// --groups]
    #[arg(long, value_name = "N", value_parser = not_negative, help_heading = "Target")]
    pub(super) read_fanout: Option<f64>,
    /// Number of consumers in the largest group. Each needs a partition [default: --consumers, or
    /// as many per record as were measured, and at most one per partition]
    #[arg(long, value_name = "N", help_heading = "Target")]
    pub(super) consumer_parallelism: Option<u32>,
    /// Number of producers [default: --producers, or as many per record as were measured]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Target")]
    pub(super) target_producers: Option<u32>,
    /// Use this partition count instead of the recommended one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Target")]
    pub(super) target_partitions: Option<u32>,
    /// Retention time, such as 7d or 24h
    #[arg(long, default_value = "7d", value_parser = duration_of("--retention", "d"), help_heading = "Target")]
    pub(super) retention: f64,
    /// Replication factor of the planned cluster
    #[arg(long = "copies", default_value_t = 3.0, value_parser = at_least_one, help_heading = "Target")]
    #[arg(visible_alias = "replicas", value_name = "N")]
    pub(super) replicas: f64,
    /// Number of availability zones. The broker count is a multiple of it, and traffic between
    /// zones is priced
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16), help_heading = "Target")]
    pub(super) zones: u32,
    /// Whether consumers fetch from a replica in their own zone (KIP-392)
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", help_heading = "Target")]
    pub(super) follower_fetching: bool,
    /// Whether producers send only to leaders in their own zone. The search for the cheapest design sets it.
    #[arg(skip)]
    pub(super) has_local_producers: bool,
    /// Time for one upload to the object store and one download from it at p99, which decides
    /// whether replication through the bucket meets the objective [assumed: 600ms]
    #[arg(long, value_name = "TIME", value_parser = store_latency, help_heading = "Target")]
    pub(super) store_latency: Option<f64>,
    /// Growth per month, in percent
    #[arg(long, default_value_t = 0.0, value_parser = growth, allow_negative_numbers = true, help_heading = "Target")]
    pub(super) growth: f64,
    /// Months to plan for
    #[arg(long, default_value_t = 12.0, value_parser = months, help_heading = "Target")]
    pub(super) months: f64,
    /// Number of broker failures to tolerate at peak load
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(..=1000), help_heading = "Target")]
    pub(super) failures: u32,
    /// End-to-end p99 latency objective, such as 25ms. It limits the load per core and per partition
    #[arg(long, default_value = "25ms", value_parser = objective, help_heading = "Target")]
    pub(super) objective: String,
    /// Also report the highest load that a cluster of this many brokers carries
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Target")]
    pub(super) cluster_brokers: Option<u32>,

    /// Read the rate, peak, record size and fan-out of a production cluster from this Prometheus
    /// server: HOST:PORT or http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]. Metric names must follow
    /// the JMX exporter's example for Kafka
    #[arg(long, value_name = "URL", help_heading = "Production")]
    pub(super) prometheus: Option<String>,
    /// Label selector that matches only the brokers of the cluster, such as 'job="kafka"'. Required
    /// with --prometheus
    #[arg(long, value_name = "LABELS", requires = "prometheus", help_heading = "Production")]
    pub(super) prometheus_selector: Option<String>,
    /// Time range to query, such as 7d or 24h
    #[arg(long, default_value = "7d", value_parser = duration_of("--prometheus-window", "d"), value_name = "TIME")]
    #[arg(requires = "prometheus", help_heading = "Production")]
    pub(super) prometheus_window: f64,
    /// Time limit of each Prometheus query
    #[arg(long, default_value = "60s", value_parser = duration_s, value_name = "TIME")]
    #[arg(requires = "prometheus", help_heading = "Production")]
    pub(super) prometheus_timeout: f64,
    /// Scale the CPU model to the CPU usage in production. The plan then applies to that cluster's
    /// software
    #[arg(long, requires = "prometheus", help_heading = "Production")]
    pub(super) calibrate: bool,

    /// Highest rate to measure, in records per second. The first rate is --rate [default: no limit]
    #[arg(long, value_parser = at_least_one, value_name = "RATE", conflicts_with = "from", help_heading = "Measurement")]
    pub(super) max_rate: Option<f64>,
    /// Maximum number of runs that warm up an external cluster until its CPU per record is level
    #[arg(long, default_value_t = 12, value_name = "N", conflicts_with = "from")]
    #[arg(requires = "bootstrap_server", help_heading = "Measurement")]
    pub(super) warmup_runs: u32,

    /// CPU cores per broker
    #[arg(long, default_value_t = 8.0, value_parser = above_zero, help_heading = "Node")]
    pub(super) node_cores: f64,
    /// Memory per broker in bytes, such as 32G
    #[arg(long, default_value = "32G", value_parser = bytes, help_heading = "Node")]
    pub(super) node_memory: f64,
    /// Disk capacity per broker in bytes
    #[arg(long, default_value = "2T", value_parser = bytes, help_heading = "Node")]
    pub(super) node_disk: f64,
    /// Disk write operations per second that a broker sustains
    #[arg(long, default_value = "12k", value_parser = above_zero, help_heading = "Node")]
    pub(super) node_disk_iops: f64,
    /// Disk throughput that a broker sustains, in bytes per second
    #[arg(long, default_value = "300M", value_parser = bytes, help_heading = "Node")]
    pub(super) node_disk_rate: f64,
    /// Network bandwidth that a broker sustains in each direction, in bytes per second. Cloud
    /// instances advertise their bursts; 10 Gbit/s is 1250M
    #[arg(long, default_value = "390M", value_parser = bytes, help_heading = "Node")]
    pub(super) node_network: f64,
    /// Maximum number of partition replicas per broker
    #[arg(long, default_value_t = 4000.0, value_parser = above_zero, help_heading = "Node")]
    pub(super) node_partitions: f64,
    /// Target CPU, disk throughput and network utilization at peak load, as a fraction
    #[arg(long, default_value_t = 0.6, value_parser = share, help_heading = "Node")]
    pub(super) headroom: f64,
    /// Target disk space utilization, as a fraction
    #[arg(long, default_value_t = 0.8, value_parser = share, help_heading = "Node")]
    pub(super) disk_fill: f64,
    /// Bytes that a broker writes to disk per byte that it stores [default: as measured]
    #[arg(long, value_name = "FACTOR", value_parser = at_least_one, help_heading = "Node")]
    pub(super) write_amplification: Option<f64>,

    /// Price of one core with its share of memory, per hour [assumed: 0.05]
    #[arg(long, value_name = "PRICE", value_parser = not_negative, help_heading = "Prices")]
    pub(super) price_core_hour: Option<f64>,
    /// Price of one GB of disk per month, including its throughput [assumed: 0.08]
    #[arg(long, value_name = "PRICE", value_parser = not_negative, help_heading = "Prices")]
    pub(super) price_disk_gb_month: Option<f64>,
    /// Price of one GB sent between zones, for sender and receiver together [assumed: 0.02]
    #[arg(long, value_name = "PRICE", value_parser = not_negative, help_heading = "Prices")]
    pub(super) price_cross_zone_gb: Option<f64>,
    /// Currency of the prices. The assumed prices are in USD, so any other currency requires all
    /// three prices
    #[arg(long, default_value = "USD", help_heading = "Prices")]
    pub(super) currency: String,
    /// Also size and price the instance types of this catalog, such as benches/instances.toml
    #[arg(long, value_name = "FILE", help_heading = "Prices")]
    pub(super) instances: Option<Catalogue>,
    #[command(flatten)]
    pub(super) tiering: TieringArgs,
    #[command(flatten)]
    pub(crate) run: Args,
}

/// The inputs of the comparison with tiered storage.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct TieringArgs {
    /// Also size and price the cluster with tiered storage, where records stay on the brokers'
    /// disks for this time, such as 1h
    #[arg(long, value_name = "TIME", value_parser = duration_of("--local-retention", "h"), help_heading = "Tiered storage")]
    pub(super) local_retention: Option<f64>,
    /// Length of an outage of the object store that the disks must absorb
    #[arg(long, default_value = "2h", value_name = "TIME", value_parser = duration_of("--store-outage", "h"))]
    #[arg(requires = "local_retention", help_heading = "Tiered storage")]
    pub(super) store_outage: f64,
    /// The topics' segment.bytes. Brokers delete only whole segments from their disks
    #[arg(long, default_value = "1073741824", value_name = "BYTES", value_parser = bytes)]
    #[arg(help_heading = "Target")]
    pub(super) segment_size: f64,
    /// Largest size of an uploaded object (weir.remote.object.bytes)
    #[arg(long, default_value = "67108864", value_name = "BYTES", value_parser = bytes)]
    #[arg(requires = "local_retention", help_heading = "Tiered storage")]
    pub(super) object_size: f64,
    /// Longest time between two uploads of a partition (weir.remote.upload.interval.ms)
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = duration_of("--upload-interval", "h"))]
    #[arg(requires = "local_retention", help_heading = "Tiered storage")]
    pub(super) upload_interval: f64,
    /// Fraction of the consumed bytes that brokers read from the object store
    #[arg(long, default_value_t = 0.05, value_name = "FRACTION", value_parser = fraction)]
    #[arg(requires = "local_retention", help_heading = "Tiered storage")]
    pub(super) cold_read_share: f64,
    /// CPU time that uploads add, as a fraction of the CPU time without them. The plan does not
    /// measure it
    #[arg(long, default_value_t = 0.2, value_name = "FRACTION", value_parser = not_negative)]
    #[arg(requires = "local_retention", help_heading = "Tiered storage")]
    pub(super) upload_cpu: f64,
    /// Price of one GB in the object store per month [assumed: 0.023]
    #[arg(long, value_name = "PRICE", value_parser = not_negative)]
    #[arg(requires = "local_retention", help_heading = "Tiered storage")]
    pub(super) price_store_gb_month: Option<f64>,
    /// Price of one million PUT requests [assumed: 5]
    #[arg(long, value_name = "PRICE", value_parser = not_negative)]
    #[arg(help_heading = "Prices")]
    pub(super) price_million_puts: Option<f64>,
    /// Price of one million GET requests [assumed: 0.4]
    #[arg(long, value_name = "PRICE", value_parser = not_negative)]
    #[arg(help_heading = "Prices")]
    pub(super) price_million_gets: Option<f64>,
}

impl TieringArgs {
    /// Returns the tiered storage options as command-line flags. Without `--local-retention`, it
    /// returns only `--segment-size` and the prices of requests.
    fn flags(&self) -> Vec<String> {
        let inputs = [
            ("local-retention", self.local_retention, "s"),
            ("store-outage", Some(self.store_outage), "s"),
            ("segment-size", Some(self.segment_size), ""),
            ("object-size", Some(self.object_size), ""),
            ("upload-interval", Some(self.upload_interval), "s"),
            ("cold-read-share", Some(self.cold_read_share), ""),
            ("upload-cpu", Some(self.upload_cpu), ""),
            ("price-store-gb-month", self.price_store_gb_month, ""),
            ("price-million-puts", self.price_million_puts, ""),
            ("price-million-gets", self.price_million_gets, ""),
        ];
        let inputs = inputs.into_iter().filter(|(name, ..)| {
            *name == "segment-size"
                || name.starts_with("price-million")
                || self.local_retention.is_some()
        });
        inputs
            .filter_map(|(name, value, unit)| Some(format!("--{name}={}{unit}", value?)))
            .collect()
    }
}

impl PlanArgs {
    /// Returns the plan's inputs as command-line flags, which are stored in plan.json. A later
    /// `--from` inserts them in front of its own flags.
    pub(crate) fn asked(&self) -> Vec<String> {
        let mut flags = vec![
            format!("--target-rate={}", self.target_rate),
            format!("--peak-factor={}", self.peak_factor),
            format!("--retention={}s", self.retention),
            format!("--objective={}", self.objective),
            format!("--follower-fetching={}", self.follower_fetching),
            format!("--currency={}", self.currency),
        ];
        let numbers = [
            ("copies", Some(self.replicas)),
            ("zones", Some(f64::from(self.zones))),
            ("growth", Some(self.growth)),
            ("months", Some(self.months)),
            ("failures", Some(f64::from(self.failures))),
            ("target-record-size", self.target_record_size),
            ("read-fanout", self.read_fanout),
            ("consumer-parallelism", self.consumer_parallelism.map(f64::from)),
            ("target-producers", self.target_producers.map(f64::from)),
            ("target-partitions", self.target_partitions.map(f64::from)),
            ("cluster-brokers", self.cluster_brokers.map(f64::from)),
            ("node-cores", Some(self.node_cores)),
            ("node-memory", Some(self.node_memory)),
            ("node-disk", Some(self.node_disk)),
            ("node-disk-rate", Some(self.node_disk_rate)),
            ("node-disk-iops", Some(self.node_disk_iops)),
            ("node-network", Some(self.node_network)),
            ("node-partitions", Some(self.node_partitions)),
            ("headroom", Some(self.headroom)),
            ("disk-fill", Some(self.disk_fill)),
            ("write-amplification", self.write_amplification),
            ("price-core-hour", self.price_core_hour),
            ("price-disk-gb-month", self.price_disk_gb_month),
            ("price-cross-zone-gb", self.price_cross_zone_gb),
        ];
        flags.extend(
            numbers.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?))),
        );
        flags.extend(self.store_latency.map(|seconds| format!("--store-latency={seconds}s")));
        flags.extend(self.tiering.flags());
        flags
    }

    /// Returns the planned number of producers, and of consumers per group. Each defaults to the
    /// number that was measured.
    pub(super) fn clients(&self, measured: Fleet) -> (f64, f64) {
        let producers = self.target_producers.map_or(measured.producers, f64::from);
        (producers, self.consumer_parallelism.map_or(measured.consumers, f64::from))
    }

    /// The seconds that an upload and a download take at p99. The assumption is of the order that
    /// users of public clouds' standard object storage report.
    pub(super) fn store_latency(&self) -> f64 {
        self.store_latency.unwrap_or(0.6)
    }

    pub(super) fn objective_ms(&self) -> f64 {
        seconds(&self.objective).expect("the parser accepted the objective") * 1e3
    }

    /// The highest load of the planning period relative to today's. A shrinking load peaks today.
    pub(super) fn growth_factor(&self) -> f64 {
        (1.0 + self.growth / 100.0).powf(self.months).max(1.0)
    }
}

/// Parses a number that satisfies `is_allowed`, or explains what was `expected`.
fn bounded(text: &str, is_allowed: fn(f64) -> bool, expected: &str) -> Result<f64, String> {
    number(text).filter(|value| is_allowed(*value)).ok_or_else(|| format!("expected {expected}"))
}

fn above_zero(text: &str) -> Result<f64, String> {
    bounded(text, |value| value > 0.0, "a number above 0")
}

fn at_least_one(text: &str) -> Result<f64, String> {
    bounded(text, |value| value >= 1.0, "a number of at least 1")
}

fn not_negative(text: &str) -> Result<f64, String> {
    bounded(text, |_| true, "a number of at least 0")
}

fn share(text: &str) -> Result<f64, String> {
    bounded(text, |value| (0.05..=1.0).contains(&value), "a fraction from 0.05 to 1")
}

fn fraction(text: &str) -> Result<f64, String> {
    bounded(text, |value| value <= 1.0, "a fraction from 0 to 1")
}

fn months(text: &str) -> Result<f64, String> {
    bounded(text, |value| value <= 600.0, "a number of months from 0 to 600")
}

fn bytes(text: &str) -> Result<f64, String> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    above_zero(text.strip_suffix('B').unwrap_or(text))
}

fn growth(text: &str) -> Result<f64, String> {
    let percent = text.strip_suffix('%').unwrap_or(text).parse().ok();
    let percent = percent.filter(|percent: &f64| percent.is_finite() && *percent > -100.0);
    percent.ok_or_else(|| "expected a percentage above -100".to_owned())
}

fn peak_factor(text: &str) -> Result<Estimate, String> {
    let factor: Estimate = text.parse()?;
    if factor.low < 1.0 {
        return Err("expected at least 1, because the peak is never below the mean".to_owned());
    }
    Ok(factor)
}

fn objective(text: &str) -> Result<String, String> {
    let text = text.replace(' ', "");
    seconds(&text)?;
    warn_without_unit("--objective", &text, "ms");
    Ok(if lacks_unit(&text) { text + "s" } else { text })
}

/// Requires a unit, because no release gave a plain number a meaning here.
fn store_latency(text: &str) -> Result<f64, String> {
    if lacks_unit(text) {
        return Err(format!("{text} has no unit; write {text}ms or {text}s"));
    }
    duration_s(text)
}

/// The parser of a flag whose time is more `likely` to be meant in another unit than seconds.
fn duration_of(
    flag: &'static str,
    likely: &'static str,
) -> impl Fn(&str) -> Result<f64, String> + Clone {
    move |text| duration_s(text).inspect(|_| warn_without_unit(flag, text, likely))
}

/// Parses a duration such as `7d` or `24h` into seconds. It accepts days, and more seconds than a
/// run can last, because retention can be years.
fn duration_s(text: &str) -> Result<f64, String> {
    let in_unit = |unit, factor: f64| Some(number(text.strip_suffix(unit)?)? * factor);
    let found = in_unit('d', 86_400.0).or_else(|| in_unit('h', 3600.0));
    let found = found.or_else(|| in_unit('s', 1.0)).or_else(|| seconds(text).ok());
    let found = found.or_else(|| Some(model::time_text::duration_us(text)? as f64 / 1e6));
    found
        .filter(|seconds| *seconds > 0.0 && *seconds <= 1e10)
        .ok_or_else(|| "expected a duration, such as 7d or 24h".to_owned())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn parsed(flags: &str) -> PlanArgs {
        let line = ["loadgen", "plan"].into_iter().chain(flags.split_whitespace());
        match crate::cli::parse(line.map(Into::into)).unwrap().command {
            Some(crate::cli::Command::Plan(args)) => *args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn plan_inputs_survive_a_round_trip_through_their_stored_flags() {
        let flags = "--target-rate 4MB..5MB..8MB --retention 365d --zones 3 --follower-fetching \
                 --read-fanout 2.5 --price-core-hour 0 --growth -2 --consumer-parallelism 9 \
                 --local-retention 90m --price-million-puts 4";
        let stored = parsed(flags).asked();
        assert_eq!(parsed(&stored.join(" ")).asked(), stored);
    }
}
