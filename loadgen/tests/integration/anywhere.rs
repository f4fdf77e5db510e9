//! Tests that loadgen runs where io_uring is denied, and that a run with embedded brokers leaves
//! nothing in shared memory.
#![allow(clippy::disallowed_methods)]

use crate::common::{loadgen, program, result, start_broker, temporary, words};
use runtime::left_memory::OrphanedMemory;
use std::path::Path;
use testkit::seccomp::Filter;

const SHORT_RUN: &str = "--rate 2000 --partitions 4 --duration 1s --warmup 0s --quiet";

/// Asserts that loadgen completed its run. Exit code 4 is accepted, because it only means that the
/// machine was too busy for a valid measurement.
fn assert_complete(output: &std::process::Output) {
    assert!(matches!(output.status.code(), Some(0 | 4)), "{output:?}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn an_embedded_run_falls_back_to_epoll_and_names_it() {
    let dir = temporary();
    let output = Filter::Docker.apply_to(|| loadgen(&words(SHORT_RUN), &dir));
    assert_complete(&output);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(errors.matches("using the epoll I/O back end, because").count(), 1, "{errors}");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("I/O back end: loadgen epoll, broker epoll"), "{report}");
    let result = result(&dir);
    assert_eq!(
        (&result["environment"]["io"], &result["cluster"]["io"]),
        (&"epoll".into(), &"epoll".into())
    );
    assert!(result["environment"]["io_fallback"].as_str().unwrap().contains("io_uring"));
    assert_eq!(result["throughput"]["consumed_records"], result["throughput"]["offered_records"]);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn loadgen_uses_epoll_under_a_seccomp_filter_that_kills_io_uring_callers() {
    let (broker, dir) = (start_broker(), temporary());
    for io in ["auto", "epoll"] {
        let line = format!("{SHORT_RUN} --io {io} --bootstrap-server {}", broker.address);
        let output = Filter::Systemd.apply_to(|| loadgen(&words(&line), &dir));
        assert_complete(&output);
        let result = result(&dir);
        assert_eq!(
            (&result["environment"]["io"], &result["options"]["io"]),
            (&"epoll".into(), &io.into())
        );
        assert_eq!(result["environment"]["io_fallback"].is_string(), io == "auto");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn io_option_reaches_the_embedded_broker_and_a_denied_or_unknown_back_end_is_refused() {
    let dir = temporary();
    assert_complete(&loadgen(&words(&format!("{SHORT_RUN} --io epoll")), &dir));
    assert_eq!(result(&dir)["cluster"]["io"], "epoll");
    let output = Filter::Docker.apply_to(|| loadgen(&words("--io uring"), &dir));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), errors.lines().count()), (Some(8), 1), "{errors}");
    assert!(errors.contains("--io auto") && !dir.path().join("result").exists(), "{errors}");
    let output = program().env("LOADGEN_IO", "aio").args(["selftest"]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains("auto, uring or epoll"), "{errors}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn an_embedded_run_leaves_nothing_in_shared_memory() {
    let memory = runtime::fs::TemporaryDir::new(Path::new("/dev/shm"), "loadgen-test").unwrap();
    let shared = format!("--broker-config weir.tail.shared={}", memory.path().display());
    let common = format!(
        "--rate 2000 --partitions 4 --warmup 0s --quiet {shared} --broker-config weir.tail.cache.bytes=4194304"
    );
    for (more, is_refused) in [
        ("--duration 1s", false),
        ("--brokers 3 --duration 4s --fault wipe@1s", false),
        ("--topic-config no.such.setting=1", true),
    ] {
        let output = loadgen(&words(&format!("{common} {more}")), &temporary());
        assert_eq!(output.stdout.is_empty(), is_refused, "{output:?}");
        assert!(
            !String::from_utf8_lossy(&output.stderr).contains("weir.tail.shared"),
            "{output:?}"
        );
        let left = OrphanedMemory::find(memory.path(), memory.path());
        let owners: Vec<_> = left.map(|left| left.owner).collect();
        assert_eq!(runtime::fs::list(memory.path()).unwrap(), [""; 0], "{more}: {owners:?}");
    }
}
