//! Formats, joins and prints the errors of admin commands.

use client::Cluster;
use model::ErrorCode;
use model::text::{Secrets, printable};
use std::io::Write;
use std::process::ExitCode;
use std::sync::LazyLock;
use wire::messages::Message;

/// Separates the failures within one error. It is random so that no name can contain it.
static SEPARATOR: LazyLock<String> = LazyLock::new(|| format!("\n{:x}\n", runtime::random::seed()));

/// Explains, once, why `produce` or `consume` is slow.
pub(super) const THROTTLED: &str =
    "a broker is throttling this client because it exceeds a quota; see `weir quota effective`";

/// Formats an error as its subject, Kafka's error name, and the broker's message or the standard
/// description.
pub(super) fn format_error(what: &str, code: i16, reported: Option<&str>) -> String {
    let error = ErrorCode::from_code(code);
    let message =
        reported.filter(|reported| !reported.is_empty()).unwrap_or_else(|| error.meaning());
    format!("{what}: {} ({message})", error.name())
}

/// Returns `Ok` if there are no failures, and otherwise joins them into one error.
pub(super) fn join_failures(failures: Vec<String>) -> Result<(), String> {
    if failures.is_empty() { Ok(()) } else { Err(failures.join(&SEPARATOR)) }
}

/// As `join_failures`, for the checks that a command makes before its first change.
pub(super) fn unchanged_if_any(mut failures: Vec<String>) -> Result<(), String> {
    if !failures.is_empty() {
        failures.push("nothing was changed".to_owned());
    }
    join_failures(failures)
}

/// Splits an error into the failures that [`join_failures`] joined, to print each on its own line.
pub(super) fn split(error: &str) -> impl Iterator<Item = &str> {
    error.split(SEPARATOR.as_str())
}

/// Prints one line on standard error, while the command continues.
pub(super) fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "weir: {}", printable(line));
}

/// A message as one printable line, without the secrets of the command line. A broker may quote the
/// value of a setting that it rejects.
pub(super) fn redacted_line(message: &str) -> String {
    static SECRETS: LazyLock<Secrets> = LazyLock::new(|| {
        let variables = ["WEIR_BOOTSTRAP_SERVER", "WEIR_SCHEMA_REGISTRY"].map(std::env::var_os);
        Secrets::of(std::env::args_os().chain(variables.into_iter().flatten()))
    });
    printable(&SECRETS.redact(message)).into_owned()
}

/// Prints each failure on standard error, without secrets, and returns exit code 1.
pub fn failed(why: &str) -> ExitCode {
    for failure in split(why) {
        let _ = writeln!(std::io::stderr(), "weir: {}", redacted_line(failure));
    }
    ExitCode::FAILURE
}

/// Sends a request to every broker. Returns the responses with their brokers' IDs, and a failure
/// that names each broker without one.
pub(super) async fn ask_every_broker<Q: Message, A: Message>(
    cluster: &mut Cluster,
    request: &Q,
) -> (Vec<(i32, A)>, Vec<String>) {
    let (mut responses, mut failures) = (Vec::new(), Vec::new());
    for (node, result) in cluster.request_all(request).await {
        match result {
            Ok(response) => responses.push((node.id, response)),
            Err(why) => failures.push(format!(
                "broker {} at {} is missing from the result: {why}",
                node.id, node.address
            )),
        }
    }
    (responses, failures)
}
