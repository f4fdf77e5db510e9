//! Compares `weir consume` with Confluent's deserializers, on records from Confluent's serializers
//! (`engine/testing/system/compat/serializers.py`).

use crate::support::steps::{self, Done, top};
use crate::support::weir;
use crate::tools::python;

const SCRIPT: &str = "engine/testing/system/compat/serializers.py";
/// Names a Python interpreter that has Karapace, which xtask does not install.
const KARAPACE: &str = "WEIR_KARAPACE";

/// Runs the comparison with a stub of a registry, and then with Karapace on Weir.
pub(crate) fn run() -> Done {
    let python = python::SERIALIZERS.interpreter()?;
    steps::build_programs(&["weir"])?;
    let program = top().join("target/debug/weir");
    let listen = format!("--listen={}", testkit::free_address());
    let broker = weir::start_fresh(&program, "serializers", &[&listen])?;
    let (program, karapace) = (program.display().to_string(), std::env::var(KARAPACE).ok());
    if karapace.is_none() {
        println!("    skipped: a real registry: set {KARAPACE} to a Python that has Karapace");
    }
    let mut arguments = vec!["-B", SCRIPT, &program, &broker.address];
    arguments.extend(karapace.as_deref());
    steps::run(&python, &arguments)
}
