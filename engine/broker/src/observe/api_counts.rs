//! Errors and latency by API. Any thread can read them, and counting allocates nothing.

use crate::observe::metrics::put_header;
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use wire::ApiKey;
use wire::api_key::APIS;
use wire::messages::Message;

const KEYS: usize = APIS[APIS.len() - 1].key as usize + 1;
/// The number of error counters per API. Error codes are consecutive from -1, so a code plus one is
/// its index.
const CODES: usize = ErrorCode::ALL.len();
/// The upper bounds of the latency buckets, in microseconds.
const BOUNDS_US: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// The latencies of one API on one shard. Only that shard writes them.
#[derive(Default)]
struct Latencies {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_ns: AtomicU64,
}

/// The errors of the broker, which are rare enough to share, and the latencies of each shard.
pub(crate) struct ApiCounts {
    errors: Vec<AtomicU64>,
    failed: Vec<AtomicU64>,
    latencies: Vec<Latencies>,
}

fn zeroed<T: Default>(count: usize) -> Vec<T> {
    std::iter::repeat_with(T::default).take(count).collect()
}

impl ApiCounts {
    pub(crate) fn new(shards: usize) -> Self {
        let latencies = zeroed(shards * KEYS);
        Self { errors: zeroed(KEYS * CODES), failed: zeroed(KEYS), latencies }
    }

    /// Counts an error code of a response, and returns whether it is an error. A code that is newer
    /// than the table counts as `UNKNOWN_SERVER_ERROR`.
    pub(crate) fn on_code(&self, key: ApiKey, code: i16) -> bool {
        if code != 0 {
            let index = usize::try_from(i32::from(code) + 1).ok().filter(|index| *index < CODES);
            self.errors[key as usize * CODES + index.unwrap_or(0)].fetch_add(1, Relaxed);
        }
        code != 0
    }

    /// Counts a request whose response has an error, or that closed its connection.
    pub(crate) fn on_failure(&self, key: ApiKey) {
        self.failed[key as usize].fetch_add(1, Relaxed);
    }

    /// Counts the errors of a response.
    pub(crate) fn on_response<M: Message>(&self, response: &M) {
        let mut has_failed = false;
        response.visit_error_codes(&mut |code| has_failed |= self.on_code(M::KEY, code));
        if has_failed {
            self.on_failure(M::KEY);
        }
    }

    /// Counts a request that `shard` has worked on from `started` until now.
    pub(crate) fn on_completed(&self, shard: usize, key: ApiKey, started: Nanos) {
        let (ns, latencies) =
            (clock::now().since(started), &self.latencies[shard * KEYS + key as usize]);
        let add = |counter: &AtomicU64, more| counter.store(counter.load(Relaxed) + more, Relaxed);
        add(&latencies.buckets[BOUNDS_US.partition_point(|bound| bound * 1000 < ns)], 1);
        add(&latencies.sum_ns, ns);
    }

    pub(crate) fn put(&self, out: &mut String) {
        put_header(out, "weir_requests_failed_total");
        for api in APIS {
            let count = self.failed[api.key as usize].load(Relaxed);
            let _ = writeln!(out, "weir_requests_failed_total{{api=\"{}\"}} {count}", api.name);
        }
        put_header(out, "weir_request_errors_total");
        for api in APIS {
            let counts =
                self.errors[api.key as usize * CODES..].iter().map(|one| one.load(Relaxed));
            for (error, count) in ErrorCode::ALL.iter().zip(counts).filter(|(_, count)| *count > 0)
            {
                let labels = format!("api=\"{}\",error=\"{}\"", api.name, error.name());
                let _ = writeln!(out, "weir_request_errors_total{{{labels}}} {count}");
            }
        }
        put_header(out, "weir_request_seconds");
        APIS.iter().for_each(|api| self.put_latencies(api.key, out));
    }

    /// Writes an API's latency histogram in Prometheus format. Produce and Fetch always have one,
    /// and other APIs have one after their first request.
    fn put_latencies(&self, key: ApiKey, out: &mut String) {
        let shards = || self.latencies.iter().skip(key as usize).step_by(KEYS);
        let buckets: [u64; BOUNDS_US.len() + 1] =
            std::array::from_fn(|at| shards().map(|one| one.buckets[at].load(Relaxed)).sum());
        if buckets == [0; _] && !matches!(key, ApiKey::Produce | ApiKey::Fetch) {
            return;
        }
        let (api, mut count) = (key.api().name, 0);
        for (at, in_bucket) in buckets.into_iter().enumerate() {
            count += in_bucket;
            let bound =
                BOUNDS_US.get(at).map_or("+Inf".to_owned(), |us| (*us as f64 / 1e6).to_string());
            let _ = writeln!(
                out,
                "weir_request_seconds_bucket{{api=\"{api}\",le=\"{bound}\"}} {count}"
            );
        }
        let sum_s = shards().map(|one| one.sum_ns.load(Relaxed)).sum::<u64>() as f64 / 1e9;
        let _ = writeln!(out, "weir_request_seconds_sum{{api=\"{api}\"}} {sum_s}");
        let _ = writeln!(out, "weir_request_seconds_count{{api=\"{api}\"}} {count}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::messages::{
        ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
    };

    #[test]
    fn each_partition_error_in_a_response_is_counted_and_the_request_counts_as_failed_once() {
        let counts = ApiCounts::new(2);
        let partition =
            |error_code| ListOffsetsPartitionResponse { error_code, ..Default::default() };
        let partitions = [0, 3, 3, 30_000, -7].map(partition).to_vec();
        let topics = vec![ListOffsetsTopicResponse { name: "t".to_owned(), partitions }];
        counts.on_response(&ListOffsetsResponse { topics, ..Default::default() });
        counts.on_response(&ListOffsetsResponse::default());
        for api in APIS {
            (0..2).for_each(|shard| counts.on_completed(shard, api.key, clock::now()));
        }
        let mut page = String::new();
        counts.put(&mut page);
        for line in [
            "weir_requests_failed_total{api=\"ListOffsets\"} 1\n",
            "errors_total{api=\"ListOffsets\",error=\"UNKNOWN_TOPIC_OR_PARTITION\"} 2\n",
            "errors_total{api=\"ListOffsets\",error=\"UNKNOWN_SERVER_ERROR\"} 2\n",
        ] {
            assert!(page.contains(line), "{line}{page}");
        }
        assert_eq!(page.matches("le=\"+Inf\"} 2\n").count(), APIS.len());
    }
}
