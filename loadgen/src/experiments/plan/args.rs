//! The options of `loadgen plan`.

use super::catalog::Catalog;
use super::classes::{Topic, Totals};
use super::conditions::Software;
use super::estimate::{Estimate, TargetRate};
use super::peaks::Peaks;
use super::units::{
    above_zero, at_least_one, bytes, duration_of, duration_s, duration_with_unit, fraction, growth,
    months, not_negative, objective, records_per_s, share,
};
use crate::load::seconds;
use crate::options::args::Args;
use crate::options::client_flags::client_flags;
use crate::redaction;
use std::path::PathBuf;

pub(super) const DEFAULT_RATE: &str = "100k";

/// Options of `loadgen plan`. The ordinary run options describe the clients: record size,
/// batching, compression, acks and consumer groups.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct PlanArgs {
    /// Reuse the inputs, prices and measurements in this plan.json or its directory. Flags override them
    #[arg(long, value_name = "PLAN.JSON", help_heading = "Target")]
    pub(super) from: Option<PathBuf>,
    /// Mean rate in records (50k) or uncompressed bytes (50MB) per second, or a forecast range
    /// LOW..MIDDLE..HIGH. --rate sets the same input
    #[arg(long, default_value = DEFAULT_RATE, help_heading = "Target")]
    pub(super) target_rate: TargetRate,
    /// Ratio of the peak rate to the mean rate: a number, or LOW..MIDDLE..HIGH
    #[arg(long, default_value = "2", value_parser = peak_factor, help_heading = "Target")]
    pub(super) peak_factor: Estimate,
    /// Duration of the peak, for which the disks must have space
    #[arg(long, default_value = "4h", value_name = "TIME", value_parser = duration_with_unit, help_heading = "Target")]
    pub(super) peak_duration: f64,
    /// Mean bytes of key and value per record [default: --record-size]
    #[arg(long, value_name = "BYTES", value_parser = bytes, help_heading = "Target")]
    pub(super) target_record_size: Option<f64>,
    /// Bytes consumed per byte produced, which is usually the number of consumer groups [default:
    /// --groups]
    #[arg(long, value_name = "N", value_parser = not_negative, help_heading = "Target")]
    pub(super) read_fanout: Option<f64>,
    /// Number of consumers in the largest group. Each needs a partition [default: --consumers, or
    /// one per zone]
    #[arg(long, value_name = "N", help_heading = "Target")]
    pub(super) consumer_parallelism: Option<u32>,
    /// Number of producers [default: --producers, or one per 5 MB/s, at least 3, and equally many in each zone]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Target")]
    pub(super) target_producers: Option<u32>,
    /// Use this partition count instead of the recommended one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Target")]
    pub(super) target_partitions: Option<u32>,
    /// Retention time, such as 7d or 24h. As a flag, it replaces that of a scenario's topics, unless they
    /// are compacted
    #[arg(long, default_value = "7d", value_parser = duration_of("--retention", "d"), help_heading = "Target")]
    pub(super) retention: f64,
    /// Lowest replication factor. The plan uses up to one replica per zone if that costs less
    /// [default: --failures plus 2, and at least 3]
    #[arg(long = "copies", value_parser = at_least_one, help_heading = "Target")]
    #[arg(visible_alias = "replicas", value_name = "N")]
    pub(super) replicas: Option<f64>,
    /// Number of availability zones. The broker count is a multiple of it, and traffic between
    /// zones is priced
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16), help_heading = "Target")]
    pub(super) zones: u32,
    /// Growth per month, in percent
    #[arg(long, default_value_t = 0.0, value_parser = growth, allow_negative_numbers = true, help_heading = "Target")]
    pub(super) growth: f64,
    /// Months to plan for
    #[arg(long, default_value_t = 12.0, value_parser = months, help_heading = "Target")]
    pub(super) months: f64,
    /// Number of broker failures to tolerate at peak load. Unless it is 0, a cluster in several zones
    /// also tolerates the loss of one zone
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(..=1000), help_heading = "Target")]
    pub(super) failures: u32,
    /// End-to-end p99 latency objective, such as 25ms
    #[arg(long, default_value = "25ms", value_parser = objective, help_heading = "Target")]
    pub(super) objective: String,
    /// Also report the highest load that a cluster of this many brokers carries
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Target")]
    pub(super) cluster_brokers: Option<u32>,
    /// Software to recommend a design for. The other one's design stands beside it [default: the
    /// measured software, or weir]
    #[arg(long, value_enum, ignore_case = true, help_heading = "Target")]
    pub(super) software: Option<Software>,

    /// Number of brokers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000), help_heading = "Fixed variables")]
    pub(super) target_brokers: Option<u32>,
    /// Instance type from the catalog, such as m7g.xlarge
    #[arg(long, value_name = "NAME", help_heading = "Fixed variables")]
    pub(super) instance_type: Option<String>,
    /// Volume type from the catalog, such as gp3, st1 or local. Your own servers have local
    #[arg(long, value_name = "NAME", help_heading = "Fixed variables")]
    pub(super) volume_type: Option<String>,
    /// Use exactly --replicas replicas, even if more would cost less
    #[arg(long, help_heading = "Fixed variables")]
    pub(super) exact_replicas: bool,
    /// Whether consumers fetch from a replica in their own zone (KIP-392)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOL", help_heading = "Fixed variables")]
    pub(super) follower_fetching: Option<bool>,
    /// Whether topics use tiered storage
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOL", help_heading = "Fixed variables")]
    pub(super) tiering: Option<bool>,
    /// Whether Weir's followers in other zones fetch through the object store
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOL", help_heading = "Fixed variables")]
    pub(super) bucket_replication: Option<bool>,
    /// Whether producers send records without keys only to leaders in their own zone (KIP-1123),
    /// which librdkafka cannot. --rack-aware-partitioner implies true
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOL", help_heading = "Fixed variables")]
    pub(super) rack_aware_producers: Option<bool>,

    /// Read the rate, peak, record size, fan-out and partitions of a production cluster from this Prometheus
    /// server: HOST:PORT or http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]. It needs Weir's metrics, or
    /// the names of the JMX exporter's example for Kafka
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
    /// Scale the CPU costs to the CPU usage in production. The plan then applies to that cluster's
    /// software
    #[arg(long, requires = "prometheus", help_heading = "Production")]
    pub(super) calibrate: bool,

    /// Run one broker's share of the design three times, on embedded brokers or on
    /// --bootstrap-server, and compare the measured resources with the plan. The exit code is 0 only
    /// if the runs had the design's whole load and confirm it
    #[arg(long, help_heading = "Measurement")]
    pub(super) validate: bool,
    /// Raise the load until the cluster misses the objective, and then validate. On an external
    /// cluster, this requires --max-rate
    #[arg(long, help_heading = "Measurement")]
    pub(super) measure: bool,
    /// Highest rate of any run, in records per second. Runs below the planned load only calibrate the model
    #[arg(long, value_parser = records_per_s, value_name = "RATE", help_heading = "Measurement")]
    pub(super) max_rate: Option<f64>,
    /// Maximum number of runs that warm up an external cluster until its CPU per record is level
    #[arg(long, default_value_t = 12, value_name = "N")]
    #[arg(requires = "bootstrap_server", help_heading = "Measurement")]
    pub(super) warmup_runs: u32,

    /// CPU cores per broker
    #[arg(long, value_parser = above_zero, help_heading = "Fixed variables")]
    pub(super) node_cores: Option<f64>,
    /// Memory per broker in bytes, such as 32G
    #[arg(long, value_parser = bytes, help_heading = "Fixed variables")]
    pub(super) node_memory: Option<f64>,
    /// Disk capacity per broker in bytes
    #[arg(long, value_parser = bytes, help_heading = "Fixed variables")]
    pub(super) node_disk: Option<f64>,
    /// Disk operations per second that a broker sustains
    #[arg(long, value_parser = above_zero, help_heading = "Fixed variables")]
    pub(super) node_disk_iops: Option<f64>,
    /// Disk throughput that a broker sustains, in bytes per second
    #[arg(long, value_parser = bytes, help_heading = "Fixed variables")]
    pub(super) node_disk_rate: Option<f64>,
    /// Network bandwidth that a broker sustains in each direction, in bytes per second. Cloud
    /// instances advertise their bursts
    #[arg(long, value_parser = bytes, help_heading = "Fixed variables")]
    pub(super) node_network: Option<f64>,
    /// Maximum number of partition replicas per broker [default: 250 per core, from 1000 to 4000]
    #[arg(long, value_parser = above_zero, help_heading = "Node")]
    pub(super) node_partitions: Option<f64>,
    /// Target CPU, disk throughput and network utilization at peak load, as a fraction
    #[arg(long, default_value_t = 0.6, value_parser = share, help_heading = "Node")]
    pub(super) headroom: f64,
    /// Target disk space utilization, as a fraction
    #[arg(long, default_value_t = 0.8, value_parser = share, help_heading = "Node")]
    pub(super) disk_fill: f64,
    /// Bytes that a broker writes to disk per byte that it stores [default: predicted]
    #[arg(long, value_name = "FACTOR", value_parser = at_least_one, help_heading = "Node")]
    pub(super) write_amplification: Option<f64>,

    /// Price of one core with its share of memory, per hour [default: the catalog]
    #[arg(long, value_name = "PRICE", value_parser = not_negative, help_heading = "Prices")]
    pub(super) price_core_hour: Option<f64>,
    /// Price of one GB of disk per month, including its throughput [default: the catalog]
    #[arg(long, value_name = "PRICE", value_parser = not_negative, help_heading = "Prices")]
    pub(super) price_disk_gb_month: Option<f64>,
    /// Price of one GB sent between zones, for sender and receiver together [default: 0.02]
    #[arg(long, value_name = "PRICE", value_parser = not_negative, help_heading = "Prices")]
    pub(super) price_cross_zone_gb: Option<f64>,
    /// Currency of the prices, unless --instances states it. The shipped prices are in USD, so any
    /// other currency requires your own
    #[arg(long, default_value = "USD", help_heading = "Prices")]
    pub(super) currency: String,
    /// Choose from the instance and volume types of this file instead of the shipped benches/instances.toml
    #[arg(long, value_name = "FILE", help_heading = "Prices")]
    pub(super) instances: Option<Catalog>,
    /// Warnings about inputs that the plan did not apply, for its report.
    #[arg(skip)]
    pub(super) notes: Vec<String>,
    /// The value of `--scale`.
    #[arg(skip = 1.0)]
    pub(super) scale: f64,
    /// The topics of a scenario with several loads, and their sum.
    #[arg(skip)]
    pub(super) topics: Vec<Topic>,
    #[arg(skip)]
    pub(super) totals: Option<Totals>,
    /// The peaks of those topics or of `--prometheus`, unless `--peak-factor` replaces them.
    #[arg(skip)]
    pub(super) peaks: Peaks,
    #[command(flatten)]
    pub(super) store: StoreArgs,
    #[command(flatten)]
    pub(crate) run: Args,
}

/// The inputs that concern segments and the object store.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct StoreArgs {
    /// Time for one upload to the object store and one download from it at p99, which decides
    /// whether replication through the bucket meets the objective
    #[arg(long, default_value = "600ms", value_name = "TIME", value_parser = duration_with_unit, help_heading = "Target")]
    pub(super) store_latency: f64,
    /// Time for which the records of tiered topics stay on the brokers' disks [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = duration_of("--local-retention", "h"), help_heading = "Tiered storage")]
    pub(super) local_retention: Option<f64>,
    /// Length of an outage of the object store that the disks must absorb
    #[arg(long, default_value = "2h", value_name = "TIME", value_parser = duration_of("--store-outage", "h"))]
    #[arg(help_heading = "Tiered storage")]
    pub(super) store_outage: f64,
    /// The topics' segment.bytes. Brokers delete only whole segments from their disks
    #[arg(long, default_value = "1073741824", value_name = "BYTES", value_parser = bytes)]
    #[arg(help_heading = "Target")]
    pub(super) segment_size: f64,
    /// Largest size of an uploaded object (weir.remote.object.bytes)
    #[arg(long, default_value = "67108864", value_name = "BYTES", value_parser = bytes)]
    #[arg(help_heading = "Tiered storage")]
    pub(super) object_size: f64,
    /// Longest time between two uploads of a partition (weir.remote.upload.interval.ms)
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = duration_of("--upload-interval", "h"))]
    #[arg(help_heading = "Tiered storage")]
    pub(super) upload_interval: f64,
    /// Fraction of the consumed bytes that brokers read from the object store
    #[arg(long, default_value_t = 0.05, value_name = "FRACTION", value_parser = fraction)]
    #[arg(help_heading = "Tiered storage")]
    pub(super) cold_read_share: f64,
    /// CPU time that uploads add, as a fraction of the CPU time without them
    #[arg(long, default_value_t = 0.2, value_name = "FRACTION", value_parser = not_negative)]
    #[arg(help_heading = "Tiered storage")]
    pub(super) upload_cpu: f64,
    /// Price of one GB in the object store per month [default: 0.023]
    #[arg(long, value_name = "PRICE", value_parser = not_negative)]
    #[arg(help_heading = "Tiered storage")]
    pub(super) price_store_gb_month: Option<f64>,
    /// Price of one million PUT requests [default: 5]
    #[arg(long, value_name = "PRICE", value_parser = not_negative)]
    #[arg(help_heading = "Prices")]
    pub(super) price_million_puts: Option<f64>,
    /// Price of one million GET requests [default: 0.4]
    #[arg(long, value_name = "PRICE", value_parser = not_negative)]
    #[arg(help_heading = "Prices")]
    pub(super) price_million_gets: Option<f64>,
}

impl StoreArgs {
    pub(super) fn local_retention_s(&self) -> f64 {
        self.local_retention.unwrap_or(3600.0)
    }

    fn flags(&self) -> Vec<String> {
        let inputs = [
            ("local-retention", self.local_retention, "s"),
            ("store-latency", Some(self.store_latency), "s"),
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
        inputs
            .into_iter()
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
            format!("--peak-duration={}s", self.peak_duration),
            format!("--currency={}", self.currency),
        ];
        let numbers = [
            ("copies", self.replicas),
            ("zones", Some(f64::from(self.zones))),
            ("scale", Some(self.scale).filter(|factor| *factor != 1.0)),
            ("consume-rate", self.run.consume_rate),
            ("growth", Some(self.growth)),
            ("months", Some(self.months)),
            ("failures", Some(f64::from(self.failures))),
            ("target-record-size", self.target_record_size),
            ("read-fanout", self.read_fanout),
            ("consumer-parallelism", self.consumer_parallelism.map(f64::from)),
            ("target-producers", self.target_producers.map(f64::from)),
            ("target-partitions", self.target_partitions.map(f64::from)),
            ("target-brokers", self.target_brokers.map(f64::from)),
            ("topics", Some(f64::from(self.run.topics))),
            ("cluster-brokers", self.cluster_brokers.map(f64::from)),
            ("node-cores", self.node_cores),
            ("node-memory", self.node_memory),
            ("node-disk", self.node_disk),
            ("node-disk-rate", self.node_disk_rate),
            ("node-disk-iops", self.node_disk_iops),
            ("node-network", self.node_network),
            ("node-partitions", self.node_partitions),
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
        [flags, self.choice_flags(), self.store.flags(), self.client_flags()].concat()
    }

    fn choice_flags(&self) -> Vec<String> {
        let text = |choice: Option<bool>| choice.map(|is_on| is_on.to_string());
        let min_isr =
            self.run.topic_config.iter().rfind(|one| one.starts_with("min.insync.replicas="));
        let choices = [
            ("software", self.software.map(|software| software.name().to_lowercase())),
            ("instance-type", self.instance_type.clone()),
            ("volume-type", self.volume_type.clone()),
            ("follower-fetching", text(self.follower_fetching)),
            ("tiering", text(self.tiering)),
            ("bucket-replication", text(self.bucket_replication)),
            ("rack-aware-producers", text(self.rack_aware_producers)),
            ("topic-config", min_isr.cloned()),
            (
                "consumer-delay",
                Some(self.run.consumer_delay)
                    .filter(|delay| !delay.is_zero())
                    .map(|delay| format!("{}us", delay.as_secs_f64() * 1e6)),
            ),
        ];
        let switches = [
            ("--exact-replicas", self.exact_replicas),
            ("--rack-aware-partitioner", self.run.rack_aware_partitioner),
        ];
        let switches = switches.into_iter().filter(|one| one.1).map(|one| one.0.to_owned());
        choices
            .into_iter()
            .filter_map(|(name, value)| Some(format!("--{name}={}", value?)))
            .chain(switches)
            .collect()
    }

    pub(super) fn client_flags(&self) -> Vec<String> {
        client_flags(&redaction::options(&self.run))
    }

    /// By default, two replicas remain in sync after the failures.
    pub(super) fn replication_factor(&self) -> f64 {
        self.replicas.unwrap_or(f64::from(self.failures.max(1) + 2))
    }

    pub(super) fn objective_ms(&self) -> f64 {
        seconds(&self.objective).expect("the parser accepted the objective") * 1e3
    }

    /// The highest load of the planning period relative to today's. A shrinking load peaks today.
    pub(super) fn growth_factor(&self) -> f64 {
        (1.0 + self.growth / 100.0).powf(self.months).max(1.0)
    }
}

fn peak_factor(text: &str) -> Result<Estimate, String> {
    let factor: Estimate = text.parse()?;
    if factor.low < 1.0 {
        return Err("expected at least 1, because the peak is never below the mean".to_owned());
    }
    Ok(factor)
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
                 --local-retention 90m --price-million-puts 4 --tiering=false --linger-ms 5";
        let stored = parsed(flags).asked();
        assert_eq!(parsed(&stored.join(" ")).asked(), stored);
    }
}
