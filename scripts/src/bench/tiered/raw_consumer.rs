//! A minimal consumer of partition 0, cheap enough to run a thousand in one process. It follows the
//! batch headers and discards the records.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const FETCH_VERSION: i16 = 4;
const MAX_WAIT_MS: i32 = 500;
const MAX_BYTES: i32 = 1 << 20;
/// The size of a record batch's header up to and including `lastOffsetDelta`. The batch's length
/// field ends at byte 12.
const BATCH_HEADER_BYTES: usize = 27;

pub(super) struct RawConsumer {
    stream: BufReader<TcpStream>,
    topic: &'static str,
    pub(super) offset: i64,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the slice has N bytes")
}

impl RawConsumer {
    pub(super) fn connect(address: &str, topic: &'static str, offset: i64) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        Ok(Self { stream: BufReader::with_capacity(64 << 10, stream), topic, offset })
    }

    fn send(&mut self) -> io::Result<()> {
        // The API key, the version, the two halves of the correlation id, and an empty client id.
        let mut request = [1, FETCH_VERSION, 0, 0, 0].map(i16::to_be_bytes).concat();
        request.extend([-1, MAX_WAIT_MS, 1, MAX_BYTES].map(i32::to_be_bytes).concat());
        // The isolation level, and one topic.
        request.extend([0, 0, 0, 0, 1]);
        request.extend((self.topic.len() as i16).to_be_bytes());
        request.extend(self.topic.as_bytes());
        request.extend([1, 0].map(i32::to_be_bytes).concat());
        request.extend(self.offset.to_be_bytes());
        request.extend(MAX_BYTES.to_be_bytes());
        let size = (request.len() as i32).to_be_bytes();
        self.stream.get_mut().write_all(&[&size[..], &request[..]].concat())
    }

    fn skip(&mut self, bytes: usize) -> io::Result<()> {
        io::copy(&mut self.stream.by_ref().take(bytes as u64), &mut io::sink()).map(drop)
    }

    /// Fetches once, advances the offset, and returns the bytes of the complete batches.
    pub(super) fn fetch(&mut self) -> io::Result<usize> {
        self.send()?;
        // The fields up to the partition's index, then its error code, high watermark, last stable
        // offset, aborted transactions, of which there are none, and the size of its records.
        let error_at = 26 + self.topic.len();
        let mut head = vec![0; error_at + 26];
        self.stream.read_exact(&mut head)?;
        let code = i16::from_be_bytes(field(&head, error_at));
        if code != 0 {
            return Err(io::Error::other(format!("a fetch failed with error code {code}")));
        }
        let mut left = i32::from_be_bytes(field(&head, error_at + 22)).max(0) as usize;
        let (mut header, mut complete) = ([0; BATCH_HEADER_BYTES], 0);
        while left >= BATCH_HEADER_BYTES {
            self.stream.read_exact(&mut header)?;
            let size = 12 + i32::from_be_bytes(field(&header, 8)) as usize;
            if size <= left {
                let last_delta = i32::from_be_bytes(field(&header, 23));
                self.offset = i64::from_be_bytes(field(&header, 0)) + i64::from(last_delta) + 1;
                complete += size;
            }
            self.skip(size.min(left) - BATCH_HEADER_BYTES)?;
            left -= size.min(left);
        }
        self.skip(left)?;
        Ok(complete)
    }
}
