//! Runs one measurement window (a timed interval of a benchmark load) through loadgen or Kafka's
//! Java client, with the same client settings.

use crate::bench::comparison::fairness::{self, Metric, Window};
use crate::bench::comparison::java_client::{JavaClient, Reply};
use crate::bench::comparison::loads::{self, LARGE_BATCHES, Load, Read};
use crate::bench::deployment::Deployment;
use crate::bench::measure::number;
use crate::support::steps::{self, Done, program, write};
use std::process::Stdio;
use testkit::Command;

const P50: Metric = Metric { name: "End-to-end latency p50", unit: "ms" };
const P99: Metric = Metric { name: "End-to-end latency p99", unit: "ms" };
const DISK_WRITES: Metric = Metric { name: "Disk writes", unit: "bytes per byte received" };
const DISK_READS: Metric = Metric { name: "Disk reads", unit: "bytes per byte consumed" };
const READ_TIME: Metric = Metric { name: "Read time", unit: "s per million records" };
pub(crate) const MEMORY: Metric = Metric { name: "Resident memory", unit: "MB" };

/// The load runs for this time before a measurement window starts, so that connection setup is not
/// measured.
const LEAD_IN_MS: u64 = 500;
const LOADGEN_TIMEOUT: &str = "120s";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Driver {
    Loadgen,
    Java,
}

impl Driver {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Loadgen => "loadgen",
            Self::Java => "Java client",
        }
    }
}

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

/// Runs loads through either client, loadgen or Kafka's Java client. The Java client's JVM starts
/// on first use, and again after a failure.
#[derive(Default)]
pub(crate) struct Drivers {
    java: Option<JavaClient>,
}

impl Drivers {
    /// Produces and consumes `load` at its rate for `duration_ms`.
    pub(crate) fn window(
        &mut self,
        route: Route<'_>,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Window, String> {
        let brokers = route.brokers;
        if load.compression.is_some() {
            write(&brokers.home.join("payload.json"), &loads::json_text())?;
        }
        flush_dirty_pages()?;
        let written_bytes = brokers.disk_written_bytes()?;
        let observed = match route.driver {
            Driver::Loadgen => loadgen_window(route, load, duration_ms)?,
            Driver::Java => self.java_window(route, load, duration_ms)?,
        };
        let written_bytes = brokers.disk_written_bytes()? - written_bytes;
        let mut others = vec![(P50, observed.p50_ms), (P99, observed.p99_ms)];
        if route.driver == Driver::Loadgen {
            others.push((DISK_WRITES, written_bytes / observed.sent_bytes));
            if load.name == loads::DEFAULT.name {
                others.push((MEMORY, brokers.resident_mb()?));
            }
        }
        let scheduled = (load.rate * duration_ms) as f64 / 1e3;
        Ok(Window {
            cpu_s_per_million: observed.broker_cpu_s * 1e6 / observed.acknowledged.max(1.0),
            is_sustained: fairness::is_sustained(
                scheduled,
                observed.acknowledged,
                observed.consumed,
            ),
            others,
        })
    }

    /// Reads the `records` that [`fill`] wrote.
    pub(crate) fn read(
        &mut self,
        route: Route<'_>,
        read: &Read,
        records: u64,
    ) -> Result<Window, String> {
        let brokers = route.brokers;
        flush_dirty_pages()?;
        if read.is_cold {
            brokers.evict_from_page_cache()?;
        }
        let read_bytes = brokers.disk_read_bytes()?;
        let (broker_cpu_s, seconds) = match route.driver {
            Driver::Loadgen => loadgen_read(route, records)?,
            Driver::Java => {
                let servers = format!("bootstrap.servers={}", brokers.servers);
                let fields = vec!["command=read".into(), format!("records={records}"), servers];
                let reply = self.java(route, fields)?;
                (reply.broker_cpu_s, reply.get("seconds")?)
            }
        };
        let read_bytes = brokers.disk_read_bytes()? - read_bytes;
        let millions = records as f64 / 1e6;
        let mut others = vec![(READ_TIME, seconds / millions)];
        if route.driver == Driver::Loadgen {
            others.push((DISK_READS, read_bytes / (records * LARGE_BATCHES.record_bytes) as f64));
        }
        Ok(Window { cpu_s_per_million: broker_cpu_s / millions, is_sustained: true, others })
    }

    fn java(&mut self, route: Route<'_>, mut fields: Vec<String>) -> Result<Reply, String> {
        fields.push(format!("topic={}", route.topic));
        let mut java = self.java.take().map_or_else(JavaClient::start, Ok)?;
        let reply = java.run(&fields, route.brokers)?;
        self.java = Some(java);
        Ok(reply)
    }

    fn java_window(
        &mut self,
        route: Route<'_>,
        load: &Load,
        duration_ms: u64,
    ) -> Result<Observed, String> {
        let (Load { rate, record_bytes, batch_bytes, linger_ms, acks, .. }, brokers) =
            (load, route.brokers);
        let fields = format!(
            "command=window rate={rate} record.bytes={record_bytes} batch.size={batch_bytes} \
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
        let reply = self.java(route, fields)?;
        Ok(Observed {
            broker_cpu_s: reply.broker_cpu_s,
            acknowledged: reply.get("acknowledged")?,
            consumed: reply.get("consumed")?,
            p50_ms: reply.get("p50_ms")?,
            p99_ms: reply.get("p99_ms")?,
            sent_bytes: reply.get("sent_bytes")?,
        })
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

fn loadgen_window(route: Route<'_>, load: &Load, duration_ms: u64) -> Result<Observed, String> {
    let flags = format!(
        "--rate {} --groups {} --consumers 1 --warmup {LEAD_IN_MS}ms --duration {duration_ms}ms \
         --broker-pid {}",
        load.rate,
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
pub(crate) fn fill(brokers: &Deployment, topic: &str, records: u64) -> Done {
    let flags = format!("--rate max --num-records {records} --warmup 0s --consumers 0");
    let route = Route { driver: Driver::Loadgen, brokers, topic };
    loadgen_produce(route, &LARGE_BATCHES, &flags).map(drop)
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
