//! Path: hot. Encodes a ShareFetch response without copying its records.

use crate::ApiKey;
use crate::messages::{ShareFetchPartitionResponse, ShareFetchResponse};
use crate::primitives::{Field, Version, put_count, put_no_tags};

/// Appends the response body without its records. `records_bytes` yields the size of each
/// partition's records, and `mark_records` receives the position in `out` at which they must be
/// inserted.
pub fn put_share_fetch_response(
    out: &mut Vec<u8>,
    version: i16,
    response: &ShareFetchResponse,
    records_bytes: impl IntoIterator<Item = usize>,
    mut mark_records: impl FnMut(usize),
) {
    let mut records_bytes = records_bytes.into_iter();
    let version = Version { number: version, flexible: ApiKey::ShareFetch.is_flexible(version) };
    response.throttle_time_ms.write(out, version);
    response.error_code.write(out, version);
    response.error_message.write(out, version);
    response.acquisition_lock_timeout_ms.write(out, version);
    put_count(out, Some(response.responses.len()), version.flexible);
    for topic in &response.responses {
        topic.topic_id.write(out, version);
        put_count(out, Some(topic.partitions.len()), version.flexible);
        for partition in &topic.partitions {
            let bytes = records_bytes.next().expect("one size for each partition");
            put_partition(out, version, partition, bytes, &mut mark_records);
        }
        put_no_tags(out, version.flexible);
    }
    response.node_endpoints.write(out, version);
    put_no_tags(out, version.flexible);
}

fn put_partition(
    out: &mut Vec<u8>,
    version: Version,
    partition: &ShareFetchPartitionResponse,
    records_bytes: usize,
    mark_records: &mut impl FnMut(usize),
) {
    partition.partition_index.write(out, version);
    partition.error_code.write(out, version);
    partition.error_message.write(out, version);
    partition.acknowledge_error_code.write(out, version);
    partition.acknowledge_error_message.write(out, version);
    partition.current_leader.write(out, version);
    put_count(out, Some(records_bytes), version.flexible);
    mark_records(out.len());
    partition.acquired_records.write(out, version);
    put_no_tags(out, version.flexible);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::Message;

    #[test]
    fn spliced_records_match_the_fully_encoded_response() {
        for seed in 0..200u64 {
            let mut state = seed | 1;
            let mut random = || {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                state >> 29
            };
            let version = Version { number: 2, flexible: true };
            let whole = ShareFetchResponse::sample(&mut random, version);
            let mut expected = Vec::new();
            whole.encode(&mut expected, 2);
            let (mut without, mut records) = (whole, Vec::new());
            for partition in without.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                records.push(std::mem::take(&mut partition.records));
            }
            let (mut out, mut cuts) = (Vec::new(), Vec::new());
            let bytes = records.iter().map(Vec::len);
            put_share_fetch_response(&mut out, 2, &without, bytes, |at| cuts.push(at));
            for (at, records) in cuts.into_iter().zip(records).rev() {
                out.splice(at..at, records);
            }
            assert_eq!(out, expected, "seed {seed}");
        }
    }
}
