//! Buffers that receive a byte stream and hand out whole frames without copying.

use crate::buffer::{ALIGNMENT, ChunkPool, ChunkWriter, SharedBytes};

/// Frames larger than this are received one at a time.
const LARGE_FRAME_BYTES: usize = 128 * 1024;

/// The chunk size for connections with small receives. Such chunks stay in the CPU caches, and a
/// waiting request keeps at most one of them alive.
const SMALL_CHUNK_BYTES: usize = 16 * 1024;
/// The maximum number of small chunks kept for reuse.
const SMALL_SPARE_MAX: usize = 64;
/// The maximum number of chunks for oversized frames that are kept for reuse. It is 2, because a
/// client processes one response while it receives the next.
const OVERSIZED_SPARE_MAX: usize = 2;
/// A receive or frame of at least this size puts a connection in bulk mode, which uses large
/// chunks.
const BULK_BYTES: usize = SMALL_CHUNK_BYTES / 2;
/// A connection switches from large receive chunks (bulk mode) back to small ones after this many
/// consecutive receives below `BULK_BYTES`.
const BULK_MODE_RECEIVES: u8 = 16;

/// The receive chunks of a thread's connections, in two sizes. With only large chunks, 200
/// producers of 100-byte records touched new memory on every receive, and page faults took 3 % of
/// the broker's CPU.
pub struct ReceivePool {
    small: ChunkPool,
    large: ChunkPool,
    large_spare_max: usize,
    /// The lowest number of spare large chunks since the last `trim`.
    large_unused: usize,
    /// The chunks of frames that exceed a large chunk, if they are reused.
    oversized: Option<ChunkPool>,
}

impl ReceivePool {
    /// Creates a pool whose large chunks have `large_bytes`, and that keeps at most
    /// `large_spare_max` of them for reuse.
    ///
    /// # Panics
    /// If large chunks are not larger than small ones (16 KiB).
    #[must_use]
    pub fn new(large_bytes: usize, large_spare_max: usize) -> Self {
        assert!(large_bytes > SMALL_CHUNK_BYTES);
        Self {
            small: ChunkPool::new(SMALL_CHUNK_BYTES, usize::MAX, 0),
            large: ChunkPool::new(large_bytes, usize::MAX, 0),
            large_spare_max,
            large_unused: 0,
            oversized: None,
        }
    }

    /// Makes the pool reuse the chunks that `make_room_for_all` allocates for frames that exceed a
    /// large chunk. This is for a client that receives many oversized frames.
    pub fn reuse_oversized(&mut self) {
        self.oversized.get_or_insert_with(|| ChunkPool::new(ALIGNMENT, usize::MAX, 0));
    }

    fn take_oversized(&mut self, bytes: usize) -> ChunkWriter {
        let Some(pool) = &mut self.oversized else { return ChunkWriter::with_capacity(bytes) };
        if pool.chunk_bytes() < bytes {
            *pool =
                ChunkPool::new(bytes.next_power_of_two().min(1 << 30).max(bytes), usize::MAX, 0);
        }
        pool.take_or_grow()
    }

    /// Frees the large chunks that were not needed since the last call. Otherwise the pool would
    /// keep them forever after a burst.
    pub fn trim(&mut self) {
        for _ in 0..self.large_unused {
            if !self.large.release_one() {
                break;
            }
        }
        self.large_unused = self.large.spare();
    }

    fn take_large(&mut self) -> ChunkWriter {
        let chunk = self.large.take_or_grow();
        self.large_unused = self.large_unused.min(self.large.spare());
        chunk
    }

    fn retire(&mut self, writer: ChunkWriter) {
        let is_oversized = writer.capacity() > self.large.chunk_bytes().next_multiple_of(ALIGNMENT);
        let (pool, spare_max) = match &mut self.oversized {
            _ if writer.capacity() == SMALL_CHUNK_BYTES => (&mut self.small, SMALL_SPARE_MAX),
            Some(oversized) if is_oversized => (oversized, OVERSIZED_SPARE_MAX),
            _ => (&mut self.large, self.large_spare_max),
        };
        pool.retire(writer);
        while pool.spare() > spare_max && pool.release_one() {}
    }
}

/// The receive buffer of one connection. It hands out whole frames without copying.
///
/// The chunk grows only as bytes arrive, so its size is at most about twice the received bytes,
/// whatever size the frame announces.
pub struct ReceiveBuffer {
    writer: Option<ChunkWriter>,
    taken: usize,
    /// The number of small receives left until the connection switches from large chunks (bulk
    /// mode) back to small ones, or 0 outside bulk mode.
    bulk_receives_left: u8,
}

impl ReceiveBuffer {
    /// Creates a buffer with a small chunk from the pool.
    #[must_use]
    pub fn new(pool: &mut ReceivePool) -> Self {
        Self { writer: Some(pool.small.take_or_grow()), taken: 0, bulk_receives_left: 0 }
    }

    /// Creates a buffer that starts with bytes that were received elsewhere.
    #[must_use]
    pub fn with(mut bytes: &[u8], pool: &mut ReceivePool) -> Self {
        let (mut buffer, total) = (Self::new(pool), bytes.len());
        while !bytes.is_empty() {
            buffer.make_room(total, pool);
            bytes = &bytes[buffer.append(bytes)..];
        }
        buffer
    }

    /// Returns the chunk to the pool while the connection is idle. The buffer must be empty.
    pub fn release_chunk(&mut self, pool: &mut ReceivePool) {
        assert!(self.bytes().is_empty(), "the buffer is empty");
        pool.retire(self.writer.take().expect("checked above"));
    }

    /// Takes a chunk from the pool again after `release_chunk`.
    pub fn acquire_chunk(&mut self, pool: &mut ReceivePool) {
        assert!(self.writer.is_none(), "the chunk was released");
        *self = Self::new(pool);
    }

    /// Bytes received and not taken yet.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.writer.as_ref().expect("not receiving").bytes()[self.taken..]
    }

    /// Removes the first `len` bytes and returns them without a copy.
    pub fn take(&mut self, len: usize) -> SharedBytes {
        let writer = self.writer.as_ref().expect("not receiving");
        let taken = writer.share(self.taken..self.taken + len);
        self.taken += len;
        taken
    }

    /// Makes room for the next receive. `frame_bytes` is the total size of the first frame.
    pub fn make_room(&mut self, frame_bytes: usize, pool: &mut ReceivePool) {
        let writer = self.writer.as_ref().expect("not receiving");
        let pending = writer.filled() - self.taken;
        let spare = writer.remaining();
        let missing = frame_bytes.saturating_sub(pending).max(1);
        let is_bulk = frame_bytes.max(pending) >= BULK_BYTES || self.bulk_receives_left > 0;
        let roomy = if pending == 0 {
            // Switching chunks copies nothing now. Prefer a fresh chunk to the end of this one, and
            // a small chunk for small receives.
            spare >= missing.max(writer.capacity() / 2)
                && (is_bulk || writer.capacity() == SMALL_CHUNK_BYTES)
        } else {
            // A large chunk that the frame has to itself is filled before it is doubled, so the
            // copies add up to less than twice the frame.
            let is_own = self.taken == 0 && writer.capacity() >= pool.large.chunk_bytes();
            spare >= missing || spare >= pending.max(ALIGNMENT) || is_own && spare > 0
        };
        if roomy {
            return;
        }
        let doubled = (pending * 2).max(pool.large.chunk_bytes());
        let is_unannounced = frame_bytes <= pending && pending >= pool.large.chunk_bytes();
        let wanted =
            if is_unannounced { doubled } else { frame_bytes.max(pending + 1).min(doubled) };
        let mut next = if wanted > pool.large.chunk_bytes() {
            ChunkWriter::with_capacity(wanted)
        } else if is_bulk {
            pool.take_large()
        } else {
            pool.small.take_or_grow()
        };
        next.append(self.bytes());
        let old = self.writer.replace(next).expect("not receiving");
        pool.retire(old);
        self.taken = 0;
    }

    /// As `make_room`, for a response: the caller trusts the announced size, so a large frame gets
    /// its whole chunk at once and is never copied again.
    pub fn make_room_for_all(&mut self, frame_bytes: usize, pool: &mut ReceivePool) {
        let writer = self.writer.as_ref().expect("not receiving");
        if frame_bytes > pool.large.chunk_bytes() && writer.capacity() - self.taken < frame_bytes {
            let next = pool.take_oversized(frame_bytes);
            return self.continue_in(next, pool);
        }
        self.make_room(frame_bytes, pool);
    }

    /// Continues in the caller's empty chunk, so that a large frame arrives where it will be kept.
    ///
    /// # Panics
    /// Unless the chunk is larger than those of the pool and can hold the untaken bytes.
    pub fn continue_in(&mut self, mut next: ChunkWriter, pool: &mut ReceivePool) {
        assert!(next.filled() == 0 && next.capacity() > pool.large.chunk_bytes());
        assert_eq!(next.append(self.bytes()), self.bytes().len());
        pool.retire(self.writer.replace(next).expect("not receiving"));
        self.taken = 0;
    }

    /// The limit for the next receive. A large frame is received alone, so that the next frame
    /// starts in a fresh chunk instead of being copied there. Small frames have no limit.
    pub(crate) fn receive_max(&self, frame_bytes: usize) -> usize {
        let pending = self.bytes().len();
        if frame_bytes > pending && frame_bytes > LARGE_FRAME_BYTES {
            frame_bytes - pending
        } else {
            usize::MAX
        }
    }

    /// Removes the buffer's chunk writer, so that a receive operation can own and fill it.
    /// `give_back` restores it.
    pub(crate) fn lend(&mut self) -> ChunkWriter {
        self.writer.take().expect("one receive at a time")
    }

    /// Takes the writer back after an operation appended `received` bytes to it.
    pub(crate) fn give_back(&mut self, writer: ChunkWriter, received: usize) {
        assert!(self.writer.is_none());
        self.bulk_receives_left = if received >= BULK_BYTES {
            BULK_MODE_RECEIVES
        } else {
            self.bulk_receives_left.saturating_sub(1)
        };
        self.writer = Some(writer);
    }

    /// Appends bytes from another source, such as TLS decryption. Returns the number that fit.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let mut writer = self.lend();
        let taken = writer.append(bytes);
        self.give_back(writer, taken);
        taken
    }

    /// Returns the buffer's chunk to the pool.
    pub fn retire(mut self, pool: &mut ReceivePool) {
        if let Some(writer) = self.writer.take() {
            pool.retire(writer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 64 * 1024;

    /// Appends as much of `bytes` as fits, as a socket would, and returns that number.
    fn receive(buffer: &mut ReceiveBuffer, bytes: &[u8]) -> usize {
        let mut writer = buffer.lend();
        let received = writer.append(bytes);
        assert!(received > 0, "there is room");
        buffer.give_back(writer, received);
        received
    }

    fn pattern(from: usize, len: usize) -> Vec<u8> {
        (from..from + len).map(|i| (i % 251) as u8).collect()
    }

    #[test]
    fn a_frame_is_received_across_chunks_without_taking_its_announced_size() {
        let mut pool = ReceivePool::new(LARGE, 4);
        let mut buffer = ReceiveBuffer::new(&mut pool);
        let frame = 1_000_000;
        let mut received = 0;
        while received < frame {
            buffer.make_room(frame, &mut pool);
            received += receive(&mut buffer, &pattern(received, 1000.min(frame - received)));
            let capacity = buffer.writer.as_ref().unwrap().capacity();
            assert!(capacity <= LARGE + received * 3, "{capacity} {received}");
        }
        assert_eq!(&*buffer.take(frame), &pattern(0, frame));
    }

    /// Receives a frame in small pieces, and returns the bytes that were copied to other chunks.
    fn copied_bytes(frame: usize, mut make_room: impl FnMut(&mut ReceiveBuffer)) -> usize {
        let mut buffer = ReceiveBuffer::new(&mut ReceivePool::new(LARGE, 4));
        let (mut received, mut copied) = (0, 0);
        while received < frame {
            let before = buffer.bytes().as_ptr();
            make_room(&mut buffer);
            copied += if buffer.bytes().as_ptr() == before { 0 } else { received };
            received += receive(&mut buffer, &pattern(received, 1400.min(frame - received)));
        }
        assert_eq!(&*buffer.take(frame), &pattern(0, frame));
        copied
    }

    #[test]
    fn a_large_frame_in_small_pieces_is_copied_in_linear_time() {
        let mut pool = ReceivePool::new(LARGE, 4);
        for frame in [100_000, 1_100_000, 3_000_000] {
            for announced in [frame, 0] {
                let copied = copied_bytes(frame, |buffer| buffer.make_room(announced, &mut pool));
                assert!(copied < 2 * frame, "{copied} bytes were copied for {frame}");
            }
            assert_eq!(copied_bytes(frame, |buffer| buffer.make_room_for_all(frame, &mut pool)), 0);
        }
    }

    #[test]
    fn a_client_reuses_the_chunks_of_oversized_frames() {
        let mut pool = ReceivePool::new(LARGE, 4);
        pool.reuse_oversized();
        let mut buffer = ReceiveBuffer::new(&mut pool);
        for frame in (0..20).map(|number| 900_000 + number * 1000) {
            buffer.make_room_for_all(frame, &mut pool);
            assert_eq!(receive(&mut buffer, &pattern(0, frame)), frame);
            drop(buffer.take(frame));
        }
        assert!(pool.oversized.unwrap().allocated_bytes() <= 2 << 20);
    }

    #[test]
    fn data_without_announced_size_is_received_contiguously() {
        let mut pool = ReceivePool::new(LARGE, 4);
        let mut buffer = ReceiveBuffer::new(&mut pool);
        let mut received = 0;
        while received < 4 * LARGE {
            buffer.make_room(0, &mut pool);
            received += receive(&mut buffer, &pattern(received, 7000));
        }
        assert_eq!(buffer.bytes(), &pattern(0, received));
    }

    #[test]
    fn small_receives_use_small_chunks_and_bulk_receives_use_large_chunks() {
        let mut pool = ReceivePool::new(LARGE, 4);
        let mut buffer = ReceiveBuffer::new(&mut pool);
        let mut capacity_after = |len: usize| {
            for round in 0..20 {
                buffer.make_room(0, &mut pool);
                let mut received = receive(&mut buffer, &pattern(round, len));
                while received < len {
                    buffer.make_room(len, &mut pool);
                    received += receive(&mut buffer, &pattern(round + received, len - received));
                }
                assert_eq!(&*buffer.take(len), &pattern(round, len));
            }
            buffer.writer.as_ref().unwrap().capacity()
        };
        for _ in 0..2 {
            assert_eq!(capacity_after(300), SMALL_CHUNK_BYTES);
            assert_eq!(capacity_after(BULK_BYTES), LARGE);
            assert_eq!(capacity_after(50_000), LARGE);
        }
    }

    #[test]
    fn trim_releases_unused_large_chunks() {
        let mut pool = ReceivePool::new(LARGE, 4);
        let use_large = |pool: &mut ReceivePool, count: usize| {
            let mut buffers: Vec<_> = (0..count).map(|_| ReceiveBuffer::new(pool)).collect();
            buffers.iter_mut().for_each(|buffer| buffer.make_room(LARGE, pool));
            buffers.into_iter().for_each(|buffer| buffer.retire(pool));
        };
        use_large(&mut pool, 4);
        pool.trim();
        assert_eq!(
            pool.large.allocated_bytes(),
            4 * LARGE,
            "all chunks were used since the last trim"
        );
        use_large(&mut pool, 1);
        pool.trim();
        assert_eq!(pool.large.allocated_bytes(), LARGE, "one of them was needed");
        use_large(&mut pool, 1);
        pool.trim();
        assert_eq!(pool.large.allocated_bytes(), LARGE);
        pool.trim();
        assert_eq!(pool.large.allocated_bytes(), 0, "no chunk was needed");
    }

    #[test]
    fn pool_keeps_a_limited_number_of_spare_chunks() {
        let mut pool = ReceivePool::new(LARGE, 4);
        for _ in 0..2 {
            let mut buffers: Vec<_> = (0..100).map(|_| ReceiveBuffer::new(&mut pool)).collect();
            let (bulk, _) = buffers.split_at_mut(10);
            bulk.iter_mut().for_each(|buffer| buffer.make_room(LARGE, &mut pool));
            assert_eq!(pool.large.allocated_bytes(), 10 * LARGE);
            buffers.iter_mut().for_each(|buffer| buffer.release_chunk(&mut pool));
            assert_eq!(pool.large.allocated_bytes(), 4 * LARGE);
            assert_eq!(pool.small.allocated_bytes(), SMALL_SPARE_MAX * SMALL_CHUNK_BYTES);
        }
    }
}
