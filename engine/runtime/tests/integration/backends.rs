//! Behaviour that io_uring and epoll must share, and that is easy to get wrong on epoll.
#![allow(clippy::disallowed_methods)]

use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::file::{File, OpenOptions};
use runtime::page_cache::{CachedFile, FileRange, NewCheck, Revocation};
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket, was_interrupted};
use runtime::{Io, Runtime, both, clock, fs, io_counters, timer};
use std::cell::Cell;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

thread_local! {
/// The back end of the test that runs on this thread.
static BACKEND: Cell<Io> = const { Cell::new(Io::Epoll) };
}

/// Runs a test on epoll, or on io_uring if the module [`io_uring`] calls it.
fn on_backend(test: impl AsyncFn()) {
    let runtime = Runtime::new(BACKEND.replace(Io::Epoll));
    run(&runtime.unwrap_or_else(|why| testkit::unavailable(why)), test());
}

/// The same tests on io_uring, which some kernels and containers deny.
mod io_uring {
    macro_rules! on_io_uring {
        ($($test:ident),* $(,)?) => {$(
            #[test]
            #[ignore = "needs io_uring: cargo xtask check"]
            fn $test() {
                super::BACKEND.set(runtime::Io::Uring);
                super::$test();
            }
        )*};
    }

    on_io_uring!(
        the_end_of_a_stream_is_seen_when_it_arrives_with_the_last_bytes,
        an_interrupted_receive_loses_no_bytes,
        a_send_stays_in_flight_until_the_peer_has_read_it,
        a_refused_connection_is_an_error_and_a_dropped_listener_frees_its_port,
        a_dropped_write_never_lands_in_the_file_that_reuses_its_descriptor,
        durable_write_adds_an_fdatasync_except_on_ext4_and_xfs,
        failed_fdatasync_of_a_durable_write_is_an_io_error_whatever_its_cause,
        file_range_is_sent_whole_and_without_reads_to_a_peer_that_stalls,
        every_send_of_a_range_verifies_the_pages_that_it_sends,
        a_send_of_a_range_fails_if_the_file_is_truncated_or_the_peer_closes,
    );
}

/// A lost wake-up would make `body` wait for ever, hence the timeout.
fn run<T>(runtime: &Runtime, body: impl Future<Output = T>) -> T {
    let bounded =
        async { timer::before(Some(clock::now() + Duration::from_secs(120)), body).await };
    runtime.block_on(bounded).unwrap().expect("a wake-up was lost")
}

async fn pair() -> (Socket, TcpStream) {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
    let peer = TcpStream::connect(listener.local_address().unwrap()).unwrap();
    peer.set_nodelay(true).unwrap();
    (listener.accept().await.unwrap(), peer)
}

async fn receive(socket: &Socket) -> std::io::Result<Vec<u8>> {
    let mut buffer = ReceiveBuffer::new(&mut ReceivePool::new(64 * 1024, 1));
    socket.receive(&mut buffer, 0).await.map(|_| buffer.bytes().to_vec())
}

/// Receives until the peer has closed the connection. One receive may return only a part of several
/// writes, because TCP's congestion window holds the others back, even on loopback.
async fn receive_to_end(socket: &Socket) -> Vec<u8> {
    let mut all = Vec::new();
    while let bytes = receive(socket).await.unwrap()
        && !bytes.is_empty()
    {
        all.extend(bytes);
    }
    all
}

/// Receives bytes that `act` causes only after the receive has started to wait.
async fn receive_after(socket: &Socket, act: impl FnOnce()) -> std::io::Result<Vec<u8>> {
    let later = async {
        timer::sleep(Duration::from_millis(2)).await;
        act();
    };
    both(receive(socket), later).await.0
}

#[test]
fn the_end_of_a_stream_is_seen_when_it_arrives_with_the_last_bytes() {
    on_backend(async || {
        let (socket, mut peer) = pair().await;
        let send_and_close = move || peer.write_all(b"last").unwrap();
        assert_eq!(receive_after(&socket, send_and_close).await.unwrap(), b"last");
        assert_eq!(receive(&socket).await.unwrap(), b"");
    });
}

#[test]
fn an_interrupted_receive_loses_no_bytes() {
    on_backend(async || {
        let (socket, mut peer) = pair().await;
        let error = receive_after(&socket, || socket.interrupt()).await.unwrap_err();
        assert!(was_interrupted(&error), "{error}");
        let bytes = receive_after(&socket, || peer.write_all(b"later").unwrap()).await;
        assert_eq!(bytes.unwrap(), b"later");
    });
}

#[test]
fn a_send_stays_in_flight_until_the_peer_has_read_it() {
    on_backend(async || {
        let (socket, mut peer) = pair().await;
        let sent: Vec<u8> = (0..32_000_000u32).map(|n| (n % 251) as u8).collect();
        let bytes = SharedBytes::copy_of(&sent);
        let mut pieces: Vec<_> =
            (0..32).map(|n| bytes.slice(n * 1_000_000..(n + 1) * 1_000_000)).collect();
        let read_late = async {
            timer::sleep(Duration::from_millis(50)).await;
            assert_eq!(socket.pending_send(), Some(1));
            std::thread::spawn(move || {
                let mut received = Vec::new();
                peer.read_to_end(&mut received).map(|_| received)
            })
        };
        let (result, reader) = both(socket.send(&mut pieces), read_late).await;
        result.unwrap();
        drop(socket);
        assert!(reader.join().unwrap().unwrap() == sent);
    });
}

#[test]
fn a_refused_connection_is_an_error_and_a_dropped_listener_frees_its_port() {
    on_backend(async || {
        let listener = Listener::bind("127.0.0.41:0".parse().unwrap(), false).unwrap();
        let address = listener.local_address().unwrap();
        let soon = clock::now() + Duration::from_millis(2);
        assert!(timer::before(Some(soon), listener.accept()).await.is_none());
        drop(listener);
        let error = Socket::connect(address).await.err().unwrap();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
        Listener::bind(address, false).unwrap();
    });
}

#[test]
fn a_dropped_write_never_lands_in_the_file_that_reuses_its_descriptor() {
    on_backend(async || {
        let dir = fs::TemporaryDir::new(&std::env::temp_dir(), "weir-runtime").unwrap();
        let options = OpenOptions { create: true, write: true, direct: false };
        let mut writer = ChunkWriter::with_capacity(4096);
        writer.append(&[7; 4096]);
        for _ in 0..50 {
            let file = File::open(&dir.path().join("written"), options).unwrap();
            let mut pieces = vec![writer.disk_range(0..4096)];
            let mut context = Context::from_waker(Waker::noop());
            assert!(pin!(file.write_at(&mut pieces, 0, false)).poll(&mut context).is_pending());
            drop(file);
            let bystander = File::open(&dir.path().join("bystander"), options).unwrap();
            timer::sleep(Duration::from_millis(1)).await;
            assert_eq!(bystander.len().unwrap(), 0);
        }
    });
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn a_socket_that_moved_to_another_event_loop_stops_waking_the_first_and_can_move_back() {
    let [first, second] = [(); 2].map(|()| Runtime::new(Io::Epoll).unwrap());
    let (socket, mut peer) = run(&first, pair());
    for runtime in [&first, &second, &first, &second] {
        let bytes = run(runtime, receive_after(&socket, || peer.write_all(b"x").unwrap()));
        assert_eq!(bytes.unwrap(), b"x");
    }
    let writer = std::thread::spawn(move || {
        for _ in 0..100 {
            peer.write_all(b"y").unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    let waits = run(&first, async {
        let before = io_counters().enters;
        timer::sleep(Duration::from_millis(150)).await;
        io_counters().enters - before
    });
    assert!(waits < 10, "the first event loop was woken {waits} times");
    writer.join().unwrap();
    assert_eq!(run(&second, receive_to_end(&socket)), [b'y'; 100]);
}

/// The bytes of nearly all of a file of 24 MB, and their range.
fn file_range(dir: &fs::TemporaryDir, verifies: bool) -> (Vec<u8>, FileRange) {
    let bytes = Vec::from_iter(0..251u8).repeat(96_000);
    std::fs::write(dir.path().join("file"), &bytes).unwrap();
    let file = CachedFile::open_immutable(&dir.path().join("file")).unwrap();
    let expected = std::sync::Arc::new(bytes[100..23_999_000].to_vec());
    let copy = expected.to_vec();
    let new_check: NewCheck = std::sync::Arc::new(move || {
        let (expected, mut at) = (expected.clone(), 0);
        Box::new(move |read| {
            at += read.len();
            expected[..at].ends_with(read)
        })
    });
    let (check, permit) = (verifies.then_some(new_check), || Some(Default::default()));
    (copy, file.lend(100..23_999_000, check, &Revocation::default(), permit).unwrap())
}

/// Sends a range to a peer that starts to read after `meanwhile`. Returns what the peer got.
async fn send_late(range: &FileRange, meanwhile: impl FnOnce()) -> (std::io::Result<()>, Vec<u8>) {
    let (socket, mut peer) = pair().await;
    let read_late = async {
        while socket.pending_send().is_none() {
            timer::sleep(Duration::from_millis(5)).await;
        }
        // The send gives up its pipe during this time.
        timer::sleep(Duration::from_millis(300)).await;
        meanwhile();
        std::thread::spawn(move || {
            let mut received = Vec::new();
            peer.read_to_end(&mut received).map(|_| received)
        })
    };
    let (result, reader) = both(socket.send_file(range), read_late).await;
    drop(socket);
    (result, reader.join().unwrap().unwrap())
}

#[test]
fn file_range_is_sent_whole_and_without_reads_to_a_peer_that_stalls() {
    on_backend(async || {
        let dir = fs::TemporaryDir::new(&std::env::temp_dir(), "weir-runtime").unwrap();
        for verifies in [true, false] {
            let (expected, range) = file_range(&dir, verifies);
            let (result, received) = send_late(&range, || ()).await;
            assert!(result.is_ok() && received == expected);
        }
        assert!(io_counters().spliced_bytes > 44_000_000 && io_counters().read_bytes == 0);
    });
}

#[test]
fn every_send_of_a_range_verifies_the_pages_that_it_sends() {
    on_backend(async || {
        let dir = fs::TemporaryDir::new(&std::env::temp_dir(), "weir-runtime").unwrap();
        let (expected, range) = file_range(&dir, true);
        assert!(send_late(&range, || ()).await.0.is_ok());
        let file = std::fs::File::options().write(true).open(dir.path().join("file")).unwrap();
        let corrupt =
            || std::os::unix::fs::FileExt::write_all_at(&file, &[255], 20_000_000).unwrap();
        let (result, received) = send_late(&range, corrupt).await;
        assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::InvalidData);
        assert!(expected.starts_with(&received));
    });
}

#[test]
fn a_send_of_a_range_fails_if_the_file_is_truncated_or_the_peer_closes() {
    on_backend(async || {
        let dir = fs::TemporaryDir::new(&std::env::temp_dir(), "weir-runtime").unwrap();
        let (expected, range) = file_range(&dir, true);
        let (socket, peer) = pair().await;
        let close = async {
            timer::sleep(Duration::from_millis(20)).await;
            drop(peer);
        };
        assert!(both(socket.send_file(&range), close).await.0.is_err());
        // A send after the failed one must not transmit bytes that were left in the splice pipe.
        let writable = std::fs::File::options().write(true).open(dir.path().join("file")).unwrap();
        let (result, received) = send_late(&range, || writable.set_len(20_000_000).unwrap()).await;
        assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::InvalidData);
        assert!(expected.starts_with(&received) && received.len() < expected.len());
    });
}

/// Writes one block, and returns the number of operations that the write took.
async fn write_block(path: &Path, dsync: bool) -> std::io::Result<u64> {
    let file = File::create(path, true).await.unwrap();
    let mut writer = ChunkWriter::with_capacity(4096);
    writer.append(&[7; 4096]);
    let before = io_counters().submissions;
    file.write_at(&mut vec![writer.disk_range(0..4096)], 0, dsync).await?;
    Ok(io_counters().submissions - before)
}

#[test]
fn durable_write_adds_an_fdatasync_except_on_ext4_and_xfs() {
    on_backend(async || {
        for parent in ["/dev/shm", env!("CARGO_TARGET_TMPDIR")] {
            let kind = testkit::Command::new("stat").args(["-fc%T", parent]).output().unwrap();
            let is_reliable = kind.stdout.starts_with(b"ext") || kind.stdout.starts_with(b"xfs");
            let dir = testkit::temp_dir_in(Path::new(parent));
            let path = dir.path().join("file");
            assert_eq!(write_block(&path, false).await.unwrap(), 1, "{parent}");
            let operations = write_block(&path, true).await.unwrap();
            assert_eq!(operations, if is_reliable { 1 } else { 2 }, "{parent}");
        }
    });
}

/// The null device accepts writes, and fails an fdatasync with EINVAL.
#[test]
fn failed_fdatasync_of_a_durable_write_is_an_io_error_whatever_its_cause() {
    on_backend(async || {
        let error = write_block(Path::new("/dev/null"), true).await.unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EIO));
    });
}
