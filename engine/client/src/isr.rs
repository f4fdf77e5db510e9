//! Evaluates a partition's ISR, for the health checks and the broker's gauges alike.

/// The replicas that are outside the ISR.
pub fn out_of_sync<T: Copy + PartialEq>(replicas: &[T], isr: &[T]) -> impl Iterator<Item = T> {
    replicas.iter().copied().filter(|replica| !isr.contains(replica))
}

/// Whether a replica is outside the ISR.
pub fn is_under_replicated<T: Copy + PartialEq>(replicas: &[T], isr: &[T]) -> bool {
    out_of_sync(replicas, isr).next().is_some()
}

/// The ISR size that `acks=all` requires. As in Kafka, it is at most the replication factor.
pub fn effective_min<T>(min_insync_replicas: usize, replicas: &[T]) -> usize {
    min_insync_replicas.min(replicas.len())
}

/// Whether the ISR is too small for `acks=all`.
pub fn is_under_min<T>(min_insync_replicas: usize, replicas: &[T], isr: &[T]) -> bool {
    isr.len() < effective_min(min_insync_replicas, replicas)
}
