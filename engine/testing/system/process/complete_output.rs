//! `weir consume` prints every committed record or fails, and obeys or refuses client properties.

use crate::common::{BrokerExt, body, start_broker, temporary};
use crate::produce_consume::{Running, failure, numbers, remarks, rows, text};
use crate::three_nodes::three_nodes;
use model::{BatchBuilder, Compression, Producer, ProducerId, TopicRef};
use std::io::{BufRead as _, BufReader, Read as _};
use testkit::{Broker, eventually};
use wire::messages::{
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse,
};
use wire::{ApiKey, produce};

/// Writes its `id` to the topic `t` in a transaction, and returns what ends that transaction.
fn begin(broker: &Broker, id: &'static str) -> impl FnOnce(bool) + use<> {
    let mut client = broker.client();
    let init = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let found = eventually("the coordinator assigns a producer id", || {
        Some(client.call::<_, InitProducerIdResponse>(&init, 5)).filter(|one| one.error_code == 0)
    });
    let (producer_id, producer_epoch) = (found.producer_id, found.producer_epoch);
    let mut builder = BatchBuilder::default();
    builder.begin(1000);
    builder.set_producer(Producer { id: ProducerId(producer_id), epoch: producer_epoch }, 0, true);
    builder.push(1000, None, Some(id.as_bytes()), &[]);
    let batch = [(0, builder.finish(Compression::None))];
    let frame = client.frame(ApiKey::Produce, 12, |out| {
        let topic = TopicRef::Name("t");
        produce::put_transactional_request(out, 12, id, 30_000, topic, batch.into_iter());
    });
    client.send(&frame);
    let response = client.receive().unwrap();
    let succeeded = |_, _, error: model::ErrorCode, _| assert_eq!(error.code(), 0);
    produce::read_response(body(&response, ApiKey::Produce, 12), 12, succeeded).unwrap();
    move |committed| {
        let end = EndTxnRequest {
            transactional_id: id.to_owned(),
            producer_id,
            producer_epoch,
            committed,
        };
        assert_eq!(client.call::<_, EndTxnResponse>(&end, 5).error_code, 0);
    }
}

/// The records of `t` have the offsets 0, 2 and 4.
fn with_each_outcome() -> (Broker, impl FnOnce(bool)) {
    let broker = start_broker(&["--group.initial.rebalance.delay.ms=0"]);
    text(&broker.address, "topic create t -p 1 -c retention.ms=-1", "");
    for (id, end) in [("aborted", 2), ("committed", 4)] {
        begin(&broker, id)(id == "committed");
        eventually("the marker is written", || {
            rows(&broker.address, "topic describe t")[0]["partitions"][0]["last_stable"] == end
        });
    }
    let open = begin(&broker, "open");
    (broker, open)
}

#[test]
fn consume_prints_committed_records_and_fails_if_an_open_transaction_hides_some() {
    let (broker, end_transaction) = with_each_outcome();
    let at = &broker.address;
    assert_eq!(text(at, "consume t", ""), "committed\n");
    assert_eq!(text(at, "consume t --read-uncommitted", ""), "aborted\ncommitted\nopen\n");
    assert_eq!(text(at, "consume t --read-committed -f -n 1", ""), "committed\n");
    let running = rows(at, "transaction list --running-longer-than 0");
    assert!(running.iter().any(|row| row["transactional_id"] == "open"), "{running:?}");
    eventually("completed transactions are not listed as running", || {
        rows(at, "transaction list --running-longer-than 0").len() == 1
    });
    assert_eq!(rows(at, "transaction list").len(), 3);

    begin(&broker, "later")(true);
    text(at, "produce t", "plain\n");
    std::thread::scope(|scope| {
        for flags in ["", "--format json", "--until-offset 6", "-o -1", "--from-time 1h", "-g g"] {
            scope.spawn(move || {
                eventually("the command names the transaction", || {
                    let why = failure(at, &format!("consume t --timeout 1s {flags}"), "");
                    why.contains("follow an open transaction").then_some(()).ok_or(why)
                });
            });
        }
    });
    for flags in ["-n 1", "--until-offset 4", "--until-offset 5"] {
        assert_eq!(text(at, &format!("consume t {flags}"), ""), "committed\n", "{flags}");
    }
    let mut waiting = Running::start(at, "consume t --timeout 10m");
    let mut errors = BufReader::new(waiting.0.stderr.take().unwrap()).lines();
    assert!(errors.next().unwrap().unwrap().contains("waiting for the open transaction in t-0"));
    end_transaction(false);
    let output = waiting.finish(b"");
    assert_eq!(
        (output.status.code(), &*output.stdout),
        (Some(0), &b"committed\nlater\nplain\n"[..])
    );
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn consume_fails_at_an_open_transaction_while_a_coordinator_does_not_respond() {
    let mut cluster = three_nodes(&["--broker.session.timeout.ms=600000"]);
    let at = cluster.bootstrap_servers();
    let leader = rows(&at, "cluster partitions t")[0]["leader"].as_u64().unwrap() as usize - 1;
    let id = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p"]
        .into_iter()
        .find(|id| {
            let request =
                FindCoordinatorRequest { key: (*id).to_owned(), key_type: 1, ..Default::default() };
            let found = eventually("the coordinator is known", || {
                let response: FindCoordinatorResponse =
                    cluster.nodes[leader].client().call(&request, 3);
                (response.error_code == 0).then_some(response.node_id)
            });
            found as usize == leader + 1
        });
    let _open = begin(&cluster.nodes[leader], id.expect("each broker coordinates some ids"));
    let at = cluster.nodes[leader].address.clone();
    assert_eq!(text(&at, "consume t", ""), "");
    cluster.nodes[(leader + 1) % 3].process().signal("STOP").unwrap();
    eventually("the command cannot rule a commit out", || {
        failure(&at, "consume t --timeout 2s", "").contains("follow an open transaction")
    });
}

#[test]
fn consume_fails_if_records_are_deleted_before_it_reads_them() {
    let broker = start_broker(&["--group.initial.rebalance.delay.ms=0"]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    text(at, "produce t", &format!("{}\n", "x".repeat(999)).repeat(5000));
    text(at, "consume t -g g -n 10", "");
    // The records exceed a fetch and a pipe's buffer, so the command waits for its reader.
    let mut dump = Running::start(at, "consume t");
    dump.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    text(at, "topic delete-records t -p 0 -o 4990", "");
    let overtaken = dump.finish(b"");
    assert_eq!(overtaken.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&overtaken.stderr).contains("to 4989 of t-0 were deleted"));
    for flags in ["-o 7", "-g g"] {
        assert!(failure(at, &format!("consume t {flags}"), "").contains("add --yes"), "{flags}");
        assert_eq!(text(at, &format!("consume t {flags} --yes"), "").lines().count(), 10);
    }
    assert!(failure(at, "consume t -o 9999 -f", "").contains("beyond the end 5000"));
    assert_eq!(remarks(at, "consume t", ""), "");
}

#[test]
fn consume_that_is_refused_for_one_partition_prints_and_commits_nothing_of_the_others() {
    let broker = start_broker(&["--group.initial.rebalance.delay.ms=0"]);
    let at = &broker.address;
    text(at, "topic create t -p 3", "");
    for partition in 0..3 {
        text(at, &format!("produce t -p {partition}"), "a\nb\nc\n");
    }
    text(at, "group reset-offsets g -t t --to-offset 1 --execute", "");
    text(at, "topic delete-records t -p 1 -o 2", "");
    let refused = Running::start(at, "consume t -g g").finish(b"");
    assert!(refused.status.code() == Some(1) && refused.stdout.is_empty(), "{refused:?}");
    assert_eq!(text(at, "consume t -g g --yes", "").lines().count(), 5);
}

#[test]
fn client_property_is_obeyed_or_refused_and_a_file_may_have_those_of_applications() {
    let (broker, _open) = with_each_outcome();
    let (at, home) = (&broker.address, temporary());
    let file = home.path().join("client");
    let all = "aborted\ncommitted\nopen\n";
    // Each row has the file, the command, and its output or a part of its error.
    for (properties, command, expected) in [
        ("", "consume t -X isolation.level=read_uncommitted", Ok(all)),
        ("isolation.level=read_uncommitted", "consume t", Ok(all)),
        ("isolation.level=read_uncommitted", "consume t --read-committed -n 1", Ok("committed\n")),
        ("", "consume t -X isolation.level=read_uncommitted --read-committed", Err("remove one")),
        ("", "consume t -X isolation.level=none", Err("expected read_committed or")),
        ("isolaton.level=read_uncommitted", "consume t", Err("did you mean isolation.level?")),
        ("ISOLATION_LEVEL=read_uncommitted", "consume t", Err("did you mean isolation.level?")),
        ("security.protocl=SSL", "topic list", Err("did you mean security.protocol?")),
        ("auto.offset.reset=latest", "consume t --until-time now", Ok("")),
        ("group.id=app", "consume t", Err("-X group.id=")),
        ("group.id=app", "consume t -X group.id= -n 1", Ok("committed\n")),
        ("", "consume t -X group.id=mine -n 1", Ok("committed\n")),
        ("enable.auto.commit=false", "consume t -g g", Err("commits what it prints")),
        (
            "enable.auto.commit=false\nfetch.min.bytes=9\nacks=1",
            "consume t -n 1",
            Ok("committed\n"),
        ),
        ("", "consume t -X fetch.min.bytes=9", Err("fetch.min.bytes would have no effect")),
        ("", "topic list -X isolation.level=read_committed", Err("would have no effect")),
        ("request.timeout.ms=soon", "topic list", Err("expected milliseconds")),
        ("transactional.id=a", "produce t", Err("writes no transactions")),
        ("partitioner=consistent_random", "produce t", Err("murmur2")),
        ("", "produce t -X acks=2", Err("expected all")),
    ] {
        std::fs::write(&file, properties).unwrap();
        let command = format!("{command} --command-config {}", file.display());
        match expected {
            Ok(output) => assert_eq!(text(at, &command, ""), output, "{properties} {command}"),
            Err(cause) => {
                let why = failure(at, &command, "refused\n");
                assert!(why.contains(cause), "{properties} {command}: {why}");
            }
        }
    }
    let groups = Vec::from_iter(rows(at, "group list").into_iter().map(|row| row["group"].clone()));
    assert_eq!(groups, ["mine"]);
    text(at, "topic create small -p 1 -c max.message.bytes=1000", "");
    let large = "x".repeat(5000);
    failure(at, "produce small", &large);
    text(at, "produce small -X compression.type=zstd", &large);
    text(at, "quota set --client-id slow producer_byte_rate=20000", "");
    text(at, "topic create free -p 1", "");
    eventually("the quota of the client id applies", || {
        remarks(at, "produce free -X client.id=slow", &numbers(0..9000)).contains("throttling")
    });
}
