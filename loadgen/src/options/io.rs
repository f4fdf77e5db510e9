//! The option `--io`: the I/O back end of loadgen and of its embedded broker.

use runtime::io_backend::{self, IoBackend, IoChoice};

/// The environment variable that selects the I/O back end. Commands without an `--io` flag, such as
/// `agent` and `record`, read only this variable.
pub(crate) const VARIABLE: &str = "LOADGEN_IO";

/// The I/O back end that the environment variable `LOADGEN_IO` selects, if it is set.
pub(crate) fn from_environment() -> Result<Option<IoChoice>, String> {
    let Some(text) = std::env::var_os(VARIABLE) else { return Ok(None) };
    let choice = text.to_string_lossy().parse();
    choice.map(Some).map_err(|why| format!("{VARIABLE}={text:?}: {why}"))
}

/// The I/O back end (io_uring or epoll) of a run's producers and consumers. Runs in one process may
/// use different back ends.
pub(crate) fn backend_of(choice: Option<IoChoice>) -> IoBackend {
    match choice {
        Some(IoChoice::Uring) => IoBackend::Uring,
        Some(IoChoice::Epoll) => IoBackend::Epoll,
        Some(IoChoice::Auto) | None => io_backend::selected(),
    }
}

/// Converts the `--io` choice to the argument of `Runtime::new`. With `auto`, a thread that cannot
/// set up io_uring uses epoll.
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

/// Serializes the `--io` choice for a result file, as the text that the flag accepts.
pub(crate) fn serialize<S: serde::Serializer>(
    choice: &Option<IoChoice>,
    to: S,
) -> Result<S::Ok, S::Error> {
    serde::Serialize::serialize(&choice.map(IoChoice::name), to)
}
