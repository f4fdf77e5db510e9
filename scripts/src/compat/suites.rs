//! Downloads the test suites of Kafka clients and runs them against an empty broker.
//! engine/testing/system/compat/suites.toml lists the tests that must pass, and why the others are
//! left out.

use crate::compat::connect;
use crate::compat::franz_go;
use crate::compat::java_groups;
use crate::compat::java_suites;
use crate::compat::java_tools;
use crate::compat::librdkafka_client;
use crate::compat::mixed_cluster;
use crate::compat::secured_cluster::{self, PASSWORD, SecuredCluster, USER};
use crate::compat::security;
use crate::compat::shadow;
use crate::compat::suite_sources::{self, LIST, at};
use crate::support::kafka;
use crate::support::steps::{self, Done, top};
use crate::support::weir;
use crate::tools::python;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;
use testkit::Command;
use testkit::free_address;

/// The suite that runs librdkafka's tests again with the consumer group protocol (KIP-848).
const LIBRDKAFKA_CONSUMER: &str = "librdkafka-consumer";
/// The librdkafka tests that are excluded when its suite runs with the consumer group protocol
/// (KIP-848), each with the reason.
const NOT_FOR_CONSUMERS: [(&str, &str); 6] = [
    ("0045_resubscribe_with_regex", "expects that what a pattern matches is assigned later"),
    ("0045_subscribe_update_non_exist_and_partchange", REVOKES_ALL),
    ("0045_subscribe_update_topic_remove", REVOKES_ALL),
    ("0084_destroy_flags", SKIPS_ITSELF),
    ("0092_mixed_msgver", SKIPS_ITSELF),
    ("0132_strategy_ordering", SKIPS_ITSELF),
];
/// These librdkafka tests assume that no response arrives before the sending call returns.
const RACY_TESTS: [&str; 2] = ["0097_ssl_verify", "0115_producer_auth"];
const RACY_ATTEMPTS: usize = 6;
/// This librdkafka test allows the broker 5 ms for a Produce request with `acks=all`, which assumes
/// that it does not wait for an fsync. Apache Kafka fails it too with `flush.messages=1` on a busy
/// machine, so it runs on a broker with Kafka's default durability.
const LATENCY_TEST: &str = "0055_producer_latency";
const REVOKES_ALL: &str = "expects that all partitions are revoked when one topic changes";
const SKIPS_ITSELF: &str = "skips itself with this protocol";

/// The names of all suites.
pub(crate) const SUITES: [&str; 22] = [
    "librdkafka",
    LIBRDKAFKA_CONSUMER,
    "kafka-python",
    "rdkafka",
    "rskafka",
    "kgo",
    "streams-smoke",
    "log-compaction-tester",
    "connect",
    "java-tools",
    "java-groups",
    "secure",
    "oauth",
    "admission",
    "serializers",
    "console",
    "replicas",
    "shadow",
    "mixed",
    "tiered",
    "controllers",
    "quorum",
];

/// The expected results of a suite, from suites.toml.
struct Expected {
    /// The package that contains the suite.
    package: String,
    version: String,
    passing: Vec<String>,
    /// The tests that are not expected to pass, each with the reason.
    left_out: BTreeMap<String, String>,
    /// Extra test runner arguments, by test name.
    with: BTreeMap<String, String>,
    /// The tests or test files that run on the secured cluster, each with the listener that it
    /// uses.
    secured: BTreeMap<String, String>,
}

impl Expected {
    /// The selected tests, each repeated as often as it may be attempted.
    fn attempts(&self, only: &str) -> impl Iterator<Item = &String> {
        let count = |name: &str| if RACY_TESTS.contains(&name) { RACY_ATTEMPTS } else { 1 };
        self.passing
            .iter()
            .filter(move |name| name.contains(only))
            .flat_map(move |name| std::iter::repeat_n(name, count(name)))
    }

    /// The listener of the secured cluster that a test uses, if it runs there.
    fn listener_of(&self, test: &str) -> Option<&String> {
        self.secured
            .iter()
            .find_map(|(prefix, listener)| test.starts_with(prefix).then_some(listener))
    }

    /// Whether the output of librdkafka's test runner shows that a test passed.
    fn has_passed(&self, name: &str, are_all_fine: bool, message: &str) -> bool {
        let (name, subtest) = librdkafka_client::filters(name);
        // A test also passes if the selected subtest skips itself or does not exist.
        let has_run = |filter: String| {
            message.lines().any(|line| line.contains(&filter) && line.contains(": PASS"))
        };
        if !subtest.is_none_or(has_run) {
            return false;
        }
        // Tests with the same number run together, including an excluded one, whose failure may
        // suppress the summary table.
        if self.left_out.contains_key(NOT_FOR_CONSUMERS[0].0) {
            return message.contains(&format!("Test {name} PASSED"));
        }
        let row = message.lines().rev().find(|l| l.contains(&format!("| {name} ")));
        are_all_fine && row.is_some_and(|row| row.contains("PASSED"))
    }

    fn of(suite: &str) -> Result<Self, String> {
        let mut expected = Self::read(list_of(suite))?;
        if suite == LIBRDKAFKA_CONSUMER {
            let all = NOT_FOR_CONSUMERS.map(|(name, why)| (name.to_owned(), why.to_owned()));
            expected.left_out.extend(all);
            expected
                .passing
                .retain(|name| !expected.secured.keys().any(|test| name.starts_with(test)));
        }
        if list_of(suite) == "librdkafka" && std::env::var_os("CI").is_some() {
            let why = "skips itself in CI, where latency is not reliable";
            expected.left_out.insert(LATENCY_TEST.to_owned(), why.to_owned());
        }
        expected.passing.retain(|name| !expected.left_out.contains_key(name));
        Ok(expected)
    }

    fn read(suite: &str) -> Result<Self, String> {
        let text = std::fs::read_to_string(top().join(LIST)).map_err(|e| format!("{LIST}: {e}"))?;
        let table: toml::Table = text.parse().map_err(|error| format!("{LIST}: {error}"))?;
        let missing = |key: &str| format!("{LIST}: [{suite}] has no {key}");
        let table = table.get(suite).and_then(toml::Value::as_table).ok_or(missing("table"))?;
        let text = |key: &str| {
            let found = table.get(key).and_then(toml::Value::as_str).map(str::to_owned);
            found.ok_or_else(|| missing(key))
        };
        let passing = table.get("passing").and_then(toml::Value::as_array);
        let texts = |value: &toml::Value| value.as_str().map(str::to_owned);
        let map = |key: &str| -> BTreeMap<String, String> {
            let found = table.get(key).and_then(toml::Value::as_table);
            let pair = |(name, value): (&String, &toml::Value)| Some((name.clone(), texts(value)?));
            found.into_iter().flatten().filter_map(pair).collect()
        };
        Ok(Self {
            package: text("package")?,
            version: text("version")?,
            passing: passing.ok_or_else(|| missing("passing"))?.iter().filter_map(texts).collect(),
            left_out: map("left_out"),
            with: map("with"),
            secured: map("secured"),
        })
    }

    /// Compares the results, by test name, with the expectations. Fails if an expected test did not
    /// pass.
    fn compare_results(&self, suite: &str, results: &BTreeMap<String, bool>) -> Done {
        let passed = |name: &str| results.get(name).copied().unwrap_or(false);
        let lost: Vec<&String> = self.passing.iter().filter(|name| !passed(name)).collect();
        for (name, why) in &self.left_out {
            if passed(name) {
                println!("    passes now, move it in {LIST}: {name}");
            } else {
                println!("    left out: {name}: {why}");
            }
        }
        for (name, _) in results.iter().filter(|(name, passed)| {
            **passed && !self.passing.contains(name) && !self.left_out.contains_key(*name)
        }) {
            println!("    passes and is not listed: {name}");
        }
        let (good, all) = (self.passing.len() - lost.len(), self.passing.len());
        println!(
            "    {suite} ({} {}): {good} of {all} expected ones pass, {} left out",
            self.package,
            self.version,
            self.left_out.len()
        );
        if lost.is_empty() { Ok(()) } else { Err(format!("{suite}: failed: {lost:?}")) }
    }
}

/// Returns the franz-go version under test as a Go `package@version`.
pub(crate) fn franz_go() -> Result<String, String> {
    Expected::of("kgo").map(|kgo| format!("{}@v{}", kgo.package, kgo.version))
}

/// Returns the name of the suite's table in suites.toml.
fn list_of(suite: &str) -> &str {
    if suite == LIBRDKAFKA_CONSUMER { "librdkafka" } else { suite }
}

/// Runs a suite. If `only` is not empty, it runs only the tests whose name contains it.
pub(crate) fn run(suite: &str, only: &str) -> Done {
    println!("==> compat {suite}");
    if suite == "admission" {
        return crate::compat::oauth::compare_admission();
    }
    if suite == "oauth" {
        return crate::compat::oauth::run();
    }
    if suite == "secure" {
        return security::run();
    }
    if suite == "serializers" {
        return crate::compat::serializers::run();
    }
    if suite == "console" {
        return crate::compat::console::run();
    }
    if suite == "replicas" {
        return crate::compat::replicas::run(only);
    }
    if suite == "shadow" {
        return shadow::run();
    }
    if suite == "mixed" {
        return mixed_cluster::run(mixed_cluster::KILLS);
    }
    if suite == "tiered" {
        return mixed_cluster::run_tiered();
    }
    if suite == "java-groups" {
        return java_groups::run();
    }
    if suite == "controllers" {
        return mixed_cluster::run_under_weir();
    }
    if suite == "quorum" {
        return mixed_cluster::run_quorum();
    }
    let expected = Expected::of(suite)?;
    let home = top().join("target/compat").join(list_of(suite));
    std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    steps::build_released_packages(&["weir"])?;
    let data = home.join("data");
    let _ = std::fs::remove_dir_all(&data);
    let results = match suite {
        "librdkafka" => librdkafka(&expected, &home, &data, only, "classic"),
        LIBRDKAFKA_CONSUMER => librdkafka(&expected, &home, &data, only, "consumer"),
        "kgo" => franz_go::run(&expected.package, &suite_sources::of(suite)?, &data, only),
        "streams-smoke" => java_suites::streams_smoke(&home, &data, only),
        "log-compaction-tester" => java_suites::log_compaction(&home, &data, only),
        "connect" => connect::run(&home, &data, only),
        "java-tools" => java_tools::run(&home, &data, only, &expected.left_out),
        "kafka-python" => kafka_python(&expected, &home, &data, only),
        _ => crate_tests(&expected, &home, &data, only),
    };
    let _ = std::fs::remove_dir_all(&data);
    let results = results?;
    if only.is_empty() {
        return expected.compare_results(suite, &results);
    }
    let failed: Vec<_> = results.iter().filter(|(_, passed)| !**passed).collect();
    if failed.is_empty() { Ok(()) } else { Err(format!("{suite}: failed: {failed:?}")) }
}

/// Runs librdkafka's tests with its test runner.
fn librdkafka(
    expected: &Expected,
    home: &Path,
    data: &Path,
    only: &str,
    group_protocol: &str,
) -> Result<BTreeMap<String, bool>, String> {
    let source = suite_sources::librdkafka()?;
    // The Kafka version from which the tests infer the broker's features.
    let kafka_version = if group_protocol == "classic" { "3.9.0" } else { "4.0.0" };
    let tests = source.join("tests");
    at(&source, "make", &["-C", "tests", "test-runner", "-j2"])?;
    let weir = steps::program("weir");
    // One test uses Kafka's Java client as a second producer.
    let kafka = home.join("kafka");
    kafka::lay_out(&kafka)?;
    if !tests.join("java/TransactionProducerCli.class").exists() {
        let kafka = format!("KAFKA_PATH={}", kafka.display());
        at(&source, "make", &["-C", "tests/java", &kafka])?;
    }
    write_topics_script(&kafka.join("bin"), &weir)?;
    // The tests assume a three-broker cluster with a short cleaner backoff.
    let flags =
        "--num.partitions 4 --weir.clamp.replication.factor true --log.cleaner.backoff.ms 500";
    let flags: Vec<&str> = flags.split(' ').collect();
    let broker = weir::start_on(data, &flags)?;
    let start_with = |dir, flag| weir::start_on(&data.join(dir), &[&flags[..], &[flag]].concat());
    let strict = start_with("strict", "--auto.create.topics.enable=false")?;
    let without_fsync = start_with("without-fsync", "--weir.durability=os")?;
    let mut results = BTreeMap::new();
    for name in expected.attempts(only) {
        if results.get(name) == Some(&true) {
            continue;
        }
        let start = Instant::now();
        let with = expected.with.get(name).map_or("-L", String::as_str);
        let broker = if with.contains("noautocreate") { &strict } else { &broker };
        let broker = if name == LATENCY_TEST { &without_fsync } else { broker };
        let mut runner = Command::new("timeout");
        librdkafka_client::configure(&mut runner, home, &broker.address, "")?;
        let start_cluster =
            |name: &String| librdkafka_client::start_cluster(&mut runner, home, name);
        let cluster = expected.listener_of(name).map(start_cluster).transpose()?;
        // The runner frees the argument of `-V` at its exit, and aborts. The variable avoids that.
        let (version, with) = with.strip_prefix("-V ").map_or((kafka_version, with), |v| (v, "-L"));
        // Run each test in its own process, with a timeout.
        let output = runner
            .args(["-k", "5", "900", "./test-runner", "-p1", "-L"])
            .args(with.split(' '))
            .current_dir(&tests)
            .env("LD_LIBRARY_PATH", "../src:../src-cpp")
            .env("TEST_KAFKA_VERSION", version)
            .env("TEST_CONSUMER_GROUP_PROTOCOL", group_protocol)
            .envs(librdkafka_client::selection(name))
            .env("KAFKA_PATH", &kafka)
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("test-runner: {error}"))?;
        let bytes = [output.stdout, output.stderr].concat();
        let message = without_colours(&String::from_utf8_lossy(&bytes));
        let passed = expected.has_passed(name, output.status.success(), &message);
        let verdict = if passed { "pass" } else { "FAIL" };
        println!("    {verdict} {:>4} s {name}", start.elapsed().as_secs());
        let _ = std::fs::write(home.join(format!("{name}.log")), &message);
        cluster.map_or(Ok(()), SecuredCluster::stop)?;
        results.insert(name.clone(), passed);
    }
    [without_fsync, strict, broker].into_iter().try_for_each(weir::stop)?;
    Ok(results)
}

/// Writes a replacement for kafka-topics.sh, with which two tests create their topics.
fn write_topics_script(bin: &Path, weir: &Path) -> Done {
    let script =
        format!("#!/bin/sh\n{}\n", TOPICS_SCRIPT.replace("@weir@", &weir.display().to_string()));
    let created = std::fs::create_dir_all(bin)
        .and_then(|()| std::fs::write(bin.join("kafka-topics.sh"), script));
    created.map_err(|error| format!("{}: {error}", bin.display()))?;
    steps::make_executable(&bin.join("kafka-topics.sh"))
}

fn without_colours(text: &str) -> String {
    let mut parts = text.split("\u{1b}[");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |plain, part| plain + part.split_once('m').map_or(part, |(_, rest)| rest))
}

/// The subset of kafka-topics.sh that the suite uses.
const TOPICS_SCRIPT: &str = r#"topic= partitions=-1 verb= configs=
while [ $# -gt 0 ]; do
  case "$1" in
    --create|--alter|--delete) verb="${1#--}";;
    --bootstrap-server) WEIR_BOOTSTRAP_SERVER="$2"; export WEIR_BOOTSTRAP_SERVER; shift;;
    --topic) topic="$2"; shift;;
    --partitions) partitions="$2"; shift;;
    --config) configs="$configs --config $2"; shift;;
    --replication-factor) shift;;
  esac
  shift
done
case "$verb" in
  create) exec @weir@ topic create "$topic" --partitions "$partitions" $configs;;
  alter) exec @weir@ topic alter "$topic" --partitions "$partitions";;
  delete) exec @weir@ topic delete "$topic";;
esac
exit 2"#;

/// Runs kafka-python's integration tests from its source distribution.
fn kafka_python(
    expected: &Expected,
    home: &Path,
    data: &Path,
    only: &str,
) -> Result<BTreeMap<String, bool>, String> {
    let (python, source) = (python::PYTEST.interpreter()?, suite_sources::of("kafka-python")?);
    let listen = free_address();
    let args = [
        "--node.id=0",
        "--num.partitions=4",
        "--group.initial.rebalance.delay.ms=0",
        "--group.min.session.timeout.ms=100",
        &format!("--listen={listen}"),
        &format!("--advertised.listeners={listen}"),
    ];
    let broker = weir::start_on(data, &args)?;
    let is_secured = |name: &&String| expected.listener_of(name).is_some();
    let (secured, standalone): (Vec<_>, Vec<_>) =
        expected.passing.iter().filter(|name| name.contains(only)).partition(is_secured);
    let mut command = pytest(&python, &source);
    command.env("KAFKA_URI", format!("kafka://{}", broker.address));
    let mut results = run_pytest(command, &standalone, &home.join("pytest.log"))?;
    weir::stop(broker)?;
    if !secured.is_empty() {
        results.extend(run_pytest_secured(pytest(&python, &source), &secured, home)?);
    }
    Ok(results)
}

fn pytest(python: &str, source: &Path) -> Command {
    let mut command = Command::new("timeout");
    command
        .args(["-k", "5", "1200", python, "-B", "-m", "pytest", "-v", "-W", "ignore"])
        .args(["--timeout=90", "--timeout-method=signal", "--tb=short", "-p", "no:cacheprovider"])
        .current_dir(source)
        .env("KAFKA_VERSION", suite_sources::KAFKA_PYTHON_BROKER)
        .env("PYTHONPATH", format!(".:{}", top().join("scripts/tests").display()))
        .stdin(Stdio::null());
    command
}

fn run_pytest_secured(
    mut command: Command,
    tests: &[&String],
    home: &Path,
) -> Result<BTreeMap<String, bool>, String> {
    let cluster = SecuredCluster::start(home)?;
    // The TLS tests expect the CA certificate under this name.
    std::fs::copy(cluster.directory.join("ca.pem"), cluster.directory.join("ca-cert"))
        .map_err(|error| format!("{}: {error}", cluster.directory.display()))?;
    for listener in ["PLAINTEXT", "SSL", "SASL_PLAINTEXT"] {
        command.env(format!("CLUSTER_{listener}"), cluster.address(listener));
    }
    command
        .args(["-p", "secured_cluster_plugin"])
        .envs([("CLUSTER_USER", USER), ("CLUSTER_PASSWORD", PASSWORD)])
        .env("CLUSTER_DIRECTORY", &cluster.directory)
        .env("CLUSTER_PROGRAM", secured_cluster::program());
    let results = run_pytest(command, tests, &home.join("pytest-secured.log"))?;
    cluster.stop()?;
    Ok(results)
}

fn run_pytest(
    mut command: Command,
    tests: &[&String],
    log: &Path,
) -> Result<BTreeMap<String, bool>, String> {
    let mut results = BTreeMap::new();
    // Without test names, pytest would run every test.
    if tests.is_empty() {
        return Ok(results);
    }
    command.args(tests.iter().map(|name| format!("test/integration/{name}")));
    let output = command.output().map_err(|error| format!("pytest: {error}"))?;
    let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let _ = std::fs::write(log, &output);
    for &name in tests {
        let passed = output
            .lines()
            .any(|line| line.contains(&format!("/{name} ")) && line.contains("PASSED"));
        println!("    {} {name}", if passed { "pass" } else { "FAIL" });
        results.insert(name.clone(), passed);
    }
    Ok(results)
}

/// Runs the tests of a published Rust crate.
fn crate_tests(
    expected: &Expected,
    home: &Path,
    data: &Path,
    only: &str,
) -> Result<BTreeMap<String, bool>, String> {
    let source = suite_sources::of(&expected.package)?;
    // Some tests assume port 9092 and broker ID 0 regardless of their configuration.
    let args = [
        "--listen=127.0.0.1:9092",
        "--num.partitions=3",
        "--group.initial.rebalance.delay.ms=0",
        "--node.id=0",
        // rskafka's records are from 1970, so a retention check would delete them during a test.
        "--log.retention.check.interval.ms=86400000",
        // The rdkafka tests expect automatic topic creation, and the rskafka tests expect it to be
        // disabled.
        &format!("--auto.create.topics.enable={}", expected.package == "rdkafka"),
    ];
    let broker = weir::start_on(data, &args)?;
    let mut results = BTreeMap::new();
    let mut command = Command::new("cargo");
    command
        .args(["test", "--no-fail-fast", "--test", "*"])
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", home.join("target"))
        .env_remove("RUSTFLAGS")
        .env("KAFKA_HOST", &broker.address)
        .env("KAFKA_VERSION", "3.9.0")
        .env("TEST_INTEGRATION", "1")
        .env("TEST_BROKER_IMPL", "kafka")
        .env("KAFKA_CONNECT", &broker.address)
        .stdin(Stdio::null());
    let cluster =
        (!expected.secured.is_empty()).then(|| SecuredCluster::start(home)).transpose()?;
    command.envs(cluster.iter().map(|one| ("KAFKA_SASL_CONNECT", one.address("SASL_PLAINTEXT"))));
    command.args(["--", "--test-threads=1"]);
    if !only.is_empty() {
        command.arg(only);
    }
    let output = command.output().map_err(|error| format!("cargo: {error}"))?;
    let message = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    let _ = std::fs::write(home.join("test.log"), &message);
    for line in message.lines() {
        let Some((name, verdict)) =
            line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "))
        else {
            continue;
        };
        if verdict.starts_with("ok") || verdict.starts_with("FAILED") {
            results.insert(name.to_owned(), verdict.starts_with("ok"));
        }
    }
    cluster.map_or(Ok(()), SecuredCluster::stop)?;
    weir::stop(broker)?;
    Ok(results)
}
