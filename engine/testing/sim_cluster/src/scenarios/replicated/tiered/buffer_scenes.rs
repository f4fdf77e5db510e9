//! Tiered storage scenarios with more records awaiting their upload than the tail cache holds.

use crate::clients::peer::batch_of;
use crate::scenarios::replicated::tiered::stage::{Stage, produce};
use fake_store::FakeStore;
use runtime::simulated::{Fault, Verb};

/// Forty records of this size are more than the tail cache of a simulated broker holds.
const VALUE_BYTES: usize = 50_000;

/// Starts a cluster whose uploads wait until `upload` is called.
fn stage_with_buffer(brokers: i32, buffer_bytes: &str) -> Stage {
    let settings = [
        ("weir.remote.upload.buffer.bytes", buffer_bytes),
        ("weir.remote.object.bytes", "1200000"),
        ("log.segment.bytes", "700000"),
        ("weir.scrub.interval.ms", "0"),
    ];
    let mut stage = Stage::new(0, brokers, FakeStore::new(), &settings).with_topic(1);
    stage.write_and_upload(1);
    stage.set_faults(|_| Some(fake_store::Fault::Unavailable));
    stage
}

fn write_large(stage: &mut Stage, count: usize, acks: i16) {
    let values: Vec<u64> = (0..count).map(|_| stage.run.shared.next_value()).collect();
    let written = stage.run.run_client(async move |mut leaders| {
        let mut written = Vec::new();
        for value in values {
            let mut bytes = value.to_be_bytes().to_vec();
            bytes.resize(VALUE_BYTES, value as u8);
            written.push((produce(&mut leaders, 0, acks, &batch_of(&bytes, None)).await, value));
        }
        written
    });
    stage.written.extend(written);
}

/// Ends the outage of the store, and checks the records that the bucket then has.
fn upload(stage: &mut Stage) {
    stage.heal_store();
    stage.until_uploaded();
    stage.pass(200);
    stage.check_records(0);
}

#[test]
fn upload_reads_no_segment_while_the_buffer_has_room() {
    for (brokers, acks) in [(1, 1), (3, -1)] {
        let mut stage = stage_with_buffer(brokers, "16777216");
        let disk = stage.run.members[0].disk.clone();
        let path = format!("{}/0", stage.id);
        disk.add_fault(Fault { verb: Verb::Read, path, after: 0, times: u64::MAX, errno: 5 });
        write_large(&mut stage, 60, acks);
        stage.heal_store();
        stage.until_uploaded();
        assert_eq!(disk.clear_faults(), 0, "the leader has read its disk");
        upload(&mut stage);
    }
}

#[test]
fn upload_reads_the_records_that_did_not_fit_into_the_buffer_from_the_disk() {
    for buffer_bytes in ["0", "600000"] {
        let mut stage = stage_with_buffer(1, buffer_bytes);
        write_large(&mut stage, 60, -1);
        upload(&mut stage);
    }
}

#[test]
fn leader_that_was_truncated_meanwhile_uploads_the_new_records_instead_of_its_buffered_ones() {
    let mut stage = stage_with_buffer(3, "16777216");
    let followers = [2, 3].map(|broker| stage.machine(broker));
    followers.iter().for_each(|follower| stage.separate(1, *follower, true));
    write_large(&mut stage, 3, 1);
    stage.written.truncate(1);
    stage.pass(40);
    stage.elect(2);
    followers.iter().for_each(|follower| stage.separate(1, *follower, false));
    write_large(&mut stage, 5, -1);
    stage.run.wait_until_stable(std::time::Duration::from_millis(50));
    stage.elect(1);
    upload(&mut stage);
    assert!(!stage.run.world.has_logged("A batch in memory is corrupt"));
}
