//! Runs in which an idempotent producer's sequence numbers get a gap.

use super::ledger::Ledger;
use super::scenario::{BatchFault, Cluster, Period, Scenario, Stalled};
use super::world::{server, simulate};
use super::{plain_cluster, with};
use model::ErrorCode;
use serde_json::Value;

/// Performs a run whose verification must find exactly the losses in the ledger, and nothing else.
fn verified(cluster: Cluster, flags: &str) -> (Value, Ledger) {
    let other_flags = format!("--batch-size 600 --partitioner round-robin --reread {flags}");
    let scenario = Scenario { acks: "all", partitions: 2, other_flags, ..with(cluster.clone()) };
    let command = format!("--bootstrap-server {} --rate 200 --drain-timeout 5s", server(0));
    let (result, ledger) = simulate(1, &command, &scenario, &[cluster]).runs.remove(0);
    let lost = ledger.records.iter().filter(|one| one.offset.is_none() && !one.is_rejected).count();
    let found = ["lost", "duplicated", "out_of_order"].map(|name| &result["verification"][name]);
    assert_eq!(found, [lost, 0, 0], "{}", result["verification"]);
    (result, ledger)
}

fn with_gap_error(error: ErrorCode) -> Cluster {
    Cluster { gap_error: Some(error), round_trip: 0.06, ..plain_cluster() }
}

#[test]
fn idempotent_producer_continues_in_a_new_epoch_after_a_loss() {
    for error in [ErrorCode::OutOfOrderSequenceNumber, ErrorCode::UnknownProducerId] {
        let election = Cluster { election_at: Some(1.5), brokers: 2, ..with_gap_error(error) };
        let (result, ledger) = verified(Cluster { replication_lag: 0.05, ..election }, "");
        assert_eq!(ledger.records.len(), 800);
        assert!(ledger.records.iter().all(|record| !record.is_rejected), "{}", result["errors"]);
        assert_eq!(result["exit_code"], 3);
    }
}

#[test]
fn transactional_producer_aborts_and_continues_after_a_loss() {
    let cluster = with_gap_error(ErrorCode::OutOfOrderSequenceNumber);
    let cluster = Cluster { election_at: Some(1.5), brokers: 2, replication_lag: 0.2, ..cluster };
    let other_flags = "--partitioner round-robin --transaction-duration-ms 1000".to_owned();
    let scenario = Scenario { acks: "all", partitions: 2, other_flags, ..with(cluster.clone()) };
    let command = format!("--bootstrap-server {} --rate 200 --drain-timeout 5s", server(0));
    let (result, ledger) = simulate(1, &command, &scenario, &[cluster]).runs.remove(0);
    assert!(result["errors"].to_string().contains("OUT_OF_ORDER"), "{}", result["errors"]);
    assert!(ledger.records.len() > 600, "{} of 800 records were stored", ledger.records.len());
}

#[test]
fn rejected_batch_does_not_fail_the_later_batches_of_an_idempotent_producer() {
    let cluster = with_gap_error(ErrorCode::OutOfOrderSequenceNumber);
    let (_, ledger) = verified(Cluster { batch_fault: Some(BatchFault::Reject), ..cluster }, "");
    assert_eq!(ledger.records.len(), 800, "every batch has passed the check of its sequence");
}

#[test]
fn idempotent_producer_continues_after_a_batch_has_expired() {
    let cluster = with_gap_error(ErrorCode::OutOfOrderSequenceNumber);
    let retried = Cluster { batch_fault: Some(BatchFault::RejectRetriably), ..cluster };
    // The timeout is below the round trip, so every batch expires at its first error.
    let (result, ledger) = verified(retried, "--delivery-timeout-ms 50");
    let stored = ledger.records.iter().filter(|record| record.offset.is_some()).count();
    assert!(stored > 400 && ledger.highest_epoch > 1, "{stored}: {}", result["errors"]);
}

#[test]
fn requests_that_time_out_and_are_stored_late_cause_no_duplicates() {
    let stall = Some((Stalled::Produce, Period::once(0.5, 2.2)));
    let cluster = Cluster { stall, ..with_gap_error(ErrorCode::OutOfOrderSequenceNumber) };
    let (result, _) = verified(cluster, "--request-timeout-ms 300 --delivery-timeout-ms 600");
    assert!(result["verification"]["unsure_stored"].as_u64() > Some(0), "{}", result["errors"]);
}

#[test]
fn retry_of_an_earlier_batch_starts_no_epoch() {
    let cluster = with_gap_error(ErrorCode::OutOfOrderSequenceNumber);
    let retried = Cluster { batch_fault: Some(BatchFault::RejectRetriably), ..cluster };
    let (result, ledger) = verified(retried, "");
    assert!(result["errors"].to_string().contains("OUT_OF_ORDER"), "{}", result["errors"]);
    assert_eq!(ledger.highest_epoch, 0);
}
