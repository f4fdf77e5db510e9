//! Measures what consumer groups cost a broker: the heartbeats of many members, the rebalance of a
//! large group, and offset commits at a fixed rate.
#![forbid(unsafe_code)]

use clap::{Parser, ValueEnum};
use client::ClientError;
use client::{Connection, Settings};
use model::ErrorCode;
use runtime::{Io, Runtime, clock, process, timer};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
    HeartbeatRequest, HeartbeatResponse, JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, SyncGroupAssignment,
    SyncGroupRequest, SyncGroupResponse, TopicIdPartitions,
};

/// The JoinGroup version to send: the last one in which a new member joins with one request. From
/// version 4 on, it needs a second one.
const JOIN_VERSION: i16 = 3;
/// The topic that consumers subscribe to. It has at least one partition for each member of a group.
const TOPIC: &str = "bench";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Args {
    /// The broker; its group.initial.rebalance.delay.ms should be 5 for heartbeats, 500 for rebalance
    #[arg(long)]
    bootstrap_server: String,
    /// Its process, whose CPU is measured
    #[arg(long)]
    broker_pid: u32,
    #[arg(long, value_enum)]
    mode: Mode,
    /// How many groups
    #[arg(long, default_value_t = 1000)]
    groups: usize,
    /// Members of each
    #[arg(long, default_value_t = 4)]
    members: usize,
    /// How long to measure, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Commits a second
    #[arg(long, default_value_t = 1000)]
    rate: u64,
}

impl Args {
    async fn connect(&self) -> Result<Connection, String> {
        Ok(Connection::open(&self.bootstrap_server, &Settings::plaintext("bench")).await?)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Every member beats every 3 s, as classic clients do: CPU of the broker
    Heartbeats,
    /// The same in groups of the consumer protocol, every 5 s
    ConsumerHeartbeats,
    /// One group: from the last join to everyone's answer, against everyone asking something small
    Rebalance,
    /// One group of the consumer protocol, ten partitions a member: until one more member has its own
    Join,
    /// One offset a request
    Commits,
}

fn main() -> Result<(), String> {
    let args = Rc::new(Args::parse());
    let _ = process::raise_open_files();
    let runtime = Runtime::new(Io::Host).map_err(|error| error.to_string())?;
    let done = runtime.block_on(async {
        match args.mode {
            Mode::Heartbeats | Mode::ConsumerHeartbeats => heartbeats(&args).await,
            Mode::Rebalance => rebalance(&args).await,
            Mode::Join => join_large(&args).await,
            Mode::Commits => commits(&args).await,
        }
    });
    done.expect("only a simulated runtime stops early")
}

struct GroupMember {
    group: String,
    member_id: String,
    /// The generation ID, or the member epoch in the consumer protocol.
    generation_id: i32,
    /// In the consumer protocol, the owned partitions that the next heartbeat must report, if any.
    owned: Option<Vec<TopicIdPartitions>>,
}

impl GroupMember {
    /// Joins a group and returns the member's state.
    async fn join_group(
        args: &Args,
        connection: &mut Connection,
        group: String,
    ) -> Result<Self, String> {
        if args.mode == Mode::Heartbeats {
            // Rejoin until the group is complete, because a member may arrive after the first
            // rebalance has ended.
            let mut member_id = String::new();
            loop {
                let joined = join(connection, &group, &member_id).await?;
                member_id.clone_from(&joined.member_id);
                match sync_group(connection, &group, joined).await {
                    Ok((seat, members)) if members == args.members => return Ok(seat),
                    Err(why)
                        if !matches!(
                            why.code(),
                            Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration)
                        ) =>
                    {
                        return Err(why.into());
                    }
                    _ => {}
                }
            }
        }
        let member_id = format!("member-{}", clock::now().0);
        let mut seat = Self { group, member_id, generation_id: 0, owned: Some(Vec::new()) };
        seat.consumer_group_heartbeat(connection).await?;
        Ok(seat)
    }

    async fn heartbeat(&mut self, args: &Args, connection: &mut Connection) -> Result<(), String> {
        if args.mode == Mode::ConsumerHeartbeats {
            return self.consumer_group_heartbeat(connection).await;
        }
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: None,
        };
        let beat: HeartbeatResponse = connection.request(&request).await?;
        match ErrorCode::from_code(beat.error_code) {
            ErrorCode::None => Ok(()),
            error => Err(format!("{}: {}", self.group, error.name())),
        }
    }

    async fn consumer_group_heartbeat(
        &mut self,
        connection: &mut Connection,
    ) -> Result<(), String> {
        let joins = self.generation_id == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.generation_id,
            rebalance_timeout_ms: joins.then_some(30_000),
            subscribed_topic_names: joins.then(|| vec![TOPIC.to_owned()]),
            topic_partitions: self.owned.take(),
            ..Default::default()
        };
        let beat: ConsumerGroupHeartbeatResponse = connection.request(&request).await?;
        if beat.error_code != 0 {
            let error = ErrorCode::from_code(beat.error_code);
            return Err(format!("{}: {}", self.group, error.name()));
        }
        self.generation_id = beat.member_epoch;
        self.owned = beat.assignment.map(|assignment| assignment.topic_partitions);
        Ok(())
    }
}

async fn join(
    connection: &mut Connection,
    group: &str,
    member_id: &str,
) -> Result<JoinGroupResponse, String> {
    let request = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        member_id: member_id.to_owned(),
        protocol_type: "bench".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "p".to_owned(), metadata: vec![1; 64] }],
        ..Default::default()
    };
    let joined: JoinGroupResponse =
        connection.request_in_version(&request, JOIN_VERSION, TIMEOUT).await?;
    match ErrorCode::from_code(joined.error_code) {
        ErrorCode::None => Ok(joined),
        error => Err(format!("join: {}", error.name())),
    }
}

/// Sends SyncGroup, and returns the member with the size of its group. The leader encodes that size
/// as the length of each assignment.
async fn sync_group(
    connection: &mut Connection,
    group: &str,
    joined: JoinGroupResponse,
) -> Result<(GroupMember, usize), ClientError> {
    let assignments = joined.members.iter().map(|member| SyncGroupAssignment {
        member_id: member.member_id.clone(),
        assignment: vec![2; joined.members.len()],
    });
    let request = SyncGroupRequest {
        group_id: group.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: assignments.collect(),
        ..Default::default()
    };
    let synced: SyncGroupResponse = connection.request_in_version(&request, 3, TIMEOUT).await?;
    match ErrorCode::from_code(synced.error_code) {
        ErrorCode::None => Ok((
            GroupMember {
                group: group.to_owned(),
                member_id: joined.member_id,
                generation_id: joined.generation_id,
                owned: None,
            },
            synced.assignment.len(),
        )),
        error => Err(ClientError::from(error).context("sync")),
    }
}

/// Measures the CPU cost of heartbeats. Each member has its own connection, as real clients do. The
/// groups form one after the other, and the members of a group join concurrently.
async fn heartbeats(args: &Rc<Args>) -> Result<(), String> {
    let of_consumers = args.mode == Mode::ConsumerHeartbeats;
    if of_consumers {
        create_topic(&mut args.connect().await?, TOPIC, args.members as i32).await?;
    }
    let beats = Rc::new(Cell::new(0u64));
    let (seated, stop) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
    let failure: Rc<RefCell<Option<String>>> = Rc::default();
    // The default heartbeat intervals of the two protocols.
    let interval = Duration::from_secs(if of_consumers { 5 } else { 3 });
    for _ in 0..args.members {
        let (beats, seated, stop) = (Rc::clone(&beats), Rc::clone(&seated), Rc::clone(&stop));
        let (failure, args) = (Rc::clone(&failure), Rc::clone(args));
        runtime::spawn(async move {
            let run = async {
                let mut seats = Vec::new();
                for number in 0..args.groups {
                    let (group, mut connection) =
                        (format!("bench-{number}"), args.connect().await?);
                    seats.push((
                        GroupMember::join_group(&args, &mut connection, group).await?,
                        connection,
                    ));
                    seated.set(seated.get() + 1);
                }
                let pause = interval / args.groups as u32;
                let mut next = clock::now();
                while failure.borrow().is_none() {
                    for (seat, connection) in &mut seats {
                        next = next + pause;
                        timer::sleep_until(next).await;
                        match stop.get() {
                            false => seat.heartbeat(&args, connection).await?,
                            true => send_trivial_request(connection).await?,
                        }
                        beats.set(beats.get() + 1);
                    }
                }
                Ok::<_, String>(())
            };
            if let Err(why) = run.await {
                *failure.borrow_mut() = Some(why);
            }
        });
    }
    let failed = || failure.borrow().clone();
    while seated.get() < args.groups * args.members {
        timer::sleep(Duration::from_millis(50)).await;
        failed().map_or(Ok(()), Err)?;
    }
    // In the consumer protocol, members need several heartbeats to reach their assignments.
    timer::sleep(interval * if of_consumers { 4 } else { 1 }).await;
    let (share, each_us) = cost(args, &beats).await?;
    stop.set(true);
    let (least, _) = cost(args, &beats).await?;
    failed().map_or(Ok(()), Err)?;
    println!(
        "figure: {} {}groups of {} take {share:.2} % of a core, {each_us:.1} us a heartbeat; as many requests that do \
         nothing take {least:.2} %",
        args.groups,
        if of_consumers { "consumer " } else { "" },
        args.members,
    );
    Ok(())
}

/// Sends a request that the receiving shard answers immediately, so that its cost is only that of a
/// wake-up.
async fn send_trivial_request(connection: &mut Connection) -> Result<(), String> {
    let request = ListPartitionReassignmentsRequest::default();
    connection
        .request::<_, ListPartitionReassignmentsResponse>(&request)
        .await
        .map(drop)
        .map_err(String::from)
}

/// Measures the broker's CPU usage for `--seconds`. Returns the percentage of a core and the
/// microseconds per request.
async fn cost(args: &Args, requests: &Cell<u64>) -> Result<(f64, f64), String> {
    let usage = || process::usage(args.broker_pid).ok_or("the broker's process is gone");
    let (before, requests_before) = (usage()?, requests.get());
    timer::sleep(Duration::from_secs(args.seconds)).await;
    let (after, requests) = (usage()?, requests.get() - requests_before);
    let cpu_s = after.user_s + after.system_s - before.user_s - before.system_s;
    Ok((cpu_s / args.seconds as f64 * 100.0, cpu_s / requests.max(1) as f64 * 1e6))
}

/// Sends each member's heartbeats in turn without a pause, until no epoch or assignment changes.
/// Returns the number of assignments received.
async fn settle(seats: &mut [GroupMember], connection: &mut Connection) -> Result<usize, String> {
    let mut assignments = 0;
    loop {
        let (assignments_before, mut has_news) = (assignments, false);
        for seat in &mut *seats {
            let epoch = seat.generation_id;
            seat.consumer_group_heartbeat(connection).await?;
            assignments += usize::from(seat.owned.is_some());
            has_news |= seat.generation_id != epoch;
        }
        if assignments == assignments_before && !has_news {
            return Ok(assignments);
        }
    }
}

async fn join_large(args: &Args) -> Result<(), String> {
    /// The number of concurrent heartbeats. Each reconciliation step of a member waits for an
    /// fsync.
    const LANES: usize = 50;
    let mut first = args.connect().await?;
    let partitions = (10 * args.members).min(10_000);
    create_topic(&mut first, TOPIC, partitions as i32).await?;
    let mut lanes = Vec::new();
    for _ in 0..LANES {
        lanes.push((Vec::new(), args.connect().await?, Ok(0)));
    }
    let mut grow = async |by: usize| {
        let began = clock::now();
        for number in 0..by {
            lanes[number % LANES]
                .0
                .push(GroupMember::join_group(args, &mut first, "large".to_owned()).await?);
        }
        // Wait for two rounds without a new assignment, because a partition that a member on one
        // connection revokes last is assigned to a member on another in the next round.
        let mut quiet_rounds = 0;
        while quiet_rounds < 2 {
            let each = lanes.iter_mut().map(async |(seats, connection, reported)| {
                *reported = settle(seats, connection).await;
            });
            runtime::all(each.collect()).await;
            let reported = lanes.iter().map(|lane| lane.2.clone()).sum::<Result<usize, _>>()?;
            quiet_rounds += usize::from(reported == 0);
        }
        Ok::<_, String>(clock::now().since(began) as f64 / 1e6)
    };
    grow(args.members - 1).await?;
    let settled_ms = grow(1).await?;
    let usage = || process::usage(args.broker_pid).ok_or("the broker's process is gone");
    let (before, times) = (usage()?, 50);
    for _ in 0..times {
        grow(0).await?;
    }
    let after = usage()?;
    let cpu_s = after.user_s + after.system_s - before.user_s - before.system_s;
    println!(
        "a consumer group of {} with {partitions} partitions, whose members beat without a pause: a join is settled in \
         {settled_ms:.0} ms; a heartbeat costs {:.1} us",
        args.members,
        cpu_s * 1e6 / (2 * times * args.members) as f64
    );
    Ok(())
}

async fn rebalance(args: &Args) -> Result<(), String> {
    let mut connections = Vec::new();
    for _ in 0..args.members {
        let opened = args.connect().await?;
        connections.push(Rc::new(RefCell::new(Some(opened))));
    }
    let group = format!("rebalance-{}", clock::unix_ms());
    let mut ids = vec![String::new(); args.members];
    let mut trips = Vec::new();
    for round in 0..12 {
        // All other members have joined and are waiting when the last member joins.
        let responses: Rc<RefCell<Vec<(usize, JoinGroupResponse)>>> = Rc::default();
        let last_sent = Rc::new(Cell::new(clock::now()));
        let start = |number: usize| {
            let (connection, responses) = (Rc::clone(&connections[number]), Rc::clone(&responses));
            let (group, id) = (group.clone(), ids[number].clone());
            runtime::spawn(async move {
                let mut own = connection.borrow_mut().take().expect("one request at a time");
                if let Ok(joined) = join(&mut own, &group, &id).await {
                    responses.borrow_mut().push((number, joined));
                }
                *connection.borrow_mut() = Some(own);
            });
        };
        // The leader joins first, because only its JoinGroup starts a rebalance of a stable group.
        start(0);
        if round > 0 {
            timer::sleep(Duration::from_millis(20)).await;
        }
        (1..args.members - 1).for_each(start);
        if round > 0 {
            timer::sleep(Duration::from_millis(100)).await;
        }
        last_sent.set(clock::now());
        start(args.members - 1);
        let limit = clock::now() + TIMEOUT;
        while responses.borrow().len() < args.members {
            timer::sleep(Duration::from_micros(20)).await;
            if clock::now() > limit {
                return Err(format!("{} of {} joined", responses.borrow().len(), args.members));
            }
        }
        let settled_us = clock::now().since(last_sent.get()) as f64 / 1e3;
        let mut joined = std::mem::take(&mut *responses.borrow_mut());
        // The leader uses the first connection from now on.
        joined.sort_by_key(|(_, joined)| joined.leader != joined.member_id);
        let mut order: Vec<usize> = joined.iter().map(|(number, _)| *number).collect();
        let mut seats = Vec::new();
        for (number, joined) in joined {
            ids[number] = joined.member_id.clone();
            let mut own = connections[number].borrow_mut().take().expect("idle");
            seats.push(sync_group(&mut own, &group, joined).await?);
            *connections[number].borrow_mut() = Some(own);
        }
        let leader = order.remove(0);
        connections.swap(0, leader);
        ids.swap(0, leader);
        // The baseline: all members send a small request at the same time.
        let answered = Rc::new(Cell::new(0));
        let began = clock::now();
        for connection in &connections {
            let (connection, answered) = (Rc::clone(connection), Rc::clone(&answered));
            runtime::spawn(async move {
                let mut own = connection.borrow_mut().take().expect("idle");
                let response = own.request(&ApiVersionsRequest::default()).await;
                let _: Result<ApiVersionsResponse, _> = response;
                *connection.borrow_mut() = Some(own);
                answered.set(answered.get() + 1);
            });
        }
        while answered.get() < args.members {
            timer::sleep(Duration::from_micros(20)).await;
        }
        let trip_us = clock::now().since(began) as f64 / 1e3;
        if round >= 2 {
            trips.push((settled_us / trip_us, settled_us, trip_us));
        }
    }
    trips.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (ratio, settled, trip) = trips[trips.len() / 2];
    println!(
        "a group of {}: from the last join to the last of all answers {settled:.0} us; everyone asking \
         something small at once {trip:.0} us; ratio {ratio:.2} (median of {})",
        args.members,
        trips.len()
    );
    Ok(())
}

async fn create_topic(
    connection: &mut Connection,
    name: &str,
    partitions: i32,
) -> Result<(), String> {
    let num_partitions = Some(partitions);
    let new = CreatableTopic { name: name.to_owned(), num_partitions, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![new], ..Default::default() };
    let created: CreateTopicsResponse = connection.request(&request).await?;
    match ErrorCode::from_code(created.topics[0].error_code) {
        ErrorCode::None => Ok(()),
        error => Err(format!("{name}: {}", error.name())),
    }
}

async fn commits(args: &Args) -> Result<(), String> {
    let mut connection = args.connect().await?;
    let topic = format!("commits-{}", clock::unix_ms());
    create_topic(&mut connection, &topic, 10).await?;
    // The number of concurrent commits, which is enough to sustain the rate.
    const LANES: u64 = 20;
    let (done, failed) = (Rc::new(Cell::new(0u64)), Rc::new(Cell::new(0u64)));
    for lane in 0..LANES {
        let mut connection = args.connect().await?;
        let (done, failed, topic) = (Rc::clone(&done), Rc::clone(&failed), topic.clone());
        let pause = Duration::from_nanos(1_000_000_000 * LANES / args.rate.max(1));
        runtime::spawn(async move {
            let mut next = clock::now();
            for offset in 0.. {
                next = next + pause;
                timer::sleep_until(next).await;
                let partition = OffsetCommitPartition {
                    partition_index: (offset % 10) as i32,
                    committed_offset: offset,
                    committed_metadata: Some(String::new()),
                    ..Default::default()
                };
                let request = OffsetCommitRequest {
                    group_id: format!("commits-{lane}"),
                    topics: vec![OffsetCommitTopic {
                        name: topic.clone(),
                        partitions: vec![partition],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                match connection.request::<_, OffsetCommitResponse>(&request).await {
                    Ok(response) if response.topics[0].partitions[0].error_code == 0 => {
                        done.set(done.get() + 1);
                    }
                    _ => failed.set(failed.get() + 1),
                }
            }
        });
    }
    timer::sleep(Duration::from_secs(args.seconds)).await;
    println!("{:.0} commits/s, {} failed", done.get() as f64 / args.seconds as f64, failed.get());
    Ok(())
}
