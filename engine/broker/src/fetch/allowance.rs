//! Divides the size limit of a fetch response among the shards that own its partitions.
//!
//! In the first round every shard gets an equal allowance, which is enough for a consumer that
//! keeps up. A shard that has more records reads nothing and reports its demand. The second round
//! divides among those shards what the others have left.

/// The byte limit and options with which the shard that received a fetch has another shard read its
/// partitions.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    pub(crate) bytes_max: usize,
    /// Whether `bytes_max` is only the shard's equal portion of the response size. If it may
    /// be too small, the shard reports how many bytes it needs instead of reading.
    pub(crate) is_provisional: bool,
    /// Whether the shard registers the fetch as a waiter with the partitions that have no more
    /// records.
    pub(crate) wait: bool,
    /// The consumer's session that idle partitions notify of their next change, if any.
    pub(crate) session: Option<i32>,
}

/// Returns the highest byte limit per shard at which the `demands` (the bytes that each shard could
/// return) fit into `bytes`. A demand below the limit leaves the difference to the others.
pub(crate) fn fair_limit(bytes: usize, demands: &(impl Iterator<Item = usize> + Clone)) -> usize {
    let mut limit = 0;
    loop {
        let met: usize = demands.clone().filter(|demand| *demand <= limit).sum();
        let unmet = demands.clone().filter(|demand| *demand > limit).count();
        match bytes.saturating_sub(met).checked_div(unmet) {
            Some(higher) if higher > limit => limit = higher,
            _ => return limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_bytes_are_divided_fairly_among_shards_and_none_gets_more_than_it_needs() {
        let allowances = |bytes, demands: [usize; 4]| {
            let limit = fair_limit(bytes, &demands.into_iter());
            demands.map(|demand| demand.min(limit))
        };
        assert_eq!(allowances(100, [0, 0, 500, 0]), [0, 0, 100, 0]);
        assert_eq!(allowances(100, [90, 90, 90, 90]), [25; 4]);
        assert_eq!(allowances(100, [10, 28, 90, 500]), [10, 28, 31, 31]);
        assert_eq!(allowances(100, [10, 60, 0, 20]), [10, 60, 0, 20]);
        assert_eq!(allowances(0, [10, 60, 0, 20]), [0; 4]);
    }
}
