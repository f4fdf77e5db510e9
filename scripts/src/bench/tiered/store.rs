//! An in-memory S3 server on loopback that delays every response.
//!
//! It checks no signatures, and only the checksums of small bodies such as the broker's probe, so
//! that it takes little CPU time from the broker beside it. It has one bucket, and serves until the
//! process ends.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc_fast::CrcAlgorithm;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub(super) const LATENCY: Duration = Duration::from_millis(50);
const BUCKET: &str = "bench";
const CHECKED_BYTES_MAX: usize = 4096;

/// The ETag and the content of each key, and the number of writes, from which ETags derive.
#[derive(Default)]
struct Objects {
    by_key: BTreeMap<String, (String, Arc<Vec<u8>>)>,
    writes: u64,
    ignores_crc32c: bool,
}

#[allow(clippy::disallowed_types)]
type Shared = Arc<std::sync::Mutex<Objects>>;

pub(super) struct Store {
    address: String,
    objects: Shared,
}

/// An HTTP request or response.
struct Message {
    start_line: String,
    headers: BTreeMap<String, String>,
}

impl Message {
    /// Reads up to the body, and returns the body's length as well.
    fn read(stream: &mut impl BufRead) -> io::Result<(Self, usize)> {
        let mut lines = stream.lines();
        let start_line = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
        let mut headers = BTreeMap::new();
        for line in lines {
            let line = line?;
            let Some((name, value)) = line.split_once(':') else { break };
            headers.insert(name.to_lowercase(), value.trim().to_owned());
        }
        let length = headers.get("content-length").and_then(|text| text.parse().ok());
        Ok((Self { start_line, headers }, length.unwrap_or(0)))
    }
}

/// The status, further header lines, and the part of some bytes that forms the body.
type Response = (u16, String, Arc<Vec<u8>>, std::ops::Range<usize>);

fn document(status: u16, xml: String) -> Response {
    let whole = 0..xml.len();
    (status, String::new(), Arc::new(xml.into_bytes()), whole)
}

fn error(status: u16, code: &str) -> Response {
    document(status, format!("<Error><Code>{code}</Code></Error>"))
}

impl Objects {
    fn respond(&mut self, request: &Message, body: Vec<u8>) -> Response {
        let mut words = request.start_line.split(' ');
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        match (method, path.splitn(3, '/').nth(2).unwrap_or_default()) {
            ("GET", "") => self.list(&query.replace("%2F", "/")),
            ("GET", key) => self.get(key, request),
            ("PUT", key) => self.put(key, request, body),
            ("POST", "") => {
                for rest in String::from_utf8_lossy(&body).split("<Key>").skip(1) {
                    self.by_key.remove(rest.split('<').next().unwrap_or_default());
                }
                document(200, "<DeleteResult></DeleteResult>".to_owned())
            }
            _ => error(405, "MethodNotAllowed"),
        }
    }

    fn get(&self, key: &str, request: &Message) -> Response {
        let Some((etag, bytes)) = self.by_key.get(key) else { return error(404, "NoSuchKey") };
        let (headers, total) = (format!("ETag: {etag}\r\n"), bytes.len());
        let range = request.headers.get("range").and_then(|range| {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            Some(first.parse().ok()?..total.min(last.parse::<usize>().ok()? + 1))
        });
        match range {
            None => (200, headers, Arc::clone(bytes), 0..total),
            Some(range) if range.is_empty() => error(416, "InvalidRange"),
            Some(range) => {
                let (first, last) = (range.start, range.end - 1);
                let headers = format!("{headers}Content-Range: bytes {first}-{last}/{total}\r\n");
                (206, headers, Arc::clone(bytes), range)
            }
        }
    }

    fn put(&mut self, key: &str, request: &Message, body: Vec<u8>) -> Response {
        let current = self.by_key.get(key).map(|(etag, _)| etag);
        if request.headers.get("if-match").is_some_and(|expected| Some(expected) != current)
            || (request.headers.contains_key("if-none-match") && current.is_some())
        {
            return error(412, "PreconditionFailed");
        }
        if let Some(stated) = request.headers.get("x-amz-checksum-crc32c")
            && !self.ignores_crc32c
            && body.len() <= CHECKED_BYTES_MAX
        {
            let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &body) as u32;
            if *stated != STANDARD.encode(crc.to_be_bytes()) {
                return error(400, "BadDigest");
            }
        }
        self.writes += 1;
        let etag = format!("\"{}\"", self.writes);
        let headers = format!("ETag: {etag}\r\n");
        self.by_key.insert(key.to_owned(), (etag, Arc::new(body)));
        (200, headers, Arc::default(), 0..0)
    }

    fn list(&self, query: &str) -> Response {
        let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix="));
        let (prefix, is_delimited) = (prefix.unwrap_or_default(), query.contains("delimiter="));
        let entry = |(key, (_, bytes)): (&String, &(String, Arc<Vec<u8>>))| {
            Some(match key.strip_prefix(prefix)?.split_once('/').filter(|_| is_delimited) {
                Some((name, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
                }
                None => {
                    format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", bytes.len())
                }
            })
        };
        let mut entries: Vec<String> = self.by_key.iter().filter_map(entry).collect();
        entries.dedup();
        let entries = entries.concat() + "<IsTruncated>false</IsTruncated>";
        document(200, format!("<ListBucketResult>{entries}</ListBucketResult>"))
    }
}

fn serve(stream: TcpStream, objects: &Shared) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    loop {
        let (request, length) = Message::read(&mut stream)?;
        let mut body = vec![0; length];
        stream.read_exact(&mut body)?;
        std::thread::sleep(LATENCY);
        let (status, headers, bytes, part) =
            objects.lock().expect("no thread panics").respond(&request, body);
        let head =
            format!("HTTP/1.1 {status} -\r\n{headers}Content-Length: {}\r\n\r\n", part.len());
        stream.get_mut().write_all(head.as_bytes())?;
        stream.get_mut().write_all(&bytes[part])?;
    }
}

impl Store {
    pub(super) fn start() -> Result<Self, String> {
        let listener = TcpListener::bind("127.0.0.1:0").map_err(|error| error.to_string())?;
        let address = listener.local_addr().map_err(|error| error.to_string())?.to_string();
        let objects = Shared::default();
        let shared = Arc::clone(&objects);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let objects = Arc::clone(&shared);
                std::thread::spawn(move || serve(stream, &objects));
            }
        });
        Ok(Self { address, objects })
    }

    /// The broker's flags for this store.
    pub(super) fn flags(&self) -> Vec<String> {
        let (url, endpoint) = (format!("s3://{BUCKET}/weir"), format!("http://{}", self.address));
        let settings = [
            ("url", url.as_str()),
            ("endpoint", &endpoint),
            ("region", "us-east-1"),
            ("path.style", "true"),
            ("credentials", "settings"),
            ("access.key.id", "bench"),
            ("secret.access.key", "unchecked"),
        ];
        settings.map(|(name, value)| format!("--weir.remote.storage.{name}={value}")).into()
    }

    /// Makes the store ignore CRC-32C, so that brokers that start later fall back to MD5.
    pub(super) fn set_ignores_crc32c(&self, ignores: bool) {
        self.objects.lock().expect("no thread panics").ignores_crc32c = ignores;
    }

    /// Frees the memory of a measurement whose brokers have stopped.
    pub(super) fn clear(&self) {
        self.objects.lock().expect("no thread panics").by_key.clear();
    }

    /// The key and the size of each object that holds records.
    pub(super) fn data_objects(&self) -> Vec<(String, usize)> {
        let objects = self.objects.lock().expect("no thread panics");
        let data = objects.by_key.iter().filter(|(key, _)| key.ends_with(".data"));
        data.map(|(key, (_, bytes))| (key.clone(), bytes.len())).collect()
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
            let mut stream = BufReader::new(TcpStream::connect(&self.address)?);
            let (mut body, mut received) = (vec![0; range_bytes], 0);
            while let Some(request) = requests.get(next.fetch_add(1, Relaxed)) {
                stream.get_mut().write_all(request.as_bytes())?;
                let (_, length) = Message::read(&mut stream)?;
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
