//! Expires producers by monotonic time. A jump of the wall clock would otherwise expire a producer
//! that is about to retry, and its batch would be stored twice.

use model::ProducerId;
use partition::{ProducerDescription, Producers};
use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;

/// A producer stays for this time after its state was loaded, whatever its stored time says.
const AFTER_LOAD_MS_MIN: i64 = 600_000;

/// Since when each producer of a partition has been seen unchanged.
#[derive(Clone)]
pub(crate) struct IdleProducers {
    /// The monotonic time and the wall-clock time at which the state was loaded.
    loaded_at: (Nanos, i64),
    seen: BTreeMap<ProducerId, (ProducerDescription, Nanos)>,
}

impl Default for IdleProducers {
    fn default() -> Self {
        Self { loaded_at: (clock::now(), clock::unix_ms()), seen: BTreeMap::new() }
    }
}

impl IdleProducers {
    /// Expires the producers that the calls so far have seen unchanged for `expiration_ms`.
    pub(crate) fn expire(&mut self, producers: &mut Producers, now: Nanos, expiration_ms: i64) {
        let (loaded_at, loaded_ms) = self.loaded_at;
        let is_first = self.seen.is_empty();
        let observe = |one: ProducerDescription| {
            let known = self.seen.get(&one.producer.id).filter(|(before, _)| *before == one);
            let new = if is_first && one.last_ms < loaded_ms { loaded_at } else { now };
            (one.producer.id, (one, known.map_or(new, |(_, since)| *since)))
        };
        self.seen = producers.iter().map(observe).collect();
        producers.expire_if(|id, last_ms| {
            let since = self.seen[&id].1;
            let seen_ms = (now.since(since) / 1_000_000) as i64;
            let stored_ms = if since == loaded_at { loaded_ms.saturating_sub(last_ms) } else { 0 };
            seen_ms
                >= expiration_ms.saturating_sub(stored_ms).max(AFTER_LOAD_MS_MIN.min(expiration_ms))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, Compression, Offset, Producer, RecordBatch};

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn only_monotonic_time_and_the_time_before_the_load_expire_a_producer() {
        let (mut producers, mut builder) = (Producers::default(), BatchBuilder::default());
        let mut write = |producers: &mut Producers, id, wall_hour| {
            builder.begin(0);
            builder.set_producer(Producer { id: ProducerId(id), epoch: 0 }, 0, false);
            builder.push(0, None, None, &[]);
            let (batch, _) = RecordBatch::split_first(builder.finish(Compression::None)).unwrap();
            producers.on_batch(batch, Offset(id), wall_hour * HOUR_MS);
            producers.on_written(Offset(id + 1));
        };
        let mut idle =
            IdleProducers { loaded_at: (Nanos(0), 100 * HOUR_MS), seen: BTreeMap::new() };
        let mut left_at = |producers: &mut Producers, hour: u64| {
            idle.expire(producers, Nanos(hour * HOUR_MS as u64 * 1_000_000), 24 * HOUR_MS);
            Vec::from_iter(producers.iter().map(|one| one.producer.id.0))
        };
        write(&mut producers, 0, 80);
        write(&mut producers, 1, 100);
        assert_eq!(left_at(&mut producers, 1), [0, 1]);
        // The wall clock is set back, and then far ahead.
        write(&mut producers, 2, 0);
        write(&mut producers, 3, 1000);
        assert_eq!(left_at(&mut producers, 4), [1, 2, 3]);
        assert_eq!(left_at(&mut producers, 25), [2, 3]);
        assert!(left_at(&mut producers, 28).is_empty());
    }
}
