//! Checks that a store has atomic conditional writes, and finds out whether it enforces CRC-32C.
//!
//! Only a write that succeeds although its condition cannot have held proves a violation. Every
//! write has different bytes, and hence a different ETag.

use crate::backend::{Backend, Kind};
use crate::error::{ErrorKind, Failure};
use crate::object::Version;
use crate::patience::patiently;
use aws::retry::Backoff;
use runtime::timer::within;
use runtime::{all, clock, random};
use std::cell::Cell;
use std::time::Duration;

const RACING_WRITERS: usize = 3;
/// An undecided check is repeated only within this time, so that a store that hangs is reported
/// after one timeout.
const REPEAT_WITHIN: Duration = Duration::from_secs(4);
/// The cleanup after a failed check may delay the report by this time.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

/// `directory` is empty or ends with a slash.
pub(crate) async fn run(backend: &Backend, directory: &str) -> Result<(), Failure> {
    if let Kind::Directory(directory) = &backend.kind {
        directory.create().await?;
    }
    let (started, mut backoff, mut written) = (clock::now(), Backoff::default(), Vec::new());
    loop {
        // A write may land after its error, so each check has new keys.
        let unique = random::seed();
        let keys = ["swap", "race", "checksum"]
            .map(|name| format!("{directory}probe-{unique:016x}-{name}"));
        let checked = check(backend, &keys).await;
        written.extend(keys);
        let Err(failure) = checked else { return backend.delete(&written).await };
        let is_undecided = failure.is_transient && !failure.is_passing;
        if !(is_undecided && clock::now() < started + REPEAT_WITHIN && backoff.pause().await) {
            within(CLEANUP_TIMEOUT, backend.delete(&written)).await;
            return Err(failure);
        }
    }
}

async fn check(backend: &Backend, [key, raced, summed]: &[String; 3]) -> Result<(), Failure> {
    let first = swap_patiently(backend, key, b"first", None).await.map_err(inconclusive)?;
    expect_conflict(swap_patiently(backend, key, b"again", None).await, "ignores If-None-Match")?;
    let second = match (swap_patiently(backend, key, b"second", Some(&first)).await, &backend.kind)
    {
        (Err(Failure { status: Some(400 | 412), is_passing: false, .. }), Kind::S3(s3)) => {
            patiently(async || s3.probe_unquoted(key, b"second", &first).await).await
        }
        (result, _) => result,
    };
    let second = second.map_err(inconclusive)?;
    expect_conflict(
        swap_patiently(backend, key, b"stale", Some(&first)).await,
        "ignores If-Match",
    )?;
    if backend.get(key).await.map_err(inconclusive)? != (b"second".to_vec(), second.clone()) {
        return Err(Failure::transient(
            "a read did not return the bytes and the ETag of the last write",
        ));
    }
    race(backend, raced, None).await?;
    race(backend, key, Some(&second)).await?;
    if let Kind::S3(s3) = &backend.kind {
        s3.probe_crc32c(summed).await;
    }
    Ok(())
}

pub(crate) async fn swap_patiently(
    backend: &Backend,
    key: &str,
    bytes: &[u8],
    expected: Option<&Version>,
) -> Result<Version, Failure> {
    patiently(async || backend.swap(key, bytes, expected).await).await
}

async fn race(backend: &Backend, key: &str, expected: Option<&Version>) -> Result<(), Failure> {
    let winners = &Cell::new(0);
    let write = |writer: usize| async move {
        if backend.swap(key, format!("writer {writer}").as_bytes(), expected).await.is_ok() {
            winners.set(winners.get() + 1);
        }
    };
    all((0..RACING_WRITERS).map(write).collect()).await;
    if winners.get() > 1 {
        return Err(violation("lets concurrent conditional writes all succeed"));
    }
    Ok(())
}

fn expect_conflict(result: Result<Version, Failure>, flaw: &str) -> Result<(), Failure> {
    match result {
        Ok(_) => Err(violation(flaw)),
        Err(failure) if failure.kind == ErrorKind::Conflict => Ok(()),
        Err(failure) => Err(failure),
    }
}

fn inconclusive(failure: Failure) -> Failure {
    match failure.kind {
        ErrorKind::Conflict | ErrorKind::NotFound => {
            Failure::transient("the store does not recognize an object that it has just accepted")
        }
        _ => failure,
    }
}

fn violation(flaw: &str) -> Failure {
    let reason = format!(
        "the store {flaw}, which would lose data; use a store with atomic conditional writes"
    );
    Failure::lasting(ErrorKind::Unsupported, reason)
}
