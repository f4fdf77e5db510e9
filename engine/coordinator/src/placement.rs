//! The partition of an internal topic that holds a group, a transactional id or a share-partition.

/// Java's `String.hashCode`, which Kafka's clients and tools compute over UTF-16 code units.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// The partition that Apache Kafka assigns to `name`: the absolute value of its hash, modulo the
/// partition count.
#[must_use]
pub fn partition_of_name(name: &str, partitions: i32) -> i32 {
    java_hash(name).checked_abs().unwrap_or(0) % partitions
}

/// The partition in which a data directory older than format 6 may hold `name`, if that is not
/// Kafka's partition. Those formats could clear the sign bit of the hash instead of negating it,
/// which moves about half of all names.
#[must_use]
pub fn legacy_partition_of_name(name: &str, partitions: i32) -> Option<i32> {
    let legacy = (java_hash(name) & i32::MAX) % partitions;
    (legacy != partition_of_name(name, partitions)).then_some(legacy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_hash_as_in_java() {
        // These are the results of String.hashCode() in a JVM.
        assert_eq!(java_hash(""), 0);
        assert_eq!(java_hash("group1"), -1_237_460_590);
        assert_eq!(java_hash("my-group"), -1_906_497_762);
        assert_eq!(java_hash("gruppe-ä😀"), -1_282_783_819);
        // This is the FindCoordinator result of Apache Kafka 4.4.
        assert_eq!(partition_of_name("group1", 50), 40);
    }

    #[test]
    fn only_names_with_a_negative_hash_have_a_legacy_partition() {
        assert_eq!(legacy_partition_of_name("group1", 50), Some(8));
        assert_eq!(legacy_partition_of_name("group1", 1), None);
        assert_eq!(legacy_partition_of_name("g", 50), None);
    }
}
