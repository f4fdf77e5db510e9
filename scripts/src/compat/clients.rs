//! Runs unmodified clients against the binary: records, groups, commits and transactions, also
//! across a restart and kill -9. Clients are installed in target/compat, and an unavailable one is
//! reported as skipped.

use crate::support::steps::{self, Done, top, works};
use crate::support::weir;
use crate::tools::node;
use crate::tools::python::{self, Python};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use testkit::{Broker, Command};

struct Client {
    name: &'static str,
    program: String,
    script: &'static str,
    /// Scripts that use the client as applications do: groups, commits, lag, transactions and
    /// compacted topics.
    programs: &'static [&'static str],
}

/// Tests every installed Kafka client against a Weir broker, also across a clean restart and kill
/// -9. Then runs the security, OAuth and exactly-once tests.
pub(crate) fn run() -> Done {
    println!("==> compat");
    let home = top().join("target/compat");
    std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    let mut skipped = Vec::new();
    let clients = installed(&mut skipped);
    let has_kcat = works("kcat", &["-V"]);
    if !has_kcat {
        skipped.push("kcat is not installed".to_owned());
    }
    steps::build_programs(&["weir"])?;
    let data = home.join(format!("data-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&data);
    let result = rounds(&data, &clients, has_kcat);
    let _ = std::fs::remove_dir_all(&data);
    let secured = crate::compat::security::run_on_weir_if_possible(&mut skipped);
    let oauth = crate::compat::oauth::run_librdkafka_if_possible(&mut skipped);
    for skip in &skipped {
        println!("    skipped: {skip}");
    }
    result?;
    secured?;
    oauth?;
    let ran = clients.len() + usize::from(has_kcat);
    println!("    compat: {ran} clients passed, {} skipped", skipped.len());
    crate::compat::exactly_once::run(8, 1)
}

fn installed(skipped: &mut Vec<String>) -> Vec<Client> {
    let mut clients = Vec::new();
    let mut venv = |venv: Python| venv.interpreter().map_err(|why| skipped.push(why)).ok();
    if let Some(python) = venv(python::CLIENTS) {
        for (name, script, programs) in [
            ("confluent-kafka", "confluent.py", &["programs_confluent.py"][..]),
            (
                "kafka-python (newest)",
                "kafka_python.py",
                &["programs_kafka_python.py", "ledger_kafka_python.py"],
            ),
            ("aiokafka", "aiokafka_client.py", &["programs_aiokafka.py"]),
        ] {
            clients.push(Client { name, program: python.clone(), script, programs });
        }
    }
    for (environment, name, programs) in [
        (python::KAFKA_PYTHON_2_0, "kafka-python 2.0.3", &["programs_kafka_python.py"][..]),
        (
            python::KAFKA_PYTHON_2_3,
            "kafka-python 2.3.0",
            &["programs_kafka_python.py", "registry_kafka_python.py"],
        ),
    ] {
        if let Some(python) = venv(environment) {
            clients.push(Client { name, program: python, script: "kafka_python.py", programs });
        }
    }
    if let Err(why) = node::modules() {
        skipped.push(format!("kafkajs and platformatic: {why}"));
        return clients;
    }
    for (name, script, programs) in [
        ("kafkajs", "kafkajs_client.js", &["programs_kafkajs.js"]),
        ("platformatic", "platformatic_client.mjs", &["platformatic_client.mjs"]),
    ] {
        clients.push(Client { name, program: "node".to_owned(), script, programs });
    }
    clients
}

/// Produces and consumes, then checks after a clean restart and after kill -9 that every record is
/// present exactly once.
fn rounds(data: &Path, clients: &[Client], has_kcat: bool) -> Done {
    let no_delay =
        ["--group.initial.rebalance.delay.ms=0", "--group.consumer.heartbeat.interval.ms=500"];
    let start =
        || Broker::new(top().join("target/debug/weir")).log_dirs(data).args(no_delay).try_start();
    let broker = start()?;
    for client in clients {
        client.run("produce", &broker.address)?;
        client.run("consume", &broker.address)?;
    }
    if has_kcat {
        kcat_produce(&broker.address, "kcat")?;
        kcat_consume(&broker.address, "kcat", 1000)?;
    }
    programs(clients, "programs", &broker.address)?;
    let reads_kafkajs = has_kcat && clients.iter().any(|client| client.name == "kafkajs");
    if reads_kafkajs {
        kcat_reads_kafkajs(&broker.address)?;
    }
    println!("    restart");
    weir::stop(broker)?;
    let broker = start()?;
    for client in clients {
        client.run("consume", &broker.address)?;
    }
    if has_kcat {
        kcat_consume(&broker.address, "kcat", 1000)?;
        kcat_produce(&broker.address, "kcat")?;
    }
    println!("    kill -9");
    drop(broker);
    let broker = start()?;
    for client in clients {
        client.run("consume", &broker.address)?;
    }
    programs(clients, "committed", &broker.address)?;
    if has_kcat {
        kcat_consume(&broker.address, "kcat", 2000)?;
    }
    if reads_kafkajs {
        kcat_reads_kafkajs(&broker.address)?;
    }
    weir::stop(broker)
}

impl Client {
    fn run(&self, mode: &str, address: &str) -> Done {
        let output = self.command(self.script, mode, address).output();
        self.check_output(self.script, mode, output)
    }

    fn command(&self, script: &str, mode: &str, address: &str) -> Command {
        let scripts = top().join("engine/testing/system/compat");
        let modules: PathBuf = top().join("target/compat/node/node_modules");
        let prefix: String = self.name.chars().filter(char::is_ascii_alphanumeric).collect();
        // The timeout turns a client that hangs into a failure.
        let mut command = Command::new("timeout");
        command
            .args(["-k", "5", "180", &self.program])
            .arg(scripts.join(script))
            .args([mode, address, &prefix])
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PYTHONWARNINGS", "ignore")
            .env("NODE_PATH", modules)
            .env("KAFKAJS_NO_PARTITIONER_WARNING", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    fn check_output(
        &self,
        script: &str,
        mode: &str,
        output: std::io::Result<std::process::Output>,
    ) -> Done {
        let output = output.map_err(|error| format!("{}: {error}", self.name))?;
        if output.status.success() {
            println!("    {} {mode}: ok ({script})", self.name);
            return Ok(());
        }
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(format!("{} {mode} failed ({script}): {}\n{message}", self.name, output.status))
    }
}

/// Runs all clients' programs concurrently, because they spend most of their time waiting for
/// session timeouts.
fn programs(clients: &[Client], mode: &str, address: &str) -> Done {
    let each = clients.iter().flat_map(|client| client.programs.iter().map(move |p| (client, *p)));
    let started: Vec<_> = each
        .map(|(client, script)| (client, script, client.command(script, mode, address).spawn()))
        .collect();
    let mut done = Ok(());
    for (client, script, child) in started {
        let judged = client.check_output(script, mode, child.and_then(Child::wait_with_output));
        if done.is_ok() {
            done = judged;
        }
    }
    done
}

fn kcat_produce(address: &str, topic: &str) -> Done {
    let mut kcat = Command::new("kcat")
        .args(["-P", "-b", address, "-t", topic, "-K", ":", "-z", "lz4", "-X", "acks=all"])
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|error| format!("kcat: {error}"))?;
    let lines: String = (0..1000).map(|n| format!("key{n}:value {n}\n")).collect();
    let written = kcat.stdin.take().expect("piped").write_all(lines.as_bytes());
    written.map_err(|error| format!("kcat: {error}"))?;
    let status = kcat.wait().map_err(|error| format!("kcat: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("kcat -P failed: {status}")) }
}

fn kcat_consume(address: &str, topic: &str, records: usize) -> Done {
    let expected: String =
        (0..records).map(|n| format!("{n} key{0}:value {0}\n", n % 1000)).collect();
    kcat_reads(address, topic, "0", "%o %k:%s\n", &expected)
}

/// Checks with kcat the keys, null keys, values and headers that kafkajs wrote, both uncompressed
/// and with gzip.
fn kcat_reads_kafkajs(address: &str) -> Done {
    let line = |codec: usize, n: usize| {
        let key = if n % 2 == 1 { format!("key-{n}") } else { "NULL".to_owned() };
        format!("{} {key}:value-{codec}-{n} h={n}\n", codec * 100 + n)
    };
    let expected: String =
        [0, 1].into_iter().flat_map(|codec| (0..100).map(move |n| line(codec, n))).collect();
    kcat_reads(address, "kafkajs-kafkajs", "1", "%o %k:%s %h\n", &expected)
}

fn kcat_reads(address: &str, topic: &str, partition: &str, format: &str, expected: &str) -> Done {
    let output = Command::new("kcat")
        .args(["-C", "-b", address, "-t", topic, "-p", partition, "-e", "-q", "-Z"])
        .args(["-o", "beginning", "-f", format])
        .output()
        .map_err(|error| format!("kcat: {error}"))?;
    let got = String::from_utf8_lossy(&output.stdout);
    if got == expected {
        println!("    kcat reads {topic}: ok, {} records", expected.lines().count());
        return Ok(());
    }
    let (got, wanted) =
        got.lines().chain([""]).zip(expected.lines()).find(|(g, w)| g != w).unwrap_or_default();
    Err(format!("kcat: {topic}: expected {wanted:?}, read {got:?} ({})", output.status))
}
