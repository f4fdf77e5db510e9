//! Runs `benches/java/Driver.java` in one long-lived JVM, and exchanges commands with it.

use crate::bench::deployment::Deployment;
use crate::support::kafka;
use crate::support::steps::top;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write as _};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use testkit::{Command, Process};

const REPLY_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) struct JavaClient {
    process: Process,
    lines: Receiver<String>,
}

/// The results of one command.
pub(crate) struct Reply {
    /// The CPU time of the brokers between the driver's `start` and `stop` lines.
    pub(crate) broker_cpu_s: f64,
    values: BTreeMap<String, f64>,
}

impl Reply {
    pub(crate) fn get(&self, key: &str) -> Result<f64, String> {
        self.values.get(key).copied().ok_or_else(|| format!("the Java driver reported no {key}"))
    }
}

impl JavaClient {
    pub(crate) fn start() -> Result<Self, String> {
        let classes = format!("{}/*", kafka::libs_of(kafka::NEWEST)?.display());
        let log = std::fs::File::create(top().join("target/deployments/java-driver.log"));
        let mut java = Command::new("java");
        java.args(["-Xms768M", "-Xmx768M", "-XX:+UseSerialGC", "-cp", &classes])
            .arg(top().join("benches/java/Driver.java"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_err(|error| format!("the Java driver's log: {error}"))?);
        let mut process = Process::spawn(&mut java)?;
        let stdout = BufReader::new(process.stdout.take().expect("the output is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { process, lines })
    }

    /// Sends a command of `KEY=VALUE` fields. After an error the caller must discard this client.
    pub(crate) fn run(&mut self, fields: &[String], brokers: &Deployment) -> Result<Reply, String> {
        let stdin = self.process.stdin.as_mut().expect("the input is piped");
        writeln!(stdin, "{}", fields.join("\t"))
            .map_err(|error| format!("the Java driver has exited: {error}"))?;
        let mut broker_cpu_s = 0.0;
        loop {
            let line = self.lines.recv_timeout(REPLY_TIMEOUT).map_err(|_| {
                "the Java driver did not reply; see target/deployments/java-driver.log".to_owned()
            })?;
            match line.split_once(' ').unwrap_or((&line, "")) {
                ("start", _) => broker_cpu_s -= brokers.cpu_s()?,
                ("stop", _) => broker_cpu_s += brokers.cpu_s()?,
                ("failed", reason) => return Err(format!("the Java client failed: {reason}")),
                ("done", results) => {
                    let pairs = results.split(' ').filter_map(|field| field.split_once('='));
                    let values =
                        pairs.filter_map(|(key, text)| Some((key.to_owned(), text.parse().ok()?)));
                    return Ok(Reply { broker_cpu_s, values: values.collect() });
                }
                _ => {}
            }
        }
    }
}
