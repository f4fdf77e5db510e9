//! OAUTHBEARER with real clients and a token server on loopback
//! (`engine/testing/system/compat/oauth.py`).

use crate::support::kafka;
use crate::support::steps::{self, Done, top, works};
use crate::tools::python;

fn python() -> Result<String, String> {
    if !works("openssl", &["version"]) {
        return Err("there is no openssl".to_owned());
    }
    python::CLIENTS.interpreter()
}

fn run_script(python: &str, name: &str, arguments: &[&str]) -> Done {
    steps::build_programs(&["weir"])?;
    let [script, weir] = [&format!("engine/testing/system/compat/{name}.py"), "target/debug/weir"]
        .map(|path| top().join(path).display().to_string());
    steps::run(python, &[&[&*script, &*weir], arguments].concat())
}

/// Tests OAUTHBEARER authentication of librdkafka against Weir. If a prerequisite is missing, it
/// adds the reason to `skipped` instead.
pub(crate) fn run_librdkafka_if_possible(skipped: &mut Vec<String>) -> Done {
    match python() {
        Ok(python) => run_script(&python, "oauth", &[]),
        Err(why) => {
            skipped.push(format!("OAUTHBEARER: {why}"));
            Ok(())
        }
    }
}

/// Runs librdkafka and Kafka's Java client against Weir, and then against Apache Kafka.
pub(crate) fn run() -> Done {
    let libs = kafka::libs_of(kafka::NEWEST)?;
    run_script(&python()?, "oauth", &[&libs.display().to_string()])
}

/// Presents the same OAuth tokens and certificate chains to Weir and Apache Kafka, and compares
/// which of them each broker accepts.
pub(crate) fn compare_admission() -> Done {
    let libs = kafka::libs_of(kafka::NEWEST)?;
    run_script(&python()?, "admission", &[&libs.display().to_string()])
}
