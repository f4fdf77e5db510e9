//! The option `--io`: the I/O back end of loadgen and of its embedded broker.

use runtime::io_backend::{self, IoBackend, IoChoice};

/// Commands without the options of a run, such as `agent` and `record`, read only this variable.
pub(crate) const VARIABLE: &str = "LOADGEN_IO";

/// The choice that the environment makes.
pub(crate) fn from_environment() -> Result<Option<IoChoice>, String> {
    let Some(text) = std::env::var_os(VARIABLE) else { return Ok(None) };
    let choice = text.to_string_lossy().parse();
    choice.map(Some).map_err(|why| format!("{VARIABLE}={text:?}: {why}"))
}

/// The back end of a run's producers and consumers. Runs of one process may differ in it.
pub(crate) fn backend_of(choice: Option<IoChoice>) -> IoBackend {
    match choice {
        Some(IoChoice::Uring) => IoBackend::Uring,
        Some(IoChoice::Epoll) => IoBackend::Epoll,
        Some(IoChoice::Auto) | None => io_backend::selected(),
    }
}

/// The same, as the argument of `Runtime::new`. With `auto`, a thread that gets no ring uses epoll.
pub(crate) fn io_of(choice: Option<IoChoice>) -> runtime::Io {
    match choice {
        Some(IoChoice::Auto) | None => runtime::Io::Host,
        explicit => backend_of(explicit).into(),
    }
}

/// The message for a back end that cannot be set up.
pub(crate) fn explain(error: &runtime::RuntimeError) -> String {
    match error {
        runtime::RuntimeError::UringDenied(_) => {
            format!("--io uring, but {error}, or pass --io auto to use epoll")
        }
        _ => error.to_string(),
    }
}

/// Writes the option to a result as its flag takes it.
pub(crate) fn serialize<S: serde::Serializer>(
    choice: &Option<IoChoice>,
    to: S,
) -> Result<S::Ok, S::Error> {
    serde::Serialize::serialize(&choice.map(IoChoice::name), to)
}
