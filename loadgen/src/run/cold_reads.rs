//! Cold reads (`--cold-backlog`): consumers pause until enough of their backlog has left the
//! leaders' disks, and then read it from tiered storage while the load goes on.

use crate::exit::Failure;
use crate::options::args::Args;
use crate::run::topics::settings_of;
use crate::verdict::result::ColdReadsFound;
use crate::workers::leaders::KnownLeaders;
use crate::workers::pool::Job;
use client::{Connection, TopicView};
use runtime::{clock, race, timer};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::ApiKey;
use wire::list_offsets::EARLIEST_LOCAL;
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

/// The first ListOffsets version that supports `EARLIEST_LOCAL` (KIP-405).
const EARLIEST_LOCAL_VERSION: i16 = 8;
const OFFSETS_POLL: Duration = Duration::from_millis(250);
const POSITIONS_POLL: Duration = Duration::from_millis(2);

/// Refuses a cluster or a topic whose records cannot leave the local disk.
pub(super) async fn require_tiered(
    connection: &mut Connection,
    args: &Args,
    topics: &[TopicView],
) -> Result<(), Failure> {
    if args.cold_backlog == 0.0 {
        return Ok(());
    }
    let version = connection.version(ApiKey::ListOffsets, EARLIEST_LOCAL_VERSION);
    if version != Ok(EARLIEST_LOCAL_VERSION) {
        return Err(Failure::usage(
            "--cold-backlog needs ListOffsets version 8 to find the local log start offset, but \
             the cluster does not support it; use --backlog",
        ));
    }
    for TopicView { name, .. } in topics {
        let settings = settings_of(connection, name).await;
        // If the cluster denies DescribeConfigs, the run shows whether records leave the disk.
        let is_tiered = settings.get("remote.storage.enable").is_some_and(|value| value == "true");
        if !is_tiered && !settings.is_empty() {
            return Err(Failure::usage(format!(
                "--cold-backlog needs a tiered topic, but topic {name} is not tiered; set \
                 remote.storage.enable=true and a short local.retention.ms on it, or with \
                 --topic-config"
            )));
        }
    }
    Ok(())
}

/// Pauses and resumes the consumers with `hold`, and measures them until `watching` ends.
pub(super) async fn watch(
    job: &Job,
    hold: impl Fn(bool),
    watching: &Cell<bool>,
) -> Option<ColdReadsFound> {
    if job.args.cold_backlog == 0.0 {
        return None;
    }
    let mut found = ColdReadsFound { wanted_bytes: job.args.cold_backlog, ..Default::default() };
    let ended = async {
        while watching.get() {
            timer::sleep(Duration::from_millis(20)).await;
        }
    };
    race(measure(job, &hold, &mut found), ended).await;
    hold(false);
    Some(found)
}

async fn measure(job: &Job, hold: &impl Fn(bool), found: &mut ColdReadsFound) {
    let (args, progress) = (&job.args, &job.progress);
    while progress.is_settling() || clock::now() < progress.window().start() {
        timer::sleep(POSITIONS_POLL).await;
    }
    hold(true);
    // The offsets that the groups have yet to read below the local log starts.
    let unread = |starts: &[i64]| -> u64 {
        let places = progress.places.iter().zip(starts.iter().cycle());
        places.map(|(place, start)| (start - place.position.load(Relaxed)).max(0) as u64).sum()
    };
    let leaders = KnownLeaders::new(&job.servers, args.client(), &job.layout);
    let (mut starts, mut connections) = (vec![0; job.layout.slots()], BTreeMap::new());
    while found.bytes < found.wanted_bytes {
        timer::sleep(OFFSETS_POLL).await;
        found.error = update_local_starts(job, &leaders, &mut connections, &mut starts).await.err();
        if found.error.is_some() {
            connections.clear();
            leaders.refresh().await;
        }
        found.records = unread(&starts) / u64::from(args.groups);
        found.bytes = found.records as f64 * args.record_bytes();
    }
    let resumed = clock::now();
    found.read_from_s = Some(resumed.since(progress.window().start()) as f64 / 1e9);
    hold(false);
    while unread(&starts) > 0 {
        timer::sleep(POSITIONS_POLL).await;
    }
    let read_s = (clock::now().since(resumed) as f64 / 1e9).max(1e-3);
    found.read_s = Some(read_s);
    found.bytes_per_s = Some(found.bytes * f64::from(args.groups) / read_s);
}

/// Sets each element of `starts`, one per partition of the run, to the local log start offset: the
/// first offset that is still on the leader's disk.
async fn update_local_starts(
    job: &Job,
    leaders: &KnownLeaders,
    connections: &mut BTreeMap<String, Connection>,
    starts: &mut [i64],
) -> Result<(), String> {
    let mut requests: BTreeMap<(String, &str), Vec<ListOffsetsPartition>> = BTreeMap::new();
    for slot in 0..starts.len() {
        let (topic, partition_index) = job.layout.place(slot);
        let timestamp = EARLIEST_LOCAL;
        let partition = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        requests.entry((leaders.by_slot()[slot].clone(), topic)).or_default().push(partition);
    }
    for ((leader, name), partitions) in requests {
        let mut connection = match connections.remove(&leader) {
            Some(connection) if !connection.is_due_for_renewal() => connection,
            _ => Connection::open(&leader, &job.args.client()).await?,
        };
        let topics = vec![ListOffsetsTopic { name: name.to_owned(), partitions }];
        let request = ListOffsetsRequest { topics, ..Default::default() };
        let response: ListOffsetsResponse = connection.request(&request).await?;
        connections.insert(leader, connection);
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let (index, code) = (partition.partition_index, partition.error_code);
            if code != 0 {
                return Err(format!(
                    "ListOffsets for {name}-{index} failed with error code {code}"
                ));
            }
            if let Some(slot) = job.layout.slot_of(name, index) {
                starts[slot] = partition.offset.max(0);
            }
        }
    }
    Ok(())
}
