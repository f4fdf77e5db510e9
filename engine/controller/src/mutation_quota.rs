//! Enforces `controller_mutation_rate` (KIP-599) with a token bucket for each quota entity.
//!
//! A mutation is one created or deleted partition. A bucket admits a topic of any size while its
//! balance is not negative, so that a topic larger than the burst can still be created.

use auth::Identity;
use metadata::changes::Refusal;
use metadata::quotas::{QuotaKind, Quotas};
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use wire::ApiKey;

/// Clients choose their ids, so the number of buckets needs a limit.
const BUCKETS_MAX: usize = 10_000;

/// The client on whose behalf the controller decides a request.
#[derive(Clone)]
pub struct Requester {
    /// The client's principal and address.
    pub identity: Identity,
    /// The client id in the header of the client's request.
    pub client_id: String,
    /// Whether a mutation above the quota is rejected. Otherwise it only delays the client.
    is_strict: bool,
}

impl Requester {
    /// The sender of a request. Automatic topic creation by any other API is strict, as in Kafka.
    #[must_use]
    pub fn new(identity: Identity, client_id: String, key: ApiKey, version: i16) -> Self {
        // Older versions do not define THROTTLING_QUOTA_EXCEEDED.
        let strict_since = match key {
            ApiKey::CreateTopics => 6,
            ApiKey::DeleteTopics => 5,
            ApiKey::CreatePartitions => 3,
            _ => 0,
        };
        Self { identity, client_id, is_strict: version >= strict_since }
    }
}

/// The hashes of an entity's user and client id. A name can have 32 KiB, and a hash has a fixed
/// size.
type EntityKey = [Option<u64>; 2];

struct Bucket {
    /// The balance at `updated_ms`, in partitions.
    tokens: f64,
    updated_ms: u64,
    /// From this time on, the bucket equals a new one and can be dropped.
    full_at_ms: u64,
}

/// The buckets that are not full. They are not metadata, so a new active controller has none.
#[derive(Default)]
pub struct MutationBuckets {
    by_entity: BTreeMap<EntityKey, Bucket>,
    /// The same buckets, in the order in which they become full.
    by_full_at: BTreeSet<(u64, EntityKey)>,
}

impl MutationBuckets {
    /// The balance of the bucket that a request is charged to.
    fn tokens(&self, charge: &Charge) -> f64 {
        self.by_entity.get(&charge.entity).map_or(charge.burst, |bucket| {
            let elapsed_s = charge.now_ms.saturating_sub(bucket.updated_ms) as f64 / 1000.0;
            (bucket.tokens + elapsed_s * charge.rate).min(charge.burst)
        })
    }

    /// Stores a balance. A full table drops the bucket that is closest to being full, so that a
    /// flood of new client ids does not cancel a large debt.
    fn set_tokens(&mut self, charge: &Charge, tokens: f64) {
        let Charge { entity, now_ms, .. } = *charge;
        let full_at_ms = now_ms.saturating_add(charge.refill_ms(charge.burst - tokens));
        let bucket = Bucket { tokens, updated_ms: now_ms, full_at_ms };
        if let Some(previous) = self.by_entity.insert(entity, bucket) {
            self.by_full_at.remove(&(previous.full_at_ms, entity));
        }
        self.by_full_at.insert((full_at_ms, entity));
        while let Some(&(full_at_ms, first)) = self.by_full_at.first()
            && (full_at_ms <= now_ms || self.by_entity.len() > BUCKETS_MAX)
        {
            self.by_full_at.pop_first();
            self.by_entity.remove(&first);
        }
        assert_eq!(self.by_entity.len(), self.by_full_at.len(), "both index the same buckets");
    }
}

/// The quota of the request in progress.
struct Charge {
    entity: EntityKey,
    /// Partitions per second.
    rate: f64,
    /// The capacity of the bucket, in partitions.
    burst: f64,
    is_strict: bool,
    now_ms: u64,
    throttle_ms: u64,
}

impl Charge {
    /// The time in which the bucket gains this number of tokens, or 0 for a negative number.
    fn refill_ms(&self, tokens: f64) -> u64 {
        (tokens / self.rate * 1000.0).ceil() as u64
    }
}

/// The buckets, and the quota of the request in progress if its client has one.
#[derive(Default)]
pub(crate) struct MutationQuota {
    pub(crate) buckets: MutationBuckets,
    charge: Option<Charge>,
}

impl MutationQuota {
    /// Starts a request. Without a requester, mutations are free.
    pub(crate) fn begin(
        &mut self,
        requester: Option<&Requester>,
        quotas: &Quotas,
        burst_s: u64,
        now_ms: u64,
    ) {
        self.charge = requester.and_then(|Requester { identity, client_id, is_strict }| {
            let principal = identity.principal.as_str();
            let user = principal.split_once(':').map_or(principal, |(_, name)| name);
            let quota = quotas.of_client(QuotaKind::ControllerMutation, user, client_id)?;
            // Kafka's controllers accept an infinite rate.
            quota.limit.is_finite().then(|| Charge {
                entity: [
                    quota.per_user.then(|| hash(user)),
                    quota.per_client_id.then(|| hash(client_id)),
                ],
                rate: quota.limit,
                burst: quota.limit * burst_s as f64,
                is_strict: *is_strict,
                now_ms,
                throttle_ms: 0,
            })
        });
    }

    /// Charges the partitions of one topic to the request in progress.
    pub(crate) fn charge(&mut self, partitions: usize) -> Result<(), Refusal> {
        let Some(charge) = &mut self.charge else { return Ok(()) };
        let tokens = self.buckets.tokens(charge);
        if charge.is_strict && tokens < 0.0 {
            charge.throttle_ms = charge.refill_ms(-tokens);
            let why = format!(
                "the client has exceeded its controller_mutation_rate; retry in {} ms",
                charge.throttle_ms
            );
            return Err((ErrorCode::ThrottlingQuotaExceeded, why));
        }
        let remaining = tokens - partitions as f64;
        self.buckets.set_tokens(charge, remaining);
        // A strict quota throttles only a request of which it rejects a part.
        if !charge.is_strict {
            charge.throttle_ms = charge.refill_ms(-remaining);
        }
        Ok(())
    }

    /// The throttle time for the response to the request in progress.
    pub(crate) fn throttle_time_ms(&self) -> i32 {
        let throttle_ms = self.charge.as_ref().map_or(0, |charge| charge.throttle_ms);
        i32::try_from(throttle_ms).unwrap_or(i32::MAX)
    }
}

fn hash(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn charge(client: u64, now_ms: u64) -> Charge {
        let entity = [None, Some(client)];
        Charge { entity, rate: 1.0, burst: 10.0, is_strict: true, now_ms, throttle_ms: 0 }
    }

    #[test]
    #[ignore = "slow: cargo xtask check"]
    fn a_million_client_ids_neither_grow_the_table_nor_cancel_a_debt() {
        let mut buckets = MutationBuckets::default();
        buckets.set_tokens(&charge(0, 0), -50.0);
        (1..=1_000_000).for_each(|client| buckets.set_tokens(&charge(client, 0), 9.0));
        assert_eq!(buckets.by_entity.len(), BUCKETS_MAX);
        assert_eq!(buckets.tokens(&charge(0, 0)), -50.0);
        buckets.set_tokens(&charge(1, 1_000), 9.0);
        assert_eq!(buckets.by_entity.len(), 2, "full buckets are dropped");
    }
}
