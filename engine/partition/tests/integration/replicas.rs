//! Tests of the leader's ISR tracking and the follower's handling of fetch responses. Each runs the
//! commands of a file in `tests/transcripts` and compares the results with the expected output in
//! that file.

use model::record_batch::stored_prefix;
use model::{
    BatchBuilder, BrokerId, Compression, LeaderEpoch, Offset, PartitionIndex, RecordBatch, TopicId,
    TopicPartition,
};
use partition::{
    BatchAction, Correction, Decision, FetchMode, Follower, InSyncReplicas, Placement, Position,
    SkipAhead,
};
use std::path::{Path, PathBuf};
use transcript::{Command, check};

const ID: TopicPartition = TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

fn directory(of: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts").join(of)
}

/// A follower of one partition, with a model of its log.
struct FollowerFixture {
    follower: Follower,
    /// Each leader epoch with its start offset.
    epochs: Vec<(LeaderEpoch, Offset)>,
    at: Position,
    requested: Position,
    now_ms: u64,
}

impl FollowerFixture {
    fn new(mode: FetchMode) -> Self {
        let (start, end) = (Offset::ZERO, Offset::ZERO);
        let at = Position { id: ID, leader_epoch: None, start, end, latest_epoch: None };
        Self { follower: Follower::new(mode), epochs: Vec::new(), at, requested: at, now_ms: 0 }
    }

    fn end_at(&mut self, end: Offset) {
        self.epochs.retain(|(_, first)| *first < end);
        (self.at.end, self.at.latest_epoch) = (end, self.epochs.last().map(|(epoch, _)| *epoch));
    }

    fn mend(&mut self, correction: Correction, command: &Command) -> String {
        let fails = command.has_word("fails");
        self.follower.on_corrected(ID, correction, fails, self.now_ms);
        match correction {
            Correction::Cut(to) if !fails => self.end_at(to),
            Correction::Recreate => {
                self.at.start = Offset::ZERO;
                self.end_at(Offset::ZERO);
            }
            Correction::Cut(_) | Correction::Keep(_) | Correction::Rest => {}
        }
        format!("{correction:?}")
    }

    fn take(&mut self, command: &Command) -> String {
        let (base, epoch) = (command.number("base", 0), LeaderEpoch(command.number("epoch", 0)));
        let (mut builder, offsets) = (BatchBuilder::default(), command.number("offsets", 1));
        let mut bytes = match command.has_word("gap") {
            true => builder.gap(offsets).to_vec(),
            false => {
                builder.begin(0);
                (0..offsets).for_each(|_| builder.push(0, None, Some(b"v"), &[]));
                builder.finish(Compression::None).to_vec()
            }
        };
        let prefix =
            stored_prefix(RecordBatch::split_first(&bytes).unwrap().0, Offset(base), epoch);
        bytes[..prefix.len()].copy_from_slice(&prefix);
        *bytes.last_mut().unwrap() ^= u8::from(command.has_word("damaged"));
        let (batch, _) = RecordBatch::split_first(&bytes).unwrap();
        let committed = Offset(command.number("committed", 0));
        self.follower.on_records(ID);
        let take = self.follower.on_batch(self.at, batch, committed);
        match take {
            BatchAction::After(correction) => return self.mend(correction, command),
            BatchAction::Append | BatchAction::Fill(_) => {
                self.epochs.push((epoch, self.at.end));
                self.end_at(batch.last_offset().plus(1));
            }
            BatchAction::Known | BatchAction::Damaged | BatchAction::Later => {}
        }
        self.follower.on_response_appended(self.at, committed);
        format!("{take:?}")
    }

    fn out_of_range(&mut self, command: &Command) -> String {
        let [start, end] = ["start", "end"].map(|name| Some(Offset(command.number(name, 0))));
        match self.follower.on_source_start(self.at, start) {
            Some(SkipAhead::Recreate) => self.mend(Correction::Recreate, command),
            Some(jump) => {
                self.follower.skip_to(ID, start.unwrap());
                format!("{jump:?}")
            }
            None => self.mend(self.follower.on_source_end(self.at, end), command),
        }
    }

    fn run(&mut self, command: &Command) -> String {
        let (at, epochs) = (self.at, self.epochs.clone());
        let end_of =
            |requested| epochs.iter().find(|one| one.0 > requested).map_or(at.end, |one| one.1);
        let (epoch, end) =
            (LeaderEpoch(command.number("epoch", -1)), Offset(command.number("end", 0)));
        let message = match command.verb.as_str() {
            "log" => {
                let first = |word: &String| {
                    let (epoch, first) = word.split_once('@').expect("epoch@offset");
                    (LeaderEpoch(epoch.parse().unwrap()), Offset(first.parse().unwrap()))
                };
                self.epochs = command.words().iter().map(first).collect();
                self.at.start = Offset(command.number("start", 0));
                self.end_at(end);
                "so".to_owned()
            }
            "led" => {
                self.at.leader_epoch = Some(epoch);
                "so".to_owned()
            }
            "ask" => {
                self.now_ms += command.number("after_ms", 0);
                self.follower.on_time(self.now_ms);
                self.requested = at;
                match self.follower.syncs_first(ID) {
                    _ if self.follower.is_backing_off(ID) => "nothing".to_owned(),
                    true => format!("from {}, once that is synced", self.follower.fetch_offset(at)),
                    false => format!("from {}", self.follower.fetch_offset(at)),
                }
            }
            "answer" => {
                let counts = self.follower.is_response_current(
                    self.requested,
                    at,
                    !command.has_word("deposed"),
                );
                (if counts { "counts" } else { "is dropped" }).to_owned()
            }
            "compare" => {
                self.at.leader_epoch = Some(LeaderEpoch(command.number("leader", 0)));
                let requested = self.follower.epoch_to_validate(self.at);
                requested.map_or("needless".to_owned(), |epoch| format!("epoch {}", epoch.0))
            }
            "epoch-ends" => match self.follower.on_epoch_end(at, (Some(epoch), end), end_of) {
                Some(correction) => self.mend(correction, command),
                None => "agreed".to_owned(),
            },
            "diverging" => self.mend(self.follower.on_diverging(at, (epoch, end), end_of), command),
            "batch" => self.take(command),
            "out-of-range" => self.out_of_range(command),
            other => panic!("there is no command {other}"),
        };
        format!("{message}; log {}..{}", self.at.start, self.at.end)
    }
}

#[test]
fn replica_handling_of_fetch_responses_matches_the_expected_output_files() {
    check(&directory("replica"), || FollowerFixture::new(FetchMode::Replica), FollowerFixture::run);
}

#[test]
fn shadow_handling_of_fetch_responses_matches_the_expected_output_files() {
    check(&directory("copy"), || FollowerFixture::new(FetchMode::Client), FollowerFixture::run);
}

const LAG_MS: u64 = 1000;
const ALL: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

/// Broker 1 as the leader of three replicas with `min.insync.replicas=2`. Its epoch starts at
/// offset 100.
struct LeaderFixture {
    replicas: InSyncReplicas,
    end: Offset,
    high_watermark: Offset,
    fetches: u64,
    now_ms: u64,
}

fn placement(partition_epoch: i32, in_sync: &[BrokerId]) -> Placement<'_> {
    Placement { partition_epoch, replicas: &ALL, in_sync, in_sync_min: 2, is_recovering: false }
}

impl LeaderFixture {
    fn new() -> Self {
        let (end, placed) = (Offset(100), placement(0, &ALL));
        let replicas = InSyncReplicas::new((ALL[0], 1), &placed, |_| Some(1), end, 0);
        Self { replicas, end, high_watermark: Offset::ZERO, fetches: 0, now_ms: 0 }
    }

    fn run(&mut self, command: &Command) -> String {
        let ids = command.words().iter().filter_map(|word| word.parse().ok());
        let (ids, state): (Vec<_>, _) = (ids.map(BrokerId).collect(), command.number("state", 0));
        self.now_ms += command.number("after_ms", 0);
        match command.verb.as_str() {
            "append" => self.end = Offset(command.number("to", 0)),
            "fetch" => {
                self.fetches += 1;
                let has = Offset::ZERO..Offset(command.number("from", 0));
                let follower = (ids[0], command.number("epoch", 1));
                let counted =
                    self.replicas.on_fetch(follower, self.fetches, has, self.end, self.now_ms);
                if let Err(why) = counted {
                    return format!("{why:?}");
                }
            }
            "metadata" => {
                self.replicas.on_metadata(&placement(state, &ids), |_| Some(1), self.now_ms)
            }
            "accepted" => {
                let now = Decision::Now { partition_epoch: state + 1, in_sync: ids };
                self.replicas.on_decision(state, now);
            }
            "unanswered" => self.replicas.on_decision(state, Decision::Unknown),
            other => panic!("there is no command {other}"),
        }
        let all_have = self.replicas.replicated_offset(self.now_ms, LAG_MS).min(self.end);
        self.high_watermark = self.high_watermark.max(all_have);
        let proposal = self.replicas.propose(self.high_watermark, self.end, self.now_ms, LAG_MS);
        let proposed = proposal.map_or(String::new(), |proposal| {
            let ids: Vec<i32> = proposal.in_sync.iter().map(|(id, _)| id.0).collect();
            format!("; proposes {ids:?} for state {}", proposal.partition_epoch)
        });
        format!("HighWatermark {}{proposed}", self.high_watermark)
    }
}

#[test]
fn isr_tracking_matches_the_expected_output_files() {
    check(&directory("in_sync"), LeaderFixture::new, LeaderFixture::run);
}

#[test]
fn lagging_partition_that_another_fetcher_took_over_is_fsynced_before_its_next_fetch() {
    let (mut follower, zero) = (Follower::new(FetchMode::Replica), Offset::ZERO);
    let at = Position { id: ID, leader_epoch: None, start: zero, end: zero, latest_epoch: None };
    follower.on_response_appended(at, Offset(9));
    assert!(!follower.syncs_first(ID));
    follower.release(ID);
    assert!(follower.syncs_first(ID));
}
