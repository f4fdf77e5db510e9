//! No fault of a store is taken for a result, and each error says what to do.

use super::support::{
    FAKE, KEYS, SCRIPTED, assert_fails, body, bucket_of, config_of, pattern, response, script,
    simulate,
};
use crate::error::ErrorKind::{Conflict, Denied, Unavailable, Unsupported};
use crate::handle::Bucket;
use crate::store::Store;
use fake_store::{FakeStore, Fault, Operation};
use runtime::timer;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

fn always(store: &FakeStore, fault: Fault) {
    store.set_faults(move |_| Some(fault));
}

fn once(store: &FakeStore, fault: Fault) {
    let mut pending = Some(fault);
    store.set_faults(move |_| pending.take());
}

#[test]
fn idempotent_requests_are_retried_on_new_connections_up_to_a_limit() {
    simulate(|store, bucket| async move {
        let stall = Fault::Delay(Duration::from_secs(600));
        for fault in [Fault::Unavailable, Fault::LoseResponse, Fault::ErrorIn200, stall] {
            once(&store, fault);
            bucket.put("k", &body(b"abc")).await.unwrap();
            once(&store, fault);
            assert_eq!(bucket.get("k").await.unwrap().unwrap().0, b"abc");
            once(&store, fault);
            assert_eq!(bucket.list("").await.unwrap().len(), 1);
            store.take_requests();

            always(&store, fault);
            assert_fails(bucket.get("k").await, Unavailable, "cannot read \"k\"");
            let mut connections: Vec<u64> =
                store.take_requests().iter().map(|request| request.connection).collect();
            connections.dedup();
            assert_eq!(connections.len(), 4, "{fault:?}");
            assert_fails(bucket.get_parts("k", 0, &[2]).await, Unavailable, "\"k\"");
            assert_fails(bucket.put("k", &body(b"abc")).await, Unavailable, "\"k\"");
            assert_fails(bucket.list("").await, Unavailable, "cannot list");
            assert_fails(bucket.delete(&["gone".to_owned()]).await, Unavailable, "\"gone\"");
        }
    });
}

#[test]
fn a_swap_is_sent_once_and_may_land_after_its_error() {
    simulate(|store, bucket| async move {
        let minute = Duration::from_secs(60);
        let faults = [
            Fault::LoseResponse,
            Fault::LandLate(minute),
            Fault::Delay(minute),
            Fault::Unavailable,
            Fault::ErrorIn200,
        ];
        for (index, fault) in faults.into_iter().enumerate() {
            once(&store, fault);
            assert_fails(bucket.swap("head", b"1", None).await, Unavailable, "\"head\"");
            assert_eq!(store.contains("p/head"), index == 0, "{fault:?}");
            timer::sleep(minute * 2).await;
            assert_eq!(store.remove("p/head"), index < 3, "{fault:?}");
            assert_eq!(store.count(Operation::Swap), index as u64 + 1);
        }
        once(&store, Fault::Unavailable);
        bucket.swap_patiently("other", b"1", None).await.unwrap();
        once(&store, Fault::Error(409, "ConditionalRequestConflict"));
        assert_fails(bucket.swap("head", b"1", None).await, Conflict, "\"head\"");
        let version = bucket.swap("head", b"1", None).await.unwrap();
        store.remove("p/head");
        assert_fails(bucket.swap("head", b"2", Some(&version)).await, Conflict, "\"head\"");
    });
}

#[test]
fn a_cut_body_or_an_ignored_range_yields_no_bytes() {
    simulate(|store, bucket| async move {
        store.insert("p/k", pattern(1000));
        always(&store, Fault::CutBody);
        assert_fails(bucket.get("k").await, Unavailable, "closed");
        assert_fails(bucket.get_parts("k", 0, &[10, 10]).await, Unavailable, "closed");
        assert_fails(bucket.list("").await, Unavailable, "closed");
        store.insert("p/large", pattern(900_000));
        assert_fails(
            bucket.get_parts("large", 0, &[300_000, 600_000]).await,
            Unavailable,
            "closed",
        );
        always(&store, Fault::IgnoreRange);
        for (from, length) in [(0, 10), (10, 10), (10, 1000)] {
            assert_fails(
                bucket.get_parts("k", from, &[length]).await,
                Unavailable,
                "requested range",
            );
        }
        once(&store, Fault::IgnoreRange);
        assert_eq!(bucket.get_parts("k", 10, &[2]).await.unwrap()[0][..], [10, 11]);
    });
}

#[test]
fn a_bulk_delete_succeeds_only_if_every_key_is_gone() {
    simulate(|store, bucket| async move {
        let keys: Vec<String> = (0..1001).map(|index| format!("{index:04}")).collect();
        keys.iter().for_each(|key| store.insert(&format!("p/{key}"), Vec::new()));
        assert_eq!(bucket.list("").await.unwrap().len(), 1001);
        store.set_faults(|request| (request.key == "p/1000").then_some(Fault::FailOneKey));
        assert_fails(bucket.delete(&keys).await, Unavailable, "for 1000");
        assert_eq!(store.keys(), ["p/1000"]);
        once(&store, Fault::FailOneKey);
        bucket.delete(&keys[1000..]).await.unwrap();
        assert!(store.keys().is_empty());
    });
}

#[test]
fn rejections_name_the_remedy_and_are_not_retried() {
    simulate(|store, bucket| async move {
        for (fault, expected) in [
            (Fault::Denied, "s3:ListBucket"),
            (Fault::Error(400, "ExpiredToken"), "have expired"),
            (Fault::Error(403, "RequestTimeTooSkewed"), "NTP"),
            (Fault::Error(301, "PermanentRedirect"), "weir.remote.storage.region"),
            (Fault::Error(403, "InvalidObjectState"), "archived"),
            (Fault::Error(404, ""), "weir.remote.storage.endpoint"),
        ] {
            always(&store, fault);
            assert_fails(bucket.get("k").await, Denied, expected);
            assert_eq!(store.take_requests().len(), 1);
        }
        store.clear_faults();
        for (change, expected) in [
            ("secret.access.key=hidden", "check the secret access key"),
            ("access.key.id=hidden", "check the access key ID"),
            ("region=eu-west-1", "set weir.remote.storage.region=us-east-1"),
            ("url=s3://missing", "the bucket missing does not exist"),
            ("access.key.id= secret.access.key=", "no credentials were found"),
        ] {
            let bucket =
                bucket_of(&format!("url=s3://weir endpoint=http://{FAKE} {KEYS} {change}"));
            assert_fails(bucket.get("k").await, Denied, expected);
            assert_fails(bucket.get_parts("k", 0, &[1]).await, Denied, expected);
            assert_fails(bucket.swap("k", b"", None).await, Denied, expected);
            assert_fails(bucket.list("").await, Denied, expected);
            assert_fails(bucket.probe("").await, Denied, expected);
        }
    });
}

#[test]
fn malformed_responses_are_errors() {
    simulate(|_, _| async {
        let next = Rc::new(RefCell::new(String::new()));
        let scripted = Rc::clone(&next);
        script(move |_| scripted.borrow().clone());
        let bucket = bucket_of(&format!("url=s3://weir endpoint=http://{SCRIPTED} {KEYS}"));
        for (page, expected) in [
            ("", "incomplete"),
            ("<IsTruncated>true</IsTruncated>", "incomplete"),
            ("<IsTruncated>false</IsTruncated><Contents><Key>a</Key></Contents>", "incomplete"),
            (
                "<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>",
                "repeats",
            ),
            ("<IsTruncated>false</IsTruncated><Contents>", "lacks the result"),
        ] {
            next.replace(response(200, &format!("<ListBucketResult>{page}</ListBucketResult>")));
            assert_fails(bucket.list("").await, Unavailable, expected);
        }
        let ok = "HTTP/1.1 200 OK\r\nETag: \"e\"\r\nConnection: close\r\n";
        for raw in [
            "not HTTP\r\n\r\n".to_owned(),
            format!("{ok}\r\nunframed"),
            format!("{ok}Content-Length: -1\r\n\r\n"),
            format!("{ok}Transfer-Encoding: chunked\r\n\r\n2\r\nabc\r\n0\r\n\r\n"),
            format!("{ok}Transfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n"),
            response(500, &"<a>".repeat(200)),
            response(500, "<Error><Code>hidden\n</Code><Token-0>hidden</Token-0></Error>"),
        ] {
            next.replace(raw);
            assert_fails(bucket.get("k").await, Unavailable, "\"k\"");
        }
        for (range, bytes) in [("0-1/9", "ab"), ("1-2/9", "abc"), ("1-2/9", "a")] {
            next.replace(format!("HTTP/1.1 206 X\r\nContent-Range: bytes {range}\r\n\r\n{bytes}"));
            assert_fails(bucket.get_parts("k", 1, &[2]).await, Unavailable, "range");
        }
        let chunks =
            "Transfer-Encoding: chunked\r\n\r\n1;x=y\r\na\r\nA\r\n0123456789\r\n0\r\nT: v\r\n\r\n";
        next.replace(format!("HTTP/1.1 100 Continue\r\n\r\n{ok}{chunks}"));
        assert_eq!(bucket.get("k").await.unwrap().unwrap().0, b"a0123456789");
    });
}

#[test]
fn the_probe_refuses_only_a_proven_violation() {
    simulate(|store, bucket| async move {
        for (fault, kind, expected) in [
            (Fault::IgnoreConditions, Unsupported, "ignores If-None-Match"),
            (Fault::CheckConditionEarly(Duration::from_secs(1)), Unsupported, "concurrent"),
            (Fault::Error(501, "NotImplemented"), Unsupported, "If-Match"),
            (Fault::Unavailable, Unavailable, "503"),
            (Fault::LoseResponse, Unavailable, "closed"),
            (Fault::Denied, Denied, "403"),
        ] {
            store
                .set_faults(move |request| (request.operation == Operation::Swap).then_some(fault));
            assert_fails(bucket.probe("probes").await, kind, expected);
            assert!(store.keys().is_empty(), "{fault:?}");
        }
        let mut requests = 0;
        store.set_faults(move |_| {
            requests += 1;
            (requests == 4).then_some(Fault::IgnoreConditions)
        });
        assert_fails(bucket.probe("probes").await, Unsupported, "ignores If-Match");
        // A single failure at any step is retried.
        for failing in 1..=14 {
            for fault in [Fault::Unavailable, Fault::LoseResponse, Fault::Error(400, "Throttling")]
            {
                let mut requests = 0;
                store.set_faults(move |_| {
                    requests += 1;
                    (requests == failing).then_some(fault)
                });
                bucket.probe("probes").await.unwrap();
                assert!(store.keys().is_empty());
            }
        }
    });
}

#[test]
fn uploads_use_crc32c_only_where_it_is_enforced_and_requests_are_counted() {
    simulate(|store, _| async move {
        for fault in [Some(Fault::IgnoreCrc32c), None] {
            let shared = Store::new(config_of(FAKE, "p"));
            let bucket = Bucket::new(std::sync::Arc::clone(&shared));
            store.set_faults(move |_| fault);
            bucket.probe("").await.unwrap();
            once(&store, Fault::Unavailable);
            bucket.put("k", &body(b"abc")).await.unwrap();
            assert_eq!(store.take_requests().last().unwrap().has_crc32c, fault.is_none());
            bucket.get("missing").await.unwrap();
            let counts: Vec<_> = shared
                .counts()
                .iter()
                .map(|of| (of.operation, of.requests, of.errors, of.bytes))
                .collect();
            assert_eq!(counts[..3], [("get", 1, 0, 0), ("put", 2, 1, 3), ("swap", 0, 0, 0)]);
        }
    });
}

#[test]
fn the_probe_finds_a_store_that_needs_unquoted_etags() {
    simulate(async |store, bucket| {
        store.require_unquoted_etags();
        bucket.probe("probe/").await.unwrap();
        let first = bucket.swap("key", b"1", None).await.unwrap();
        bucket.swap("key", b"2", Some(&first)).await.unwrap();
        assert!(bucket.swap("key", b"3", Some(&first)).await.is_err());
    });
}

#[test]
fn upload_meets_a_bucket_encryption_policy_or_fails_with_an_error_that_names_it() {
    use super::support::{FAKE, KEYS, bucket_of};
    simulate(async |store, plain| {
        store.require_encryption();
        let denied = plain.probe("probe/").await.unwrap_err().to_string();
        assert!(denied.contains("weir.remote.storage.server.side.encryption"), "{denied}");
        let (name, region) = (fake_store::BUCKET, fake_store::REGION);
        let bucket = bucket_of(&format!(
            "url=s3://{name} endpoint=http://{FAKE} region={region} {KEYS} \
             server.side.encryption=aws:kms kms.key.id=arn:aws:kms:r:1:key/a"
        ));
        bucket.probe("probe/").await.unwrap();
        bucket.put("key", &[runtime::buffer::SharedBytes::copy_of(b"1")]).await.unwrap();
    });
}
