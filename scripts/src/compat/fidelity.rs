//! `cargo xtask fidelity`: compares loadgen's producer with those of real Kafka clients, on a
//! connection with added network delay.

use crate::support::kafka;
use crate::support::steps::{self, Done};
use crate::tools::python;

/// Compares loadgen's producer with librdkafka's, and with that of Kafka's Java client if
/// `with_java`.
pub(crate) fn run(with_java: bool) -> Done {
    steps::build_programs(&["weir", "loadgen"])?;
    let libs = with_java.then(|| kafka::libs_of(kafka::NEWEST)).transpose()?;
    let env = libs.as_deref().map(|libs| ("KAFKA_LIBS", libs));
    match python::CLIENTS.interpreter() {
        Ok(python) => steps::run_with_env(
            &python,
            &["-B", "loadgen/tests/fidelity/fidelity.py"],
            env.as_slice(),
        ),
        Err(why) => {
            println!("    skipped: the comparison with real clients: {why}");
            Ok(())
        }
    }
}
