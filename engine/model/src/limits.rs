//! The engine's size limits, with compile-time checks that they are consistent.

/// The number of listeners that a controller serves at most.
pub const CONTROLLER_LISTENERS_MAX: usize = 4;
/// The size of a v2 batch header.
pub const BATCH_HEADER_BYTES: usize = 61;
/// Bytes of a v2 batch that `batchLength` does not count (baseOffset and batchLength itself).
pub const BATCH_LENGTH_PREFIX_BYTES: usize = 12;
/// The minimum size of a record: length, attributes, two deltas, two lengths and the header count.
pub const RECORD_BYTES_MIN: usize = 7;
/// Default of `message.max.bytes`: the whole batch, header included (Kafka's default).
pub const MESSAGE_MAX_BYTES_DEFAULT: u32 = 1_048_588;
/// Default of `socket.request.max.bytes` (Kafka's default, 100 MiB).
pub const REQUEST_BYTES_MAX_DEFAULT: u32 = 100 * 1024 * 1024;
/// The minimum size of a request frame: API key, version and correlation id.
pub const REQUEST_BYTES_MIN: usize = 8;
/// The maximum frame size of a request other than Produce. Such requests hold names and small
/// numbers, and are far smaller in practice.
pub const CONTROL_FRAME_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The memory that decoding a request other than Produce may allocate, in addition to four times
/// the request's size.
pub const DECODE_BYTES_FREE: usize = 1024 * 1024;
/// The maximum size of a response other than Fetch. It is below librdkafka's default
/// `receive.message.max.bytes` of 100,000,000.
pub const ANSWER_BYTES_MAX: usize = 95 * 1024 * 1024;
/// The maximum length of a topic name in bytes, as in Kafka.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The maximum length of a protocol string in bytes. Older versions encode the length in 16 bits,
/// and Kafka applies that limit to all versions.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// The maximum length of a setting's value in bytes. A list of throttled replicas may have
/// [`STRING_BYTES_MAX`].
pub const SETTING_BYTES_MAX: usize = 4096;
/// The maximum number of partitions in one topic.
pub const PARTITIONS_PER_TOPIC_MAX: i32 = 100_000;
/// The maximum number of partitions that one request may create, as in Kafka.
pub const PARTITIONS_PER_REQUEST_MAX: i64 = 10_000;
/// The maximum number of partitions across all topics. Each takes about 8 KB of memory.
pub const PARTITIONS_MAX: usize = 250_000;
/// The alignment of direct I/O, and of every file position passed to the disk.
pub const DISK_BLOCK_BYTES: usize = 4096;
/// The size of a tail cache slab, and of one read from a segment.
pub const SLAB_BYTES: usize = 128 * 1024;
/// A segment's index has at most one entry per this number of bytes.
pub const INDEX_INTERVAL_BYTES: u32 = 32 * 1024;
/// The largest segment, and so the largest batch: positions are 32 bits and stay below 2^31.
pub const SEGMENT_BYTES_MAX: u32 = 1024 * 1024 * 1024;
/// The minimum `log.segment.bytes`.
pub const SEGMENT_BYTES_MIN: u32 = 1024;
/// The maximum decompressed size of a batch, which guards against decompression bombs.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of producers in a partition's producer state. Each takes about 250 bytes.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 100_000;

const _: () = assert!(CONTROL_FRAME_BYTES_MAX <= REQUEST_BYTES_MAX_DEFAULT as usize);
const _: () = assert!(SETTING_BYTES_MAX <= STRING_BYTES_MAX, "every version can encode a setting");
const _: () = assert!(SLAB_BYTES.is_multiple_of(DISK_BLOCK_BYTES), "slabs are whole blocks");
const _: () = assert!(BATCH_LENGTH_PREFIX_BYTES < BATCH_HEADER_BYTES);
const _: () = assert!(
    (MESSAGE_MAX_BYTES_DEFAULT as usize) < REQUEST_BYTES_MAX_DEFAULT as usize,
    "the largest batch fits a request"
);
const _: () = assert!(
    SEGMENT_BYTES_MAX as u64 + REQUEST_BYTES_MAX_DEFAULT as u64 <= i32::MAX as u64,
    "a segment that takes one more batch past its limit still has 31-bit positions"
);
