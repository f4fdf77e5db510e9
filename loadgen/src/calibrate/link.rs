//! A TCP proxy (the link) in front of a broker, with a known bandwidth, delay, stall, loss and
//! burst period.
//!
//! It forwards whole Kafka frames and counts them, so that the true values of a run's figures are
//! known.

use crate::exit::Failure;
use model::{Offset, RecordBatch};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::{Io, Runtime, process, race, spawn, thread, timer};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::FetchRequest;
use wire::frame::frame_bytes;
use wire::header::{RequestHeader, begin_response, finish_frame};
use wire::leaders::LeaderHints;
use wire::produce::{ProduceRequest, ProduceResult, put_response};

const CHUNK_BYTES: usize = 256 * 1024;
const FRAME_BYTES_MAX: usize = 100 << 20;

/// The delay, bandwidth limit and faults that the test proxy applies. The default forwards
/// everything at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape {
    /// The delay of every frame, in each direction.
    pub(super) delay: Duration,
    /// The bytes per second of all produce requests together.
    pub(super) bandwidth: Option<f64>,
    /// The start and end of a stall in which Produce requests are held back, both measured from the
    /// first Produce request.
    pub(super) stall: Option<(Duration, Duration)>,
    /// Produce responses arrive only at multiples of this period.
    pub(super) bursts: Option<Duration>,
    /// With `Some(n)`, the proxy acknowledges every n-th Produce request itself and drops it. The
    /// producer may then have only one request in flight.
    pub(super) loses_every: Option<u64>,
}

/// Counters of the Produce and Fetch traffic that the test proxy has received.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) requests: AtomicU64,
    pub(super) request_bytes: AtomicU64,
    pub(super) batches: AtomicU64,
    pub(super) batch_bytes: AtomicU64,
    pub(super) records: AtomicU64,
    pub(super) lost_records: AtomicU64,
    pub(super) fetches: AtomicU64,
}

#[derive(Default)]
struct Shared {
    counts: Counts,
    broker: OnceLock<SocketAddr>,
    is_closed: AtomicBool,
}

/// A running test proxy in front of a broker. Dropping it closes its connections.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    shared: Arc<Shared>,
}

impl Link {
    pub(super) fn open(shape: Shape) -> Result<Self, Failure> {
        let cannot = |error| Failure::own(format!("cannot start the link: {error}"));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), false).map_err(cannot)?;
        let link =
            Self { address: listener.local_address().map_err(cannot)?, shared: Arc::default() };
        let shared = Arc::clone(&link.shared);
        let run = move || {
            process::precise_timers();
            let shaper =
                Rc::new(Shaper { shape, shared, first: Cell::new(None), free_at: Cell::default() });
            Runtime::new(Io::Host).map(|runtime| runtime.block_on(shaper.serve(listener))).is_ok()
        };
        thread::spawn("link", None, run).map_err(cannot)?;
        Ok(link)
    }

    pub(super) fn lead_to(&self, broker: SocketAddr) {
        let _ = self.shared.broker.set(broker);
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.shared.counts
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Relaxed);
    }
}

/// The frames on their way in one direction, each with its time of arrival.
#[derive(Default)]
pub(super) struct Queue {
    frames: RefCell<VecDeque<(Nanos, SharedBytes)>>,
    changed: Notify,
}

impl Queue {
    pub(super) fn push(&self, at: Nanos, frame: SharedBytes) {
        self.frames.borrow_mut().push_back((at, frame));
        self.changed.notify();
    }

    /// Waits until the next frame has arrived, and returns it with its time of arrival.
    pub(super) async fn next(&self) -> (Nanos, SharedBytes) {
        let (at, frame) = self.changed.until(|| self.frames.borrow_mut().pop_front()).await;
        timer::sleep_until(at).await;
        (at, frame)
    }

    pub(super) async fn deliver(&self, to: &Socket) {
        while to.send(&mut vec![self.next().await.1]).await.is_ok() {}
    }
}

/// Visits each frame of a socket, until it closes.
pub(super) async fn read_frames(from: &Socket, mut visit: impl FnMut(SharedBytes)) {
    let mut pool = ReceivePool::new(CHUNK_BYTES, 4);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    while let Ok(total) = frame_bytes(buffer.bytes(), FRAME_BYTES_MAX) {
        if let Some(total) = total.filter(|total| *total <= buffer.bytes().len()) {
            visit(buffer.take(total));
            continue;
        }
        buffer.make_room(total.unwrap_or(0), &mut pool);
        if from.receive(&mut buffer, total.unwrap_or(0)).await.unwrap_or(0) == 0 {
            return;
        }
    }
}

struct Shaper {
    shape: Shape,
    shared: Arc<Shared>,
    /// The arrival time of the first Produce request, from which the stall is timed. `free_at` is
    /// the time at which the proxy is free to forward the next one.
    first: Cell<Option<Nanos>>,
    free_at: Cell<Nanos>,
}

impl Shaper {
    async fn serve(self: Rc<Self>, listener: Listener) {
        let accept = async {
            while let Ok(client) = listener.accept().await {
                spawn(Rc::clone(&self).carry(client));
            }
        };
        let until_closed = async {
            while !self.shared.is_closed.load(Relaxed) {
                timer::sleep(Duration::from_millis(50)).await;
            }
        };
        race(accept, until_closed).await;
    }

    async fn carry(self: Rc<Self>, client: Socket) {
        let Some(address) = self.shared.broker.get() else { return };
        let Ok(broker) = Socket::connect(*address).await else { return };
        let (requests, responses, produces) =
            (Queue::default(), Queue::default(), Cell::new(false));
        let from_client = read_frames(&client, |frame| {
            let (at, forged) = self.on_request(&frame[4..], &produces);
            match forged {
                Some(response) => responses.push(at, SharedBytes::copy_of(&response)),
                None => requests.push(at + self.shape.delay, frame),
            }
        });
        let from_broker = read_frames(&broker, |frame| {
            let (now, period) = (clock::now(), self.shape.bursts.filter(|_| produces.get()));
            let at =
                period.map_or(now.0, |period| now.0.next_multiple_of(period.as_nanos() as u64));
            responses.push(Nanos(at) + self.shape.delay, frame);
        });
        let deliver = race(requests.deliver(&broker), responses.deliver(&client));
        race(race(from_client, from_broker), deliver).await;
        client.shutdown();
        broker.shutdown();
    }

    /// Counts a request. Returns the time at which the proxy forwards it and, for a Produce request
    /// that the proxy drops, a forged success response.
    fn on_request(&self, payload: &[u8], produces: &Cell<bool>) -> (Nanos, Option<Vec<u8>>) {
        let (now, counts) = (clock::now(), &self.shared.counts);
        let Ok((key, header, body)) = RequestHeader::read(payload) else { return (now, None) };
        // A request that only closes a fetch session fetches nothing.
        let closes = |fetch: FetchRequest<'_>| fetch.session_id != 0 && fetch.session_epoch < 0;
        if key == ApiKey::Fetch && !FetchRequest::read(body, header.version).is_ok_and(closes) {
            counts.fetches.fetch_add(1, Relaxed);
        }
        let request = (key == ApiKey::Produce).then(|| ProduceRequest::read(body, header.version));
        let Some(Ok(request)) = request else { return (now, None) };
        produces.set(true);
        let mut records = 0;
        let batches =
            request.partitions().filter_map(|one| RecordBatch::split_first(one.records?).ok());
        for (batch, _) in batches {
            records += u64::from(batch.record_count().unsigned_abs());
            counts.batches.fetch_add(1, Relaxed);
            counts.batch_bytes.fetch_add(batch.bytes().len() as u64, Relaxed);
        }
        counts.records.fetch_add(records, Relaxed);
        counts.request_bytes.fetch_add(payload.len() as u64, Relaxed);
        let ordinal = counts.requests.fetch_add(1, Relaxed) + 1;
        if !self.shape.loses_every.is_some_and(|every| ordinal.is_multiple_of(every)) {
            return (self.departure(now, payload.len()), None);
        }
        counts.lost_records.fetch_add(records, Relaxed);
        let (mut out, done) = (Vec::new(), ProduceResult::appended(Offset(0), Offset(0), -1));
        begin_response(&mut out, key, header.version, header.correlation_id);
        let results = request.partitions().map(|_| done.clone());
        put_response(&mut out, header.version, &request, results, LeaderHints::none());
        finish_frame(&mut out, 0, 0);
        (now, Some(out))
    }

    fn departure(&self, now: Nanos, bytes: usize) -> Nanos {
        let first = self.first.get().unwrap_or(now);
        self.first.set(Some(first));
        let stall = self.shape.stall.map(|(from, to)| first + from..first + to);
        let start = stall.filter(|stall| stall.contains(&now)).map_or(now, |stall| stall.end);
        let seconds = self.shape.bandwidth.map_or(0.0, |per_s| bytes as f64 / per_s);
        self.free_at.set(self.free_at.get().max(start) + Duration::from_secs_f64(seconds));
        self.free_at.get()
    }
}
