//! The fake S3 server of the tiered storage benchmarks, and a plain parallel download from it,
//! which is the baseline for the broker's read rate.

use object_store::fake::{BUCKET, FakeThread, Fault, Operation};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub(super) const LATENCY: Duration = Duration::from_millis(50);

pub(super) struct Store(FakeThread);

/// Reads the status line and headers of an HTTP response, and returns the length of its body.
fn read_head(stream: &mut impl BufRead) -> io::Result<usize> {
    let mut length = None;
    for line in stream.lines() {
        match line?.as_str() {
            "" => break,
            line => length = length.or(line.strip_prefix("Content-Length: ").map(str::parse)),
        }
    }
    length.and_then(Result::ok).ok_or(io::ErrorKind::InvalidData.into())
}

impl Store {
    pub(super) fn start() -> Self {
        let server = FakeThread::start();
        server.with(|store| store.serve_benchmark(LATENCY));
        Self(server)
    }

    /// The broker's flags for this store.
    pub(super) fn flags(&self) -> Vec<String> {
        self.0.settings("weir").iter().map(|(name, value)| format!("--{name}={value}")).collect()
    }

    /// Makes the store ignore CRC-32C, so that brokers that start later fall back to MD5.
    pub(super) fn set_ignores_crc32c(&self, ignores: bool) {
        self.0.with(move |store| store.set_faults(move |_| ignores.then_some(Fault::IgnoreCrc32c)));
    }

    /// The PUTs and the GETs so far.
    pub(super) fn requests(&self) -> [f64; 2] {
        self.0.with(|store| [Operation::Put, Operation::Get].map(|kind| store.count(kind) as f64))
    }

    /// Makes the store stop responding.
    pub(super) fn hang(&self) {
        self.0.with(|store| store.set_faults(|_| Some(Fault::Delay(Duration::from_secs(3600)))));
    }

    /// Deletes all objects from the fake S3 server to free their memory, after the brokers of a
    /// measurement have stopped.
    pub(super) fn clear(&self) {
        self.0.with(|store| store.keys().iter().for_each(|key| _ = store.remove(key)));
    }

    /// The key and the size of each object that holds records.
    pub(super) fn data_objects(&self) -> Vec<(String, usize)> {
        let mut objects = self.0.with(|store| store.sizes());
        objects.retain(|(key, _)| key.ends_with(".data"));
        objects
    }

    /// Downloads all data objects with parallel ranged GETs, and returns bytes per second.
    pub(super) fn download(&self, connections: usize, range_bytes: usize) -> Result<f64, String> {
        let objects = self.data_objects();
        let mut requests = Vec::new();
        for (key, size) in &objects {
            requests.extend((0..*size).step_by(range_bytes).map(|first| {
                let last = first + range_bytes - 1;
                format!("GET /{BUCKET}/{key} HTTP/1.1\r\nRange: bytes={first}-{last}\r\n\r\n")
            }));
        }
        let (next, started) = (AtomicUsize::new(0), Instant::now());
        let download = || -> io::Result<usize> {
            let mut stream = BufReader::new(TcpStream::connect(self.0.address())?);
            let (mut body, mut received) = (vec![0; range_bytes], 0);
            while let Some(request) = requests.get(next.fetch_add(1, Relaxed)) {
                stream.get_mut().write_all(request.as_bytes())?;
                let length = read_head(&mut stream)?;
                stream.read_exact(&mut body[..length])?;
                received += length;
            }
            Ok(received)
        };
        let received: io::Result<usize> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..connections).map(|_| scope.spawn(download)).collect();
            threads.into_iter().map(|thread| thread.join().expect("no thread panics")).sum()
        });
        let received = received.map_err(|error| format!("a ranged GET failed: {error}"))?;
        Ok(received as f64 / started.elapsed().as_secs_f64())
    }
}
