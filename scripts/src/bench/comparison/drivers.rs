//! Runs one measurement window (a timed interval of a benchmark load) through loadgen or Kafka's
//! Java client, with the same client settings.

use crate::bench::comparison::fairness::{self, Metric, Window};
use crate::bench::comparison::java_client::{JavaClient, Reply};
use crate::bench::comparison::loads::{self, Driver, Load, Pattern, TRANSACTION_RECORDS};
use crate::bench::deployment::Deployment;
use crate::bench::disks::GP3_BYTES_PER_S;
use crate::bench::measure::number;
use crate::bench::saturation;
use crate::support::steps::{self, Done, program, write};
use std::process::Stdio;
use testkit::Command;

/// The load runs for this time before a measurement window starts, so that connection setup is not
/// measured.
const LEAD_IN_MS: u64 = 1000;
/// At full speed, this time fills the page cache or the journal, so that the disk sets the rate.
const FULL_SPEED_LEAD_IN_MS: u64 = 15_000;
const LOADGEN_TIMEOUT: &str = "120s";

type Values = Vec<(Metric, f64)>;

/// The brokers and topic that a measurement runs against, and the client that generates its load.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) driver: Driver,
    pub(crate) brokers: &'a Deployment,
    pub(crate) topic: &'a str,
}

/// What the load-generating client observed in one measurement window.
struct Observed {
    broker_cpu_s: f64,
    acknowledged: f64,
    consumed: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// The bytes that the client produced, including those of the warm-up (`LEAD_IN_MS`) before the
    /// measurement window.
    sent_bytes: f64,
}

impl Observed {
    /// The records per second that were both acknowledged and consumed.
    fn per_s(&self, duration_ms: u64) -> f64 {
        self.acknowledged.min(self.consumed) * 1e3 / duration_ms as f64
    }
}

/// Runs loads through either client, loadgen or Kafka's Java client. The Java client's JVM starts
/// on first use, and again after a failure.
#[derive(Default)]
pub(crate) struct Drivers {
    java: Option<JavaClient>,
}

impl Drivers {
    /// Runs `load` for `duration_ms`.
    pub(crate) fn window(
        &mut self,
        route: Route<'_>,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Window, String> {
        if load.compression.is_some() {
            write(&route.brokers.home.join("payload.json"), &loads::json_text())?;
        }
        flush_dirty_pages()?;
        let (window, busy) = saturation::watch(|| {
            let values = match load.pattern {
                Pattern::Scheduled => return self.follow_schedule(route, load, duration_ms),
                Pattern::FullSpeed => at_full_speed(route, load, duration_ms)?,
                Pattern::Synchronous | Pattern::Transactions => {
                    self.wait_for_each(route, load, duration_ms)?
                }
                Pattern::Reread | Pattern::CatchUp => self.read(route, load, duration_ms)?,
            };
            Ok(Window::sustained(0.0, values))
        })?;
        Ok(Window { busy, ..window })
    }

    fn follow_schedule(
        &mut self,
        route: Route<'_>,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Window, String> {
        let brokers = route.brokers;
        let written_bytes = brokers.disk_written_bytes()?;
        let seen = match route.driver {
            Driver::Loadgen => {
                let flags = format!("--rate {} --warmup {LEAD_IN_MS}ms", load.rate);
                loadgen_window(route, load, &flags, duration_ms)?
            }
            Driver::Java => {
                let reply = self.java_produce(route, load, duration_ms)?;
                Observed {
                    broker_cpu_s: reply.broker_cpu_s,
                    acknowledged: reply.get("acknowledged")?,
                    consumed: reply.get("consumed")?,
                    p50_ms: reply.get("p50_ms")?,
                    p99_ms: reply.get("p99_ms")?,
                    sent_bytes: reply.get("sent_bytes")?,
                }
            }
        };
        let mut values = vec![
            (Metric::CPU, seen.broker_cpu_s * 1e6 / seen.acknowledged),
            (Metric::P50, seen.p50_ms),
            (Metric::P99, seen.p99_ms),
            (
                Metric::DISK_WRITES,
                (brokers.disk_written_bytes()? - written_bytes) / seen.sent_bytes,
            ),
        ];
        if load.name == loads::DEFAULT.name {
            values.push((Metric::MEMORY, brokers.resident_mb()?));
        }
        let scheduled = (load.rate * duration_ms) as f64 / 1e3;
        let is_sustained = fairness::is_sustained(scheduled, seen.acknowledged, seen.consumed);
        Ok(Window { is_sustained, records_per_s: seen.per_s(duration_ms), busy: 0.0, values })
    }

    fn wait_for_each(
        &mut self,
        route: Route<'_>,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Values, String> {
        let reply = self.java_produce(route, load, duration_ms)?;
        let records = reply.get("acknowledged")?;
        Ok(vec![
            (Metric::CPU, reply.broker_cpu_s * 1e6 / records),
            (Metric::THROUGHPUT, records / reply.get("seconds")?),
            (Metric::WAIT_P50, reply.get("p50_ms")?),
            (Metric::WAIT_P99, reply.get("p99_ms")?),
        ])
    }

    /// Reads the records that [`fill`] wrote, until the passes add up to `duration_ms`.
    fn read(&mut self, route: Route<'_>, load: &Load, duration_ms: u64) -> Result<Values, String> {
        let (brokers, read_bytes) = (route.brokers, route.brokers.disk_read_bytes()?);
        let (mut records, mut broker_cpu_s, mut seconds) = (0.0, 0.0, 0.0);
        while seconds * 1e3 < duration_ms as f64 {
            if load.pattern == Pattern::CatchUp {
                brokers.evict_from_page_cache()?;
            }
            let (pass_cpu_s, pass_s) = match route.driver {
                Driver::Loadgen => loadgen_read(route, load.rate)?,
                Driver::Java => {
                    let servers = format!("bootstrap.servers={}", brokers.servers);
                    let fields =
                        vec!["command=read".into(), format!("records={}", load.rate), servers];
                    let reply = self.java(route, fields)?;
                    (reply.broker_cpu_s, reply.get("seconds")?)
                }
            };
            records += load.rate as f64;
            broker_cpu_s += pass_cpu_s;
            seconds += pass_s;
        }
        let read_bytes = brokers.disk_read_bytes()? - read_bytes;
        Ok(vec![
            (Metric::CPU, broker_cpu_s * 1e6 / records),
            (Metric::THROUGHPUT, records / seconds),
            (Metric::DISK_READS, read_bytes / records / load.record_bytes as f64),
        ])
    }

    fn java(&mut self, route: Route<'_>, mut fields: Vec<String>) -> Result<Reply, String> {
        fields.push(format!("topic={}", route.topic));
        let mut java = self.java.take().map_or_else(JavaClient::start, Ok)?;
        let reply = java.run(&fields, route.brokers)?;
        self.java = Some(java);
        Ok(reply)
    }

    fn java_produce(
        &mut self,
        route: Route<'_>,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Reply, String> {
        let command = match load.pattern {
            Pattern::Synchronous => "wait".to_owned(),
            Pattern::Transactions => format!("wait transaction.records={TRANSACTION_RECORDS}"),
            _ => "window".to_owned(),
        };
        let (Load { rate, record_bytes, batch_bytes, linger_ms, acks, .. }, brokers) =
            (load, route.brokers);
        let fields = format!(
            "command={command} rate={rate} record.bytes={record_bytes} batch.size={batch_bytes} \
             linger.ms={linger_ms} compression.type={} lead.in.ms={LEAD_IN_MS} acks={acks} \
             duration.ms={duration_ms} bootstrap.servers={}",
            load.compression.unwrap_or("none"),
            if load.is_tls { &brokers.tls_servers } else { &brokers.servers }
        );
        let mut fields: Vec<String> = fields.split(' ').map(str::to_owned).collect();
        if load.is_tls {
            fields.push(format!("command.config={}", brokers.tls_config().display()));
        }
        if load.compression.is_some() {
            fields.push(format!("payload={}", brokers.home.join("payload.json").display()));
        }
        self.java(route, fields)
    }
}

/// Runs `sync`. Otherwise the kernel would write back the dirty pages of one compared broker while
/// the other is being measured.
fn flush_dirty_pages() -> Done {
    steps::output("sync", &[]).map(drop)
}

/// Runs loadgen in the directory of the deployment, and returns its standard output and error.
fn loadgen(route: Route<'_>, flags: &str) -> Result<[String; 2], String> {
    let output = Command::new("timeout")
        .args(["--signal=KILL", LOADGEN_TIMEOUT])
        .arg(program("loadgen"))
        .args(flags.split_whitespace())
        .args(["--topic", route.topic])
        .current_dir(&route.brokers.home)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("loadgen: {error}"))?;
    Ok([output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).trim().to_owned()))
}

/// Produces `load` with additional flags, and returns the text of `result.json`. The exit code is
/// ignored, because an overloaded run is a result here.
fn loadgen_produce(route: Route<'_>, load: &Load, flags: &str) -> Result<String, String> {
    let (Load { record_bytes, batch_bytes, linger_ms, acks, producers, .. }, brokers) =
        (load, route.brokers);
    let mut flags = format!(
        "{flags} --record-size {record_bytes} --batch-size {batch_bytes} --linger-ms {linger_ms} \
         --acks {acks} --producers {producers} --keep-topic --quiet --output window --bootstrap-server "
    );
    flags += if load.is_tls { &brokers.tls_servers } else { &brokers.servers };
    if load.is_tls {
        flags += " --command-config tls.properties";
    }
    if let Some(codec) = load.compression {
        flags += &format!(" --compression-type {codec} --payload file:payload.json");
    }
    let _ = std::fs::remove_dir_all(brokers.home.join("window"));
    let [_, errors] = loadgen(route, &flags)?;
    let result = std::fs::read_to_string(brokers.home.join("window/result.json"))
        .map_err(|_| format!("loadgen wrote no result: {errors}"))?;
    if number(&result, "/verification/lost")? + number(&result, "/failed_records")? > 0.0 {
        return Err(format!("{} lost or rejected records", brokers.software.name()));
    }
    Ok(result)
}

/// Measures the share of a gp3 volume's bandwidth that the records' values get.
fn at_full_speed(route: Route<'_>, load: &Load, duration_ms: u64) -> Result<Values, String> {
    let lead_in_ms = FULL_SPEED_LEAD_IN_MS.min(duration_ms);
    let flags = format!("--rate max --key uniform:1000000 --warmup {lead_in_ms}ms");
    let seen = loadgen_window(route, load, &flags, duration_ms)?;
    let bytes_per_s = seen.per_s(duration_ms) * load.record_bytes as f64;
    Ok(vec![
        (Metric::CPU, seen.broker_cpu_s * 1e6 / seen.acknowledged),
        (Metric::DISK_SHARE, 100.0 * bytes_per_s / GP3_BYTES_PER_S),
    ])
}

/// `flags` set the rate and the warm-up.
fn loadgen_window(
    route: Route<'_>,
    load: &Load,
    flags: &str,
    duration_ms: u64,
) -> Result<Observed, String> {
    let flags = format!(
        "{flags} --groups {} --consumers 1 --duration {duration_ms}ms --broker-pid {}",
        load.groups,
        route.brokers.pids()
    );
    let result = loadgen_produce(route, load, &flags)?;
    let seconds = duration_ms as f64 / 1e3;
    // loadgen omits the latency of a window in which no record arrived.
    let latency =
        |name| number(&result, &format!("/latency/end_to_end/{name}")).unwrap_or(f64::NAN);
    Ok(Observed {
        broker_cpu_s: number(&result, "/resources/broker/cpu_s")?,
        acknowledged: number(&result, "/throughput/acknowledged_per_s")? * seconds,
        consumed: number(&result, "/throughput/consumed_per_s")? * seconds / load.groups as f64,
        p50_ms: latency("p50_ms"),
        p99_ms: latency("p99_ms"),
        sent_bytes: number(&result, "/batches/bytes")?,
    })
}

/// Writes the records that the read loads consume.
pub(crate) fn fill(brokers: &Deployment, topic: &str, load: &Load) -> Done {
    let records = load.rate;
    let flags = format!("--rate max --num-records {records} --warmup 0s --consumers 0");
    let route = Route { driver: Driver::Loadgen, brokers, topic };
    loadgen_produce(route, load, &flags).map(drop)
}

/// Returns the brokers' CPU time and the time from the assignment to the last record, in seconds.
fn loadgen_read(route: Route<'_>, records: u64) -> Result<(f64, f64), String> {
    let servers = &route.brokers.servers;
    let flags = format!("kafka-perf consumer --num-records {records} --bootstrap-server {servers}");
    let cpu_s = route.brokers.cpu_s()?;
    let [table, errors] = loadgen(route, &flags)?;
    let cpu_s = route.brokers.cpu_s()? - cpu_s;
    let mut lines = table.lines().rev().map(|line| line.split(',').map(str::trim));
    let cells: Vec<(&str, &str)> =
        lines.next().into_iter().flatten().zip(lines.next().into_iter().flatten()).collect();
    let column = |name: &str| {
        let value = cells.iter().find(|(_, header)| *header == name);
        let value = value.and_then(|(value, _)| value.parse::<f64>().ok());
        value.ok_or_else(|| format!("loadgen reported no {name}: {errors}"))
    };
    let consumed = column("data.consumed.in.nMsg")?;
    if consumed < records as f64 {
        return Err(format!("loadgen read only {consumed} of {records} records"));
    }
    Ok((cpu_s, column("fetch.time.ms")? / 1e3))
}
