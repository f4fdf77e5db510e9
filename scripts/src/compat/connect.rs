//! Runs two Kafka Connect workers that copy a growing file and a PostgreSQL table (Debezium)
//! exactly once, while a worker or the broker is killed. The committed records must equal the
//! source.

use crate::compat::java_suites::{Jvm, each, empty};
use crate::support::kafka;
use crate::support::steps::{self, Done, top, works};
use crate::support::weir;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;
use testkit::{Command, free_address, try_eventually};

const DEBEZIUM: &str = "3.7.1.Final";
const WORKERS: [&str; 2] = ["first", "second"];
/// The number of rounds in which the test writes to the source file and table. A worker or the
/// broker is killed in some of the rounds.
const ROUNDS: usize = 30;
const ROUND: Duration = Duration::from_millis(1500);
const LINES_PER_ROUND: usize = 400;
const ROWS_PER_ROUND: usize = 40;
/// The number of rows in the table before Debezium starts.
const ROWS_BEFORE: usize = 500;
/// The topic to which Debezium writes the table's changes.
const CHANGES: &str = "shop.public.orders";

/// A PostgreSQL server with an empty database and logical decoding. It is stopped and deleted on
/// drop.
struct Postgres {
    bin: PathBuf,
    dir: testkit::TempDir,
    port: String,
}

impl Postgres {
    fn start() -> Result<Self, String> {
        let bin = Self::programs()?;
        let dir = testkit::temp_dir();
        let address = free_address();
        let port = address.rsplit_once(':').expect("host:port").1.to_owned();
        let postgres = Self { bin, dir, port };
        if Self::is_root() {
            // PostgreSQL refuses to run as root.
            let dir = postgres.dir.path().display().to_string();
            steps::run("chown", &["postgres", &dir])?;
        }
        let data = postgres.dir.path().join("data").display().to_string();
        postgres.run_program("initdb", &["-D", &data, "-A", "trust", "-U", "postgres"])?;
        let options = format!(
            "-p {} -c listen_addresses=127.0.0.1 -c wal_level=logical -c fsync=off -c unix_socket_directories={}",
            postgres.port,
            postgres.dir.path().display()
        );
        let log = postgres.dir.path().join("log").display().to_string();
        postgres
            .run_program("pg_ctl", &["-D", &data, "-w", "-l", &log, "-o", &options, "start"])?;
        Ok(postgres)
    }

    fn is_root() -> bool {
        let requested = Command::new("id").arg("-u").output();
        requested.is_ok_and(|output| output.stdout.trim_ascii() == b"0")
    }

    /// Finds the directory of the PostgreSQL server programs, which Debian does not put on the
    /// PATH.
    fn programs() -> Result<PathBuf, String> {
        let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let mut found: Vec<PathBuf> = versions.map(|entry| entry.path().join("bin")).collect();
        let path = std::env::var_os("PATH").unwrap_or_default();
        found.extend(std::env::split_paths(&path));
        let is_there = |dir: &PathBuf| dir.join("initdb").exists();
        let missing =
            "Debezium needs PostgreSQL's server (initdb), and there is none; install postgresql";
        found.into_iter().find(is_there).ok_or_else(|| missing.to_owned())
    }

    /// Runs a PostgreSQL program, as the user `postgres` if this process is root.
    fn run_program(&self, program: &str, args: &[&str]) -> Done {
        let program = self.bin.join(program).display().to_string();
        let status = if Self::is_root() {
            let args = [&["-u", "postgres", "--", &program], args].concat();
            Command::new("runuser").args(args).current_dir(&self.dir).stdout(Stdio::null()).status()
        } else {
            Command::new(&program).args(args).stdout(Stdio::null()).status()
        };
        match status {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("{program}: {status}")),
            Err(error) => Err(format!("{program}: {error}")),
        }
    }

    fn execute(&self, sql: &str) -> Done {
        let psql = self.bin.join("psql").display().to_string();
        let args = [
            "-q",
            "-h",
            "127.0.0.1",
            "-p",
            &self.port,
            "-U",
            "postgres",
            "-v",
            "ON_ERROR_STOP=1",
            "-c",
            sql,
        ];
        if works(&psql, &args) { Ok(()) } else { Err(format!("PostgreSQL does not take: {sql}")) }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let data = self.dir.path().join("data").display().to_string();
        let _ = self.run_program("pg_ctl", &["-D", &data, "-m", "immediate", "stop"]);
    }
}

/// Downloads Connect and its plug-ins, and returns the worker's class path and the plug-in
/// directory.
pub(crate) fn fetched() -> Result<(String, PathBuf), String> {
    let home = top().join("target/compat/kafka-connect");
    let kafka = |artifact| ("org.apache.kafka", artifact, kafka::VERSION, "");
    let worker = [
        kafka("connect-runtime"),
        kafka("connect-json"),
        kafka("kafka-tools"),
        ("org.slf4j", "slf4j-simple", "1.7.36", ""),
    ];
    let libs = kafka::fetch(&home.join("worker"), &worker)?;
    let plugins = home.join("plugins");
    let file = [kafka("connect-file")];
    let debezium = [("io.debezium", "debezium-connector-postgres", DEBEZIUM, "")];
    let places = [
        ("file", kafka::fetch(&home.join("file"), &file)?),
        ("debezium", kafka::fetch(&home.join("debezium"), &debezium)?),
    ];
    let failed = |error: std::io::Error| format!("{}: {error}", plugins.display());
    std::fs::create_dir_all(&plugins).map_err(failed)?;
    for (name, libs) in places {
        let link = plugins.join(name);
        let _ = std::fs::remove_file(&link);
        std::os::unix::fs::symlink(libs, link).map_err(failed)?;
    }
    Ok((format!("{}/*", libs.display()), plugins))
}

/// Sends a request to a worker's REST API. Returns the HTTP status and the body, or `None` if the
/// request fails.
fn rest_call(address: &str, method: &str, path: &str, body: &Value) -> Option<(u16, Value)> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(90))).ok()?;
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).unwrap_or(Value::Null)))
}

/// Retries a REST request until it returns a 2xx status.
fn retry_rest_call(address: &str, method: &str, path: &str, body: &Value) -> Result<Value, String> {
    try_eventually(&format!("Connect accepts {method} {path}"), || {
        match rest_call(address, method, path, body) {
            Some((200..=299, response)) => Ok(response),
            // The worker is still starting, or the group is rebalancing.
            other => Err(other),
        }
    })
}

/// A Connect cluster, and the source data that it must replicate.
struct Run<'a> {
    work: &'a Path,
    classes: String,
    plugins: PathBuf,
    bootstrap: String,
    workers: BTreeMap<&'static str, (String, Jvm)>,
    lines: Vec<String>,
    /// The successive amounts of each row, by row ID.
    amounts: BTreeMap<u64, Vec<u64>>,
}

impl<'a> Run<'a> {
    fn start_worker(&mut self, name: &'static str, address: &str) -> Done {
        let store = |what: &str| {
            format!("{what}.storage.topic=connect-{what}\n{what}.storage.replication.factor=1\n")
        };
        let text = format!(
            "bootstrap.servers={}\ngroup.id=connect\nlisteners=http://{address}\nplugin.path={}\n\
             plugin.discovery=service_load\nexactly.once.source.support=enabled\noffset.flush.interval.ms=1000\n\
             session.timeout.ms=10000\nscheduled.rebalance.max.delay.ms=2000\n\
             key.converter=org.apache.kafka.connect.json.JsonConverter\n\
             value.converter=org.apache.kafka.connect.json.JsonConverter\n\
             key.converter.schemas.enable=false\nvalue.converter.schemas.enable=false\n{}{}{}",
            self.bootstrap,
            self.plugins.display(),
            store("offset"),
            store("config"),
            store("status")
        );
        let file = self.work.join(format!("{name}.properties"));
        std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
        let main = "org.apache.kafka.connect.cli.ConnectDistributed";
        let file = file.display().to_string();
        let jvm = Jvm::start(self.work, name, &self.classes, main, &[&file])?;
        self.workers.insert(name, (address.to_owned(), jvm));
        Ok(())
    }

    /// The REST address of any worker.
    fn rest(&self) -> &str {
        &self.workers.values().next().expect("at least one worker runs").0
    }

    fn connector(&self, name: &str, class: &str, settings: &Value) -> Done {
        let mut config = json!({ "connector.class": class, "tasks.max": "1" });
        let Value::Object(all) = &mut config else { unreachable!("made above") };
        all.extend(settings.as_object().expect("a table").clone());
        retry_rest_call(self.rest(), "PUT", &format!("/connectors/{name}/config"), &config)
            .map(drop)
    }

    /// Returns the name of the worker that runs a connector's task.
    fn worker_of(&self, connector: &str) -> Result<&'static str, String> {
        let path = format!("/connectors/{connector}/status");
        let status = retry_rest_call(self.rest(), "GET", &path, &Value::Null)?;
        let id = status["tasks"][0]["worker_id"].as_str().unwrap_or_default();
        let found = self.workers.iter().find(|(_, (address, _))| address == id);
        found.map(|(name, _)| *name).ok_or_else(|| format!("no worker runs {connector}: {status}"))
    }

    /// Appends one round of lines to the file, and inserts and updates rows in one database
    /// transaction.
    fn write(&mut self, round: usize, postgres: &Postgres) -> Done {
        let file = self.work.join("lines.txt");
        let failed = |error: std::io::Error| format!("{}: {error}", file.display());
        let mut text = String::new();
        for _ in 0..LINES_PER_ROUND {
            let line = format!("line {}", self.lines.len());
            text += &line;
            text.push('\n');
            self.lines.push(line);
        }
        let mut open = OpenOptions::new().append(true).create(true).open(&file).map_err(failed)?;
        open.write_all(text.as_bytes()).map_err(failed)?;
        let from = self.amounts.len() as u64 + 1;
        let amount = round as u64;
        let changed = from / 2;
        let to = from + ROWS_PER_ROUND as u64 - 1;
        postgres.execute(&format!(
            "begin; insert into orders select id, {amount} from generate_series({from}, {to}) id; \
             update orders set amount = {amount} where id between {changed} and {}; commit",
            changed + 9
        ))?;
        (from..=to).for_each(|id| drop(self.amounts.insert(id, vec![amount])));
        for id in changed..changed + 10 {
            self.amounts.get_mut(&id).expect("a row from before").push(amount);
        }
        Ok(())
    }

    /// Reads a topic from the beginning with read_committed, until no record arrives for `wait`.
    fn committed(&self, topic: &str, wait: Duration) -> Result<Vec<String>, String> {
        let main = "org.apache.kafka.tools.consumer.ConsoleConsumer";
        let output = Command::new("java")
            .args(["-cp", &self.classes, main, "--bootstrap-server", &self.bootstrap])
            .args(["--topic", topic, "--from-beginning", "--isolation-level", "read_committed"])
            .args(["--timeout-ms", &wait.as_millis().to_string()])
            .stderr(Stdio::null())
            .output()
            .map_err(|error| format!("java: {error}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// Rereads a topic until it has at least `expected` records or the timeout expires, and returns
    /// the records.
    fn settled(&self, topic: &str, expected: usize) -> Result<Vec<String>, String> {
        let read = || self.committed(topic, Duration::from_secs(6));
        let is_final =
            |found: &Result<Vec<_>, _>| !matches!(found, Ok(all) if all.len() < expected);
        try_eventually("the topic is complete", || Some(read()).filter(is_final))
            .unwrap_or_else(|_| read())
    }

    /// Whether the topic has every line exactly once and in order.
    fn lines_are_right(&self) -> Result<bool, String> {
        let found = self.settled("lines", self.lines.len())?;
        println!("    {} of {} lines", found.len(), self.lines.len());
        Ok(found == self.lines)
    }

    /// Whether the topic has every change exactly once, in order for each row.
    fn changes_are_right(&self) -> Result<bool, String> {
        let expected: usize = self.amounts.values().map(Vec::len).sum();
        let found = self.settled(CHANGES, expected)?;
        println!("    {} of {expected} changes", found.len());
        let mut amounts: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for change in found {
            let change: Value = serde_json::from_str(&change).map_err(|error| error.to_string())?;
            let (id, amount) = (&change["after"]["id"], &change["after"]["amount"]);
            let (Some(id), Some(amount)) = (id.as_u64(), amount.as_u64()) else { return Ok(false) };
            amounts.entry(id).or_default().push(amount);
        }
        Ok(amounts == self.amounts)
    }

    /// Whether the sink has written every line. It guarantees only at-least-once delivery.
    fn sink_is_right(&self) -> bool {
        let file = self.work.join("sunk.txt");
        let written = try_eventually("the sink has every line", || {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            let sunk: std::collections::BTreeSet<&str> = text.lines().collect();
            let is_complete = self.lines.iter().all(|line| sunk.contains(line.as_str()));
            is_complete
                .then_some(())
                .ok_or_else(|| format!("{} of {}", sunk.len(), self.lines.len()))
        });
        written.inspect_err(|why| println!("    {why}")).is_ok()
    }
}

/// Runs the scenarios that replicate a file and a table while a worker or the broker is killed.
pub(crate) fn run(home: &Path, data: &Path, only: &str) -> Result<BTreeMap<String, bool>, String> {
    let names = ["while a worker is killed", "while the broker is killed"];
    each(&names, only, |name| {
        let work = home.join(name.replace(' ', "-"));
        empty(&work)?;
        let (classes, plugins) = fetched()?;
        let postgres = Postgres::start()?;
        postgres.execute("create table orders (id bigint primary key, amount bigint not null)")?;
        postgres.execute(&format!(
            "insert into orders select id, 0 from generate_series(1, {ROWS_BEFORE}) id"
        ))?;
        empty(data)?;
        let mut broker = weir::start_on(data, &["--group.initial.rebalance.delay.ms", "0"])?;
        let mut run = Run {
            work: &work,
            classes,
            plugins,
            bootstrap: broker.address.clone(),
            workers: BTreeMap::new(),
            lines: Vec::new(),
            amounts: (1..=ROWS_BEFORE as u64).map(|id| (id, vec![0])).collect(),
        };
        for worker in WORKERS {
            run.start_worker(worker, &free_address())?;
        }
        let text = "org.apache.kafka.connect.storage.StringConverter";
        let file = work.join("lines.txt").display().to_string();
        let source = json!({
            "file": file, "topic": "lines", "batch.size": "50", "exactly.once.support": "required",
            "transaction.boundary": "poll", "key.converter": text, "value.converter": text
        });
        std::fs::write(&file, "").map_err(|error| format!("{file}: {error}"))?;
        run.connector("lines", "org.apache.kafka.connect.file.FileStreamSourceConnector", &source)?;
        let database = json!({
            "database.hostname": "127.0.0.1", "database.port": postgres.port, "database.user": "postgres",
            "database.password": "none", "database.dbname": "postgres", "topic.prefix": "shop",
            "table.include.list": "public.orders", "plugin.name": "pgoutput",
            "exactly.once.support": "required", "poll.interval.ms": "100"
        });
        let debezium = "io.debezium.connector.postgresql.PostgresConnector";
        run.connector("orders", debezium, &database)?;
        let sink = json!({
            "file": work.join("sunk.txt").display().to_string(), "topics": "lines",
            "key.converter": text, "value.converter": text
        });
        run.connector("sink", "org.apache.kafka.connect.file.FileStreamSinkConnector", &sink)?;
        // Wait for Debezium's initial snapshot, which would absorb changes made before its end.
        if run.settled(CHANGES, ROWS_BEFORE)?.len() != ROWS_BEFORE {
            return Err("Debezium has not read the table as it was".to_owned());
        }
        for round in 1..=ROUNDS {
            run.write(round, &postgres)?;
            sleep(ROUND);
            if name.contains("broker") && [6, 12, 18].contains(&round) {
                weir::crash(&mut broker, 1, Duration::from_secs(2))?;
            }
            // First kill the worker that reads the file, and later the worker that reads the table.
            let of = if round == 6 { "lines" } else { "orders" };
            if name.contains("worker") && [6, 18].contains(&round) {
                let worker = run.worker_of(of)?;
                let (address, killed) = run.workers.remove(worker).expect("named by its address");
                drop(killed);
                sleep(Duration::from_secs(3));
                run.start_worker(worker, &address)?;
            }
        }
        let right = run.lines_are_right()? & run.changes_are_right()? & run.sink_is_right();
        run.workers.clear();
        weir::stop(broker)?;
        Ok(right)
    })
}
