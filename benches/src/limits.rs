//! Fills a running broker up to its limits, and checks that it rejects one more of each item.

use benches::metadata_load::{GROUP, MetadataLoad, Refused, in_batches, patiently};
use benches::{Client, frame};
use model::limits::PARTITIONS_MAX;
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId, TopicRef};
use std::net::TcpStream;
use std::time::Instant;
use wire::header::read_response_header;
use wire::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
};
use wire::{ApiKey, produce};

#[derive(clap::Args)]
pub(crate) struct Args {
    /// A single broker without topics, with an authorizer and one partition in each internal topic
    #[arg(long)]
    bootstrap_server: String,
    /// Its process, whose memory is measured
    #[arg(long)]
    broker_pid: u32,
}

pub(crate) fn run(args: &Args) {
    let stream = TcpStream::connect(&args.bootstrap_server).expect("the broker listens");
    let mut load = MetadataLoad::new(Client::new(stream, 16 << 20), 1);
    reach_limits(&mut load);
    let usage = runtime::process::usage(args.broker_pid).expect("the broker runs");
    println!("resident memory with all of these: {} MB", usage.resident_bytes / 1_000_000);
}

/// Calls `add` to create `limit` items of one kind, such as ACLs or groups, and panics unless the
/// broker rejects one more.
fn reach(
    what: &str,
    limit: usize,
    mut add: impl FnMut(std::ops::Range<usize>) -> Result<(), Refused>,
) {
    let began = Instant::now();
    in_batches(0..limit, &mut add).unwrap_or_else(|refused| panic!("{what}: {refused:?}"));
    let seconds = began.elapsed().as_secs_f64();
    let (error, message) = add(limit..limit + 1).expect_err(what);
    println!(
        "{limit} {what} in {seconds:.1} s; one more: {} {}",
        error.name(),
        message.unwrap_or_default()
    );
}

fn reach_limits(load: &mut MetadataLoad) {
    load.create_topics(["topic-0".to_owned()].into_iter(), 1).expect("the first topic");
    reach("groups", 10_000, |mut numbers| {
        numbers.try_for_each(|number| patiently(|| load.commit(number)))
    });
    reach("transactional ids", 10_000, |mut numbers| {
        numbers.try_for_each(|number| patiently(|| init_producer(&mut load.client, number)))
    });
    reach("groups with settings", 10_000, |numbers| {
        load.configure(
            GROUP,
            numbers.map(|number| format!("group-{number}")),
            ("share.auto.offset.reset", "earliest"),
        )
    });
    reach("ACLs", 50_000, |numbers| load.create_acls(numbers));
    reach("users", 50_000, |numbers| load.set_users(numbers));
    let began = Instant::now();
    (0..1_000_000).for_each(|id| assert_eq!(produce_as(&mut load.client, id), id));
    assert_eq!(produce_as(&mut load.client, 0), 0, "the first producer's retry is recognized");
    println!("1000000 producer ids in {:.1} s", began.elapsed().as_secs_f64());
    // `topic-0` and the two internal topics have one partition each.
    reach("more partitions", PARTITIONS_MAX - 3, |numbers| {
        load.create_topics([format!("full-{}", numbers.start)].into_iter(), numbers.len() as i32)
    });
}

fn init_producer(client: &mut Client, number: usize) -> Result<(), Refused> {
    let id = format!("producer-{number}");
    let _: FindCoordinatorResponse = client
        .ask(&FindCoordinatorRequest { key: id.clone(), key_type: 1, ..Default::default() }, 2);
    let request = InitProducerIdRequest {
        transactional_id: Some(id),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    match ErrorCode::from_code(client.ask::<_, InitProducerIdResponse>(&request, 4).error_code) {
        ErrorCode::None => Ok(()),
        error => Err((error, None)),
    }
}

/// Sends a producer's first batch, and returns its offset.
fn produce_as(client: &mut Client, id: i64) -> i64 {
    let (mut builder, now_ms, mut offset) =
        (BatchBuilder::default(), runtime::clock::unix_ms(), -1);
    builder.begin(now_ms);
    builder.set_producer(Producer { id: ProducerId(id), epoch: 0 }, 0, false);
    builder.push(now_ms, None, None, &[]);
    let batches = [(0, builder.finish(Compression::None))].into_iter();
    let response = client.exchange(&frame(ApiKey::Produce, 9, |out| {
        produce::put_request(out, 9, 1, 60_000, TopicRef::Name("topic-0"), batches);
    }));
    let (_, body) = read_response_header(response, ApiKey::Produce, 9).expect("a header");
    produce::read_response(body, 9, |_, _, _, base| offset = base).expect("a response");
    offset
}
