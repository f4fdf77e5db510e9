//! `cargo xtask fidelity`: compares loadgen's clients with real Kafka clients, behind proxies that
//! delay and count their requests.

use crate::support::kafka;
use crate::support::steps::{self, Done};
use crate::tools::python;

/// Compares loadgen's producer with librdkafka's. `with_java` adds Kafka's Java producer, and
/// compares the whole traffic with that of the Java producer and consumer.
pub(crate) fn run(with_java: bool) -> Done {
    steps::build_programs(&["weir", "loadgen"])?;
    let libs = with_java.then(|| kafka::libs_of(kafka::NEWEST)).transpose()?;
    let env = libs.as_deref().map(|libs| ("KAFKA_LIBS", libs));
    let scripts = ["fidelity"].into_iter().chain(with_java.then_some("traffic"));
    let mut scripts = scripts.map(|name| format!("loadgen/tests/fidelity/{name}.py"));
    match python::CLIENTS.interpreter() {
        Ok(python) => scripts
            .try_for_each(|script| steps::run_with_env(&python, &["-B", &script], env.as_slice())),
        Err(why) => steps::skip_all(&format!("the comparison with real clients: {why}")),
    }
}
