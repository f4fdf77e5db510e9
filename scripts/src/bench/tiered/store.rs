//! Controls `benches fake-store`, the S3 server of the tiered storage benchmarks. A plain parallel
//! download from it is the baseline for the broker's read rate.
#![expect(clippy::disallowed_types, reason = "the threads of a benchmark share the server")]

use crate::support::steps::program;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use testkit::Command;

pub(super) const LATENCY: Duration = Duration::from_millis(50);

/// The running server, which exits when this value is dropped.
pub(super) struct Store(Mutex<Child>);

impl Drop for Store {
    fn drop(&mut self) {
        // `wait` first closes the server's standard input.
        let _ = self.0.get_mut().map(Child::wait);
    }
}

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
    pub(super) fn start() -> Result<Self, String> {
        let mut server = Command::new(program("benches"));
        server.args(["fake-store", &format!("--latency-ms={}", LATENCY.as_millis())]);
        let server = server.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Ok(Self(Mutex::new(server.map_err(|error| format!("benches fake-store: {error}"))?)))
    }

    /// Sends a command, and returns the words of the response. Panics if the server has exited.
    fn execute(&self, command: &str) -> Vec<String> {
        let mut server = self.0.lock().expect("no earlier command has panicked");
        writeln!(server.stdin.as_mut().expect("piped"), "{command}").expect("the store runs");
        let response = BufReader::new(server.stdout.as_mut().expect("piped")).lines().next();
        let response = response.and_then(Result::ok).expect("the store responds");
        response.split_whitespace().map(str::to_owned).collect()
    }

    /// The broker's flags for this store.
    pub(super) fn flags(&self) -> Vec<String> {
        self.execute("flags")
    }

    /// Makes the store ignore CRC-32C, so that brokers that start later fall back to MD5.
    pub(super) fn set_ignores_crc32c(&self, ignores: bool) {
        self.execute(if ignores { "ignore-crc32c" } else { "recover" });
    }

    /// The PUTs and the GETs so far.
    pub(super) fn requests(&self) -> [f64; 2] {
        let counts = self.execute("requests");
        [0, 1].map(|at| counts[at].parse().expect("a count"))
    }

    /// Makes the store stop responding.
    pub(super) fn hang(&self) {
        self.execute("hang");
    }

    /// Deletes all objects from the fake S3 server to free their memory. No broker may be running.
    pub(super) fn clear(&self) {
        self.execute("clear");
    }

    /// The URL path and the size of each object that holds records.
    pub(super) fn data_objects(&self) -> Vec<(String, usize)> {
        let data_object = |word: &String| {
            let (path, bytes) =
                word.rsplit_once('=').filter(|(path, _)| path.ends_with(".data"))?;
            Some((path.to_owned(), bytes.parse().expect("a size")))
        };
        self.execute("objects").iter().filter_map(data_object).collect()
    }

    /// Downloads all data objects with parallel ranged GETs, and returns bytes per second.
    pub(super) fn download(&self, connections: usize, range_bytes: usize) -> Result<f64, String> {
        let (objects, address) = (self.data_objects(), self.execute("address").concat());
        let mut requests = Vec::new();
        for (path, size) in &objects {
            requests.extend((0..*size).step_by(range_bytes).map(|first| {
                let last = first + range_bytes - 1;
                format!("GET {path} HTTP/1.1\r\nRange: bytes={first}-{last}\r\n\r\n")
            }));
        }
        let (next, started) = (AtomicUsize::new(0), Instant::now());
        let download = || -> io::Result<usize> {
            let mut stream = BufReader::new(TcpStream::connect(&address)?);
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
