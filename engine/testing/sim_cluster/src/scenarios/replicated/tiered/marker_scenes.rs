//! Scenarios in which an uncleanly elected leader has a transaction without its marker.

use crate::clients::leaders::{Leaders, TRANSACTION_KEY};
use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC};
use fake_store::FakeStore;
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use std::time::Duration;
use wire::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

/// A tiered partition on brokers 1 and 2 whose uploads are off, and a transactional producer.
struct Scene {
    stage: Stage,
    producer: Producer,
    sequence: i32,
    bumps_epoch: bool,
    /// The timestamp of the next records.
    record_ms: i64,
}

impl Scene {
    fn new(bumps_epoch: bool) -> Self {
        let mut stage = Stage::new(0, 3, FakeStore::new(), &[]);
        stage.create_topic(1, 2);
        stage.set("remote.log.copy.disable", "true");
        let mut scene = Self {
            stage,
            producer: Producer { id: ProducerId(-1), epoch: 0 },
            sequence: 0,
            bumps_epoch,
            record_ms: 0,
        };
        scene.producer = scene.retry(async |leaders| {
            let request = InitProducerIdRequest {
                transactional_id: Some("t".into()),
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            let got: InitProducerIdResponse =
                leaders.coordinator_of(TRANSACTION_KEY, "t").await?.request(&request, 4).await?;
            (got.error_code == 0)
                .then_some(Producer { id: ProducerId(got.producer_id), epoch: got.producer_epoch })
        });
        scene
    }

    fn retry<T: 'static>(
        &mut self,
        attempt: impl AsyncFn(&mut Leaders) -> Option<T> + 'static,
    ) -> T {
        self.stage.run.run_client(async move |mut leaders| {
            loop {
                match attempt(&mut leaders).await {
                    Some(result) => return result,
                    None => runtime::timer::sleep(Duration::from_millis(10)).await,
                }
            }
        })
    }

    fn use_current_time(&mut self) {
        self.stage.pass(200);
        self.record_ms = self.retry(async |_| Some(runtime::clock::unix_ms()));
    }

    /// The producer's next value and batch.
    fn batch(&self) -> (u64, Vec<u8>) {
        let value = 1000 + 100 * self.producer.epoch as u64 + self.sequence as u64;
        let mut builder = BatchBuilder::default();
        builder.begin(self.record_ms);
        builder.set_producer(self.producer, self.sequence, true);
        builder.push(self.record_ms, None, Some(&value.to_be_bytes()), &[]);
        (value, builder.finish(Compression::None).to_vec())
    }

    /// Sends a record, which consumers must get if its transaction `commits`.
    fn send(&mut self, commits: bool) {
        let (value, batch) = self.batch();
        let send = async move |mut to: Leaders| to.send_batch_in("t", (TOPIC, 0), &batch, 0).await;
        let offset = self.stage.run.run_client(send).expect("the producer is not fenced");
        self.stage.written.extend(commits.then_some((offset, value)));
        self.sequence += 1;
    }

    fn end(&mut self, committed: bool) -> ErrorCode {
        let (Producer { id, epoch }, version) =
            (self.producer, if self.bumps_epoch { 5 } else { 3 });
        let request = EndTxnRequest {
            transactional_id: "t".into(),
            producer_id: id.0,
            producer_epoch: epoch,
            committed,
        };
        if self.bumps_epoch {
            (self.producer.epoch, self.sequence) = (epoch + 1, 0);
        }
        self.retry(async move |leaders| {
            let got: EndTxnResponse = leaders
                .coordinator_of(TRANSACTION_KEY, "t")
                .await?
                .request(&request, version)
                .await?;
            Some(ErrorCode::from_code(got.error_code))
                .filter(|it| !it.is_retriable() && *it != ErrorCode::ConcurrentTransactions)
        })
    }

    fn transact(&mut self, commits: bool) {
        self.send(commits);
        assert_eq!(self.end(commits), ErrorCode::None);
    }

    /// Elects broker 2, which misses the marker if the open transaction gets an `outcome` first.
    fn elect_uncleanly(&mut self, outcome: Option<bool>) {
        self.stage.kill(2);
        assert!(outcome.is_none_or(|commits| self.end(commits) == ErrorCode::None));
        self.stage.pass(200);
        self.stage.kill(1);
        self.stage.start_as_unclean_leader(2);
    }
}

#[test]
fn unclean_leader_restores_a_lost_marker_before_the_next_transaction() {
    for (bumps_epoch, commits) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut scene = Scene::new(bumps_epoch);
        scene.transact(!commits);
        scene.send(commits);
        scene.elect_uncleanly(Some(commits));
        // The next record reaches the leader before the coordinator's response does.
        let (coordinator, (_, batch)) = (scene.stage.machine(3), scene.batch());
        scene.stage.separate(2, coordinator, true);
        scene.stage.run.run_client(async move |mut to: Leaders| {
            let send = to.send_batch_in("t", (TOPIC, 0), &batch, 0);
            runtime::timer::within(Duration::from_millis(300), send).await;
        });
        scene.stage.separate(2, coordinator, false);
        scene.transact(!commits);
        scene.stage.check_records(0);
    }
}

#[test]
fn unclean_leader_leaves_an_ongoing_transaction_to_its_producer() {
    for bumps_epoch in [false, true] {
        let mut scene = Scene::new(bumps_epoch);
        scene.transact(false);
        scene.send(true);
        scene.elect_uncleanly(None);
        scene.stage.pass(2000);
        scene.transact(true);
        scene.stage.check_records(0);
        assert!(!scene.stage.run.world.has_logged("lost transaction marker"));
    }
}

#[test]
fn unclean_leader_restores_a_commit_whose_previous_marker_is_deleted() {
    let mut scene = Scene::new(false);
    scene.transact(true);
    scene.send(true);
    scene.stage.delete_below(2);
    scene.elect_uncleanly(Some(true));
    scene.stage.check_records(2);
    scene.transact(true);
}

#[test]
fn producer_is_fenced_before_a_transaction_with_a_lost_decision_is_aborted() {
    let mut scene = Scene::new(false);
    scene.transact(false);
    scene.send(false);
    // Without the previous marker, the record's timestamp of 0 fits both decisions.
    scene.stage.delete_below(2);
    scene.elect_uncleanly(Some(true));
    scene.stage.write(1);
    scene.stage.check_records(2);
    assert_eq!(scene.end(true), ErrorCode::ProducerFenced);
}

#[test]
fn timestamp_separates_a_lost_marker_from_the_ongoing_transaction() {
    for commits in [true, false] {
        let mut scene = Scene::new(false);
        scene.transact(!commits);
        scene.use_current_time();
        scene.send(commits);
        scene.stage.delete_below(2);
        scene.stage.kill(2);
        assert_eq!(scene.end(commits), ErrorCode::None);
        scene.send(false);
        scene.elect_uncleanly(None);
        scene.stage.pass(2000);
        assert_eq!(scene.end(!commits) == ErrorCode::None, commits);
        scene.stage.check_records(2);
    }
}

#[test]
fn clean_election_keeps_an_ongoing_transaction_with_the_timestamp_of_an_earlier_one() {
    let mut scene = Scene::new(false);
    scene.use_current_time();
    scene.transact(false);
    scene.send(true);
    scene.stage.delete_below(2);
    scene.stage.kill(1);
    scene.stage.pass(2000);
    scene.transact(true);
    scene.stage.check_records(2);
}
