//! `compat console`: the web console in Chromium, on Weir and on Apache Kafka with TLS and SASL
//! (`engine/testing/system/process/console`).

use crate::compat::differential::run_test;
use crate::compat::security::{self, Listeners};
use crate::support::steps::{self, Done};

/// The tests that run on any broker.
const JOURNEYS: &str = "console::journeys::";

pub(crate) fn run() -> Done {
    if !steps::works("chromium", &["--version"]) {
        return Err("the tests of the console need chromium; install it".to_owned());
    }
    println!("    Weir without TLS");
    for filter in ["console::access::", "console::evidence::", JOURNEYS] {
        run_test(filter, &[])?;
    }
    let home = security::prepared()?;
    let journeys = |at: &Listeners| {
        let file = home.join("console.properties");
        steps::write(&file, &security::scram_over_tls(&home))?;
        // The tests share the broker, and one of them counts its topics.
        let variables = [
            format!("WEIR_SECURED={},{}", at.sasl, file.display()),
            "RUST_TEST_THREADS=1".to_owned(),
        ];
        run_test(JOURNEYS, &variables)
    };
    security::with_weir(&home, journeys)?;
    security::with_kafka(&home, journeys)
}
