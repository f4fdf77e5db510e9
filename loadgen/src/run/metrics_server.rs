//! Serves the Prometheus metrics of a run in progress (`--metrics-listen`).

use crate::histogram::{Latency, PERCENTILES};
use crate::verdict::result::Sample;
use http::incoming::Received;
use http::server::{self, InvalidRequest, Options, Response, Status};
use runtime::socket::Listener;
use runtime::{names, spawn};
use std::cell::RefCell;
use std::fmt::Write as _;
use std::rc::Rc;

/// Serves the metrics as of the last complete second.
#[derive(Clone, Default)]
pub(crate) struct MetricsServer {
    text: Rc<RefCell<String>>,
}

impl MetricsServer {
    /// Serves the metrics on this address from now on.
    pub(crate) fn listen(&self, address: &str) -> Result<(), String> {
        let named = |why: String| format!("--metrics-listen {address}: {why}");
        let resolved = names::first_blocking(address).map_err(|error| named(error.to_string()))?;
        let listener = Listener::bind(resolved, false).map_err(|error| named(error.to_string()))?;
        let text = Rc::clone(&self.text);
        let respond = move |request| std::future::ready(respond(request, &text));
        spawn(async move { server::serve(&listener, Options::METRICS, respond).await });
        Ok(())
    }

    /// Renders the metrics after one second. `counts` holds the totals of sent, acknowledged,
    /// consumed and failed records.
    pub(crate) fn update(
        &self,
        sample: &Sample,
        counts: [u64; 4],
        produce: &Latency,
        e2e: &Latency,
    ) {
        let mut out = String::new();
        let head = |out: &mut String, name: &str, kind: &str, help: &str| {
            let _ = writeln!(out, "# HELP loadgen_{name} {help}\n# TYPE loadgen_{name} {kind}");
        };
        head(
            &mut out,
            "records_total",
            "counter",
            "Number of records by state, including warm-up.",
        );
        for (state, count) in ["sent", "acknowledged", "consumed", "failed"].iter().zip(counts) {
            let _ = writeln!(out, "loadgen_records_total{{state=\"{state}\"}} {count}");
        }
        head(
            &mut out,
            "planned_records_per_second",
            "gauge",
            "Current target rate. Absent with --rate max.",
        );
        if let Some(planned) = sample.planned_per_s {
            let _ = writeln!(out, "loadgen_planned_records_per_second {planned}");
        }
        head(
            &mut out,
            "measured_seconds",
            "gauge",
            "Seconds since the measurement started. Negative during warm-up.",
        );
        let _ = writeln!(out, "loadgen_measured_seconds {}", sample.at_s);
        head(
            &mut out,
            "latency_seconds",
            "summary",
            "Latency from the scheduled send time, since the measurement started.",
        );
        for (kind, latency) in [("produce", produce), ("end_to_end", e2e)] {
            for (_, percentile) in PERCENTILES {
                if let Some(ms) = latency.percentile_ms(percentile) {
                    let (quantile, seconds) = (percentile / 100.0, ms / 1000.0);
                    let _ = writeln!(
                        out,
                        "loadgen_latency_seconds{{kind=\"{kind}\",quantile=\"{quantile:.4}\"}} {seconds}"
                    );
                }
            }
            let _ = writeln!(
                out,
                "loadgen_latency_seconds_count{{kind=\"{kind}\"}} {}",
                latency.count()
            );
        }
        head(
            &mut out,
            "lag_records",
            "gauge",
            "Consumer lag: log end offsets minus the group's positions.",
        );
        for (group, lag) in sample.lag_records.iter().enumerate() {
            let _ = writeln!(out, "loadgen_lag_records{{group=\"{group}\"}} {lag}");
        }
        *self.text.borrow_mut() = out;
    }
}

/// Responds to an HTTP request. A GET or HEAD request for any path returns the metrics.
fn respond(request: Result<Received, InvalidRequest>, text: &RefCell<String>) -> Response {
    let (status, text) = match request.as_ref().map(|request| request.method.as_str()) {
        Ok("GET" | "HEAD") => (Status::Ok, text.borrow().clone()),
        Ok(_) => (
            Status::MethodNotAllowed,
            "Only GET and HEAD are supported.
"
            .to_owned(),
        ),
        Err(InvalidRequest::Malformed) => (
            Status::BadRequest,
            "The request is not HTTP/1.
"
            .to_owned(),
        ),
        Err(InvalidRequest::TooLarge) => (
            Status::HeadersTooLarge,
            "The request is too large.
"
            .to_owned(),
        ),
    };
    Response::metrics(status, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_server_accepts_head_and_rejects_post_and_oversized_requests() {
        let request = |method: &str| {
            let [method, path, query] = [method, "/", ""].map(str::to_owned);
            Ok(Received { method, path, query, headers: Default::default(), body: Vec::new() })
        };
        let requests = [request("HEAD"), request("POST"), Err(InvalidRequest::TooLarge)];
        let statuses = requests.map(|request| respond(request, &RefCell::default()).status);
        assert_eq!(statuses, [Status::Ok, Status::MethodNotAllowed, Status::HeadersTooLarge]);
    }
}
