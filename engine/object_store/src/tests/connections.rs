//! Keep-alive, the limits on connections, and dropped futures.

use super::support::{KEYS, SCRIPTED, assert_fails, body, bucket_of, pattern, response, simulate};
use crate::error::ErrorKind;
use fake_store::{Fault, Operation};
use runtime::socket::Listener;
use runtime::timer::within;
use runtime::{all, both, spawn, timer};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn connections_are_reused_and_a_stale_one_fails_nothing() {
    simulate(|store, bucket| async move {
        bucket.put("k", &body(b"abc")).await.unwrap();
        bucket.get("missing").await.unwrap();
        bucket.get_parts("k", 1, &[1]).await.unwrap();
        bucket.list("").await.unwrap();
        assert!(store.take_requests().iter().all(|request| request.connection == 1));

        store.set_faults(|_| Some(Fault::CloseAfterResponse));
        let mut version = None;
        for round in 0..5 {
            bucket.get("k").await.unwrap();
            version = Some(bucket.swap("head", &[round], version.as_ref()).await.unwrap());
        }
        assert_eq!(store.count(Operation::Swap), 5);
    });
}

#[test]
fn uploads_do_not_starve_reads_and_connections_are_bounded() {
    simulate(|store, bucket| async move {
        let slow = Fault::Delay(Duration::from_secs(10));
        store.set_faults(move |request| (request.operation == Operation::Put).then_some(slow));
        let bucket = &*bucket;
        let upload = |_| async move { bucket.put("k", &body(b"abc")).await.unwrap() };
        let read = |_| async move { assert!(bucket.get("missing").await.unwrap().is_none()) };
        let reads = async {
            all((0..100).map(read).collect()).await;
            assert!(!store.contains("p/k"), "the reads waited for an upload");
        };
        both(all((0..50).map(upload).collect()), reads).await;
        let requests = store.take_requests();
        let connections: BTreeSet<u64> =
            requests.iter().map(|request| request.connection).collect();
        assert!(requests.len() == 150 && connections.len() <= 32, "{connections:?}");
    });
}

#[test]
fn a_dropped_request_leaves_nothing_for_the_next_one() {
    simulate(|store, bucket| async move {
        store.insert("p/large", pattern(100_000));
        store.insert("p/small", b"abc".to_vec());
        let (mut dropped, bytes) = (0, body(&pattern(100_000)));
        for step in 0..60 {
            let limit = Duration::from_micros(step * step * 3);
            dropped +=
                u32::from(within(limit, bucket.get_parts("large", 1, &[99_000])).await.is_none());
            dropped += u32::from(within(limit, bucket.put("large", &bytes)).await.is_none());
            assert_eq!(bucket.get("small").await.unwrap().unwrap().0, b"abc");
        }
        assert!(dropped > 0);
        assert!(store.get("p/large").unwrap() == pattern(100_000));
    });
}

#[test]
fn a_rejection_is_seen_while_the_body_is_still_being_sent() {
    simulate(|_, _| async {
        let bucket = bucket_of(&format!("url=s3://weir endpoint=http://{SCRIPTED} {KEYS}"));
        assert_fails(
            bucket.get("k").await,
            ErrorKind::Unavailable,
            "cannot connect to http://127.0.0.1:9001",
        );
        let listener = Listener::bind(SCRIPTED, false).unwrap();
        spawn(async move {
            let socket = listener.accept().await.unwrap();
            let rejection = response(400, "<Error><Code>ExpiredToken</Code></Error>");
            socket.send(&mut body(rejection.as_bytes()).to_vec()).await.unwrap();
            timer::sleep(Duration::from_secs(3600)).await;
        });
        assert_fails(bucket.put("k", &body(&pattern(8 << 20))).await, ErrorKind::Denied, "expired");
    });
}
