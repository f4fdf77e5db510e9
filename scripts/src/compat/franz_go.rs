//! Runs the test suite of franz-go's `kgo` client, which covers groups, transactions and
//! rebalances.

use crate::compat::secured_cluster::{PASSWORD, SecuredCluster, USER};
use crate::support::steps;
use crate::support::weir;
use crate::tools::install;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use testkit::Command;

/// The prefix of the tests that skip themselves without a SCRAM listener.
const SCRAM_TESTS: &str = "TestSCRAMAuth";
const GROUPS: [&str; 3] = ["TestGroupETL/", "TestGroupSimple/", "TestTxnEtl/"];

/// Builds `testing/system/compat/witness.go` with franz-go, as `package@version`; returns the
/// program.
pub(crate) fn build_witness(package: &str) -> Result<String, String> {
    let home = steps::top().join("target/compat/witness");
    let source = steps::top().join("engine/testing/system/compat/witness.go");
    let text = steps::read(&source)?;
    install::once(&home, &format!("{package}\n{text}"), || {
        steps::write(&home.join("witness.go"), &text)?;
        steps::write(&home.join("go.mod"), "module witness\n\ngo 1.27\n")?;
        install::download(&home, "go", &["get", package])?;
        install::download(&home, "go", &["build"])
    })?;
    Ok(home.join("witness").display().to_string())
}

/// Runs the suite and returns whether each test passed, by name. Skipped tests are omitted.
pub(crate) fn run(
    package: &str,
    home: &Path,
    data: &Path,
    only: &str,
) -> Result<BTreeMap<String, bool>, String> {
    if !steps::works("go", &["version"]) {
        return Err("kgo's tests need Go; install it".to_owned());
    }
    let go = |args: &[&str], env: &[(&str, &str)]| {
        let output = Command::new("go")
            .args(args)
            .current_dir(home)
            .env("GOPROXY", "off")
            .envs(env.iter().copied())
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("go: {error}"))?;
        let message = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok::<_, String>((message, String::from_utf8_lossy(&output.stderr).into_owned()))
    };
    // The suite creates topics with replication factor 3 by default.
    let args = ["--weir.clamp.replication.factor=true", "--group.initial.rebalance.delay.ms=0"];
    let broker = weir::start_on(data, &args)?;
    let pattern = if only.is_empty() { "." } else { only };
    let test = ["test", "-count=1", "-timeout=900s", "-json", "-run", pattern, package];
    let (mut message, mut errors) = go(&test, &[("KGO_SEEDS", &broker.address)])?;
    if SCRAM_TESTS.contains(only) || only.starts_with(SCRAM_TESTS) {
        let cluster = SecuredCluster::start(home)?;
        let (address, credentials) =
            (cluster.address("SASL_PLAINTEXT"), format!("{USER}:{PASSWORD}"));
        let env = [
            ("KGO_SEEDS", address),
            ("KGO_TEST_SCRAM_SEEDS", address),
            ("KGO_TEST_SCRAM", &credentials),
        ];
        let (events, stderr) =
            go(&["test", "-count=1", "-json", "-run", SCRAM_TESTS, package], &env)?;
        message += &events;
        errors += &stderr;
        cluster.stop()?;
    }
    let _ = std::fs::write(home.join("test.log"), message.clone() + &errors);
    weir::stop(broker)?;
    let mut results = BTreeMap::new();
    for line in message.lines() {
        let Ok(event) = serde_json::from_str::<serde_json::Value>(line) else { continue };
        let Some(name) = event["Test"].as_str() else { continue };
        // Count only the subtests of group tests. Hundreds of other subtests never contact the
        // broker.
        if name.contains('/') && !GROUPS.iter().any(|group| name.starts_with(group)) {
            continue;
        }
        match event["Action"].as_str() {
            Some("pass") => drop(results.insert(name.to_owned(), true)),
            Some("fail") => drop(results.insert(name.to_owned(), false)),
            _ => {}
        }
    }
    if results.is_empty() {
        return Err(format!("kgo's tests did not run; see {}/test.log", home.display()));
    }
    Ok(results)
}
