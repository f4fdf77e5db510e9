//! Transcript tests of record acquisition. The transcripts are in `tests/transcripts`, and
//! `WEIR_TRANSCRIPTS=write` regenerates them.

use model::Offset;
use share_partition::{
    AcknowledgeType, AcknowledgedRecords, AcquireLimits, FoundBatch, ShareLimits, SharePartition,
};
use std::path::Path;
use transcript::{Command, check};

const LIMITS: ShareLimits =
    ShareLimits { lock_ms: 100, deliveries_max: 2, in_flight_max: 6, has_dead_letters: false };

/// Acquires records from a log in which each batch has one record.
fn take(window: &mut SharePartition, now_ms: u64, command: &Command) -> String {
    let Some(from) = window.next_offset(&LIMITS) else { return "nothing".to_owned() };
    let batch = |at| FoundBatch { first: from.plus(at), last: from.plus(at), is_deliverable: true };
    let found: Vec<_> = (0..20).map(batch).collect();
    let wanted = AcquireLimits {
        records_max: command.number("records", 1),
        is_strict: true,
        batch_records: 20,
        has_records: false,
    };
    let given = window.acquire(now_ms, &LIMITS, &command.word(0).into(), &found, wanted);
    let each =
        given.iter().map(|one| format!("{}-{} for time {}", one.first, one.last, one.deliveries));
    each.collect::<Vec<_>>().join(", ")
}

fn run((window, now_ms): &mut (SharePartition, u64), command: &Command) -> String {
    let mut say = |what| {
        let [first, last] = ["from", "to"].map(|name| Offset(command.number(name, 0)));
        let records = AcknowledgedRecords { first, last, types: vec![what] };
        window.acknowledge(*now_ms, &LIMITS, command.word(0), &[records]).err()
    };
    let refused = match command.verb.as_str() {
        "take" => return take(window, *now_ms, command),
        "accept" => say(AcknowledgeType::Accept),
        "release" => say(AcknowledgeType::Release),
        "reject" => say(AcknowledgeType::Reject),
        "renew" => say(AcknowledgeType::Renew),
        "wait" => {
            *now_ms += command.number("ms", 0);
            window.on_time(*now_ms, &LIMITS);
            None
        }
        "restart" => {
            *window = SharePartition::restore(&window.persistent_state(), &LIMITS);
            None
        }
        other => panic!("there is no command {other}"),
    };
    let state = format!("starts at {}, {} in flight", window.start(), window.in_flight());
    refused.map_or(state, |why| format!("{why:?}"))
}

#[test]
fn share_partition_matches_transcripts() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    check(&directory, || (SharePartition::new(Offset::ZERO), 0), run);
}
