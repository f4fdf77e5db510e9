//! Checks that a record that crashes its consumer is archived without any other record.

use crate::by_offset::Random;
use model::Offset;
use share_partition::{
    AcknowledgeType, AcknowledgedRecords, AcquireLimits, FoundBatch, ShareLimits, SharePartition,
};

/// Consumes a log with a member that fails every delivery that contains `poison`. `ending` chooses
/// how each delivery ends. Returns the sizes of the failed deliveries.
fn consume(
    (records, batch_records, poison): (i64, i64, i64),
    limits: &ShareLimits,
    wanted: AcquireLimits,
    mut ending: impl FnMut() -> i64,
) -> Vec<i64> {
    let case = format!("record {poison} in batches of {batch_records}, {limits:?}, {wanted:?}");
    let batch = |first: i64| FoundBatch {
        first: Offset(first),
        last: Offset((first + batch_records).min(records) - 1),
        is_deliverable: true,
    };
    let log: Vec<_> = (0..records).step_by(batch_records as usize).map(batch).collect();
    let (mut tested, mut accepted, mut failed) = (SharePartition::new(Offset(0)), 0, Vec::new());
    let mut archived = Vec::new();
    while tested.start().0 < records {
        let acquired = tested.acquire(0, limits, &"a".into(), &log, wanted);
        let count: i64 = acquired.iter().map(|one| one.last.since(one.first) + 1).sum();
        assert!(count > 0 && (!wanted.is_strict || count <= wanted.records_max), "{case}");
        let fails = acquired.iter().any(|one| (one.first.0..=one.last.0).contains(&poison));
        failed.extend(fails.then_some(count));
        match ending() {
            0 => tested = SharePartition::restore(&tested.persistent_state(), limits),
            1 if fails => assert!(tested.on_time(limits.lock_ms, limits)),
            2 if fails => assert!(tested.release(limits, "a")),
            _ => {
                let kind = if fails { AcknowledgeType::Release } else { AcknowledgeType::Accept };
                for one in acquired {
                    let (first, last, types) = (one.first, one.last, vec![kind]);
                    let records = AcknowledgedRecords { first, last, types };
                    tested.acknowledge(0, limits, "a", &[records]).unwrap();
                }
                accepted += if fails { 0 } else { count };
            }
        }
        archived.extend(tested.take_archived().map(|at| (at.0, tested.counts().archived)));
        tested.archive(&tested.dead(records));
    }
    assert_eq!(accepted, records - 1, "{case}");
    assert_eq!(archived, [(poison, 1)], "{case}");
    failed
}

#[test]
fn poison_record_is_archived_alone() {
    for seed in 0..500 {
        let mut random = Random(seed);
        let limits = ShareLimits {
            lock_ms: 100,
            deliveries_max: 2 + random.below(10) as i16,
            in_flight_max: 1 + random.below(200),
            has_dead_letters: random.below(2) == 0,
        };
        let wanted = AcquireLimits {
            records_max: 1 + random.below(150),
            is_strict: random.below(2) == 0,
            batch_records: 1 + random.below(50),
            has_records: false,
        };
        let log = (100, [1, 2, 7, 30, 100][random.below(5) as usize], random.below(100));
        consume(log, &limits, wanted, || random.below(4));
    }
}

#[test]
fn deliveries_of_a_poison_record_narrow_as_in_kafka() {
    let limits =
        ShareLimits { lock_ms: 1, deliveries_max: 5, in_flight_max: 2000, has_dead_letters: false };
    let wanted = AcquireLimits {
        records_max: 500,
        is_strict: false,
        batch_records: 500,
        has_records: false,
    };
    for batch_records in [1, 20, 400] {
        let sizes = consume((400, batch_records, 137), &limits, wanted, || 2);
        assert_eq!(sizes, [400, 400, 400, 200, 1]);
    }
}
