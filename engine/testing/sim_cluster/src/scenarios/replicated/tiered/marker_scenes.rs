//! Scenarios in which an uncleanly elected leader has a transaction without its marker.

use crate::clients::leaders::{Leaders, TRANSACTION_KEY};
use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC};
use fake_store::FakeStore;
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use std::time::Duration;
use wire::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, WritableTxnMarker, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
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
        scene.init();
        scene
    }

    fn init(&mut self) {
        self.sequence = 0;
        self.producer = self.retry(async |leaders| {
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

    /// Sends a record for at most this time. Returns its offset if it is acknowledged.
    fn try_to_send(&mut self, ms: u64) -> Option<i64> {
        let (_, batch) = self.batch();
        self.stage.run.run_client(async move |mut to: Leaders| {
            let send = to.send_batch_in("t", (TOPIC, 0), &batch, 0);
            runtime::timer::within(Duration::from_millis(ms), send).await.flatten()
        })
    }

    fn has_undecided_transaction(&mut self) -> bool {
        let leader = self.stage.run.model().leader_of(TOPIC, 0).unwrap();
        let mut peer = self.stage.run.peer_of(leader.0);
        let request = DescribeLogDirsRequest { with_health: true, ..Default::default() };
        let response: Option<DescribeLogDirsResponse> =
            self.stage.run.run_client(async move |_| peer.request(&request, 4).await);
        !response.unwrap().undecided_transactions.is_empty()
    }

    /// Checks that the transaction at `first` stays open until an operator aborts it.
    fn check_undecided(&mut self, first: i64) {
        let fenced = self.producer;
        self.stage.written.clear();
        self.stage.run.wait_until_stable(Duration::from_millis(50));
        for leader in [2, 1] {
            self.stage.elect(leader);
            self.init();
            self.transact(true);
            self.stage.pass(6000);
            assert_eq!(self.stage.fetch(leader, first).last_stable, first);
            assert!(self.has_undecided_transaction(), "broker {leader} does not report it");
        }
        let marker = WritableTxnMarker {
            producer_id: fenced.id.0,
            producer_epoch: fenced.epoch,
            topics: vec![WritableTxnMarkerTopic { name: TOPIC.into(), partition_indexes: vec![0] }],
            coordinator_epoch: i32::MAX,
            ..Default::default()
        };
        let (request, mut peer) =
            (WriteTxnMarkersRequest { markers: vec![marker] }, self.stage.run.peer_of(1));
        let _: Option<WriteTxnMarkersResponse> =
            self.stage.run.run_client(async move |_| peer.request(&request, 1).await);
        self.stage.check_records(first);
        assert!(!self.has_undecided_transaction());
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
        let coordinator = scene.stage.machine(3);
        scene.stage.separate(2, coordinator, true);
        scene.try_to_send(300);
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

/// An undecided transaction must stay open through restarts, elections and its producer's next
/// attempts, and one with evidence must get its own outcome, whatever the timestamps are.
#[test]
#[ignore = "slow: cargo xtask check"]
fn transaction_gets_its_own_outcome_or_waits_for_the_operator() {
    let mut undecided = 0;
    for case in 0..32 {
        println!("case {case}");
        let [bumps_epoch, commits, loses_predecessor, is_timed, is_cut_off] =
            [1, 2, 4, 8, 16].map(|bit| case & bit != 0);
        let mut scene = Scene::new(bumps_epoch);
        scene.transact(!commits);
        if is_timed {
            scene.use_current_time();
        }
        scene.send(commits);
        let start = if loses_predecessor { 2 } else { 0 };
        scene.stage.delete_below(start);
        scene.stage.kill(2);
        assert_eq!(scene.end(commits), ErrorCode::None);
        // The next transaction begins, and loses its record too.
        scene.send(false);
        let coordinator = scene.stage.machine(3);
        scene.stage.kill(1);
        scene.stage.separate(2, coordinator, is_cut_off);
        scene.stage.start_as_unclean_leader(2);
        if is_cut_off {
            scene.stage.start(1);
            assert_eq!(scene.try_to_send(5000), None, "the record has joined the transaction");
            scene.stage.separate(2, coordinator, false);
        }
        scene.stage.offsets();
        scene.stage.pass(5000);
        if bumps_epoch || !loses_predecessor {
            assert_eq!(scene.end(false), ErrorCode::None);
            scene.stage.check_records(start);
            assert!(!scene.has_undecided_transaction());
            continue;
        }
        undecided += 1;
        assert_eq!(scene.end(true), ErrorCode::ProducerFenced);
        if !is_cut_off {
            scene.stage.start(1);
        }
        scene.check_undecided(start);
    }
    assert_eq!(undecided, 8);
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
