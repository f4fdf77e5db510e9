//! Keeps one connection to each leader, and writes produce requests to it.

use super::{
    BatchSender, InFlight, Lane, Link, NEVER, PARTITION_BACKOFF, REQUEST_CHUNK_BYTES, RETRY,
};
use crate::workers::batches::SealedBatch;
use crate::workers::events::Step;
use crate::workers::transaction::{PRODUCE_VERSION_V2, Transactions};
use client::{ClientError, Connection, Stream, receive_frame};
use model::TopicRef;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{race, spawn, timer};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use wire::header::finish_frame;
use wire::{ApiKey, produce};

impl BatchSender {
    /// Assigns every partition to the `Lane` (the connection and send queue) of its current leader.
    pub(super) fn assign_lanes(&self) {
        let (mut lanes, leaders) = (self.lanes.borrow_mut(), self.leaders.by_slot());
        let mut lane_of = Vec::with_capacity(leaders.len());
        for leader in leaders.iter() {
            let known = lanes.iter().position(|lane| lane.address == *leader);
            lane_of.push(known.unwrap_or_else(|| {
                lanes.push(Rc::new(Lane {
                    address: leader.clone(),
                    link: RefCell::default(),
                    slots: RefCell::default(),
                    ready_at: Cell::new(NEVER),
                    throttled_until: Cell::default(),
                    last_request_at: Cell::default(),
                    in_flight: RefCell::default(),
                    window_full_ns: Cell::new(0),
                    sending: Cell::new(false),
                    has_new_batch: Notify::default(),
                }));
                lanes.len() - 1
            }));
        }
        let listed: Vec<usize> = lanes.iter().flat_map(|lane| lane.slots.take()).collect();
        listed.into_iter().for_each(|slot| lanes[lane_of[slot]].slots.borrow_mut().push_back(slot));
        lanes.iter().for_each(|lane| self.tidy(lane));
        *self.lane_of.borrow_mut() = lane_of;
    }

    /// Closes each connection whose oldest request has timed out.
    pub(in crate::workers) fn close_timed_out_connections(self: &Rc<Self>) {
        let limit = Duration::from_millis(self.producer.args.request_timeout_ms);
        let lanes = self.lanes.borrow().clone();
        for lane in &lanes {
            // A broker reads no request from a throttled connection.
            let since = |request: &InFlight| request.sent_at.max(lane.throttled_until.get());
            let oldest = lane.in_flight.borrow().front().map(since);
            if oldest.is_some_and(|sent_at| clock::now() >= sent_at + limit) {
                self.disconnect(lane, "no answer within the request time-out");
                self.spawn_refresh();
            }
        }
    }

    /// Connects to every reachable leader.
    pub(in crate::workers) async fn connect_all(self: &Rc<Self>) {
        let lanes = self.lanes.borrow().clone();
        for lane in &lanes {
            // The sender retries an unreachable leader when it has a batch for it.
            let _ = self.connect(lane).await;
        }
    }

    /// Connects to a leader, unless it has a connection.
    async fn connect(self: &Rc<Self>, lane: &Rc<Lane>) -> Result<(), String> {
        if lane.link.borrow().is_none() {
            let connection = Connection::open(&lane.address, &self.producer.args.client()).await?;
            self.attach(lane, connection)?;
        }
        Ok(())
    }

    /// Sends a leader's batches on this connection, and handles its responses in a new task.
    pub(super) fn attach(
        self: &Rc<Self>,
        lane: &Rc<Lane>,
        mut connection: Connection,
    ) -> Result<(), ClientError> {
        let version = connection.version(ApiKey::Produce, PRODUCE_VERSION_V2 - 1)?;
        let (socket, mut buffer, mut pool) = connection.take_receiver();
        let mine = Rc::as_ptr(&socket);
        *lane.link.borrow_mut() = Some(Link { connection, version });
        let (state, lane) = (Rc::clone(self), Rc::clone(lane));
        spawn(async move {
            let why = loop {
                let received =
                    receive_frame(&socket, &mut buffer, &mut pool).await.map_err(String::from);
                state.end_idle_time();
                match received.and_then(|frame| state.on_response(&lane, &frame, version)) {
                    Ok(()) => {}
                    Err(why) => break why,
                }
            };
            // A new connection may already have replaced this one.
            let still = lane.link.borrow().as_ref().map(|link| Rc::as_ptr(&link.connection.socket));
            if still == Some(mine) {
                state.disconnect(&lane, &why);
                state.refresh().await;
            }
        });
        Ok(())
    }

    /// With `acks=0`, waits until the leaders have processed every request. A broker handles a
    /// connection's requests in order, so the response to a later request confirms that.
    pub(in crate::workers) async fn confirm(self: &Rc<Self>) {
        let round_trip = async || {
            let began = clock::now();
            self.request_confirmations();
            self.drain().await;
            clock::now().since(began)
        };
        if self.producer.args.acks.code() != 0 {
            return;
        }
        let took = round_trip().await;
        if self.producer.args.consumer_count() == 0 {
            let is_confirmed = self.outcome.borrow().unconfirmed == 0;
            let when_idle = if is_confirmed { round_trip().await } else { 0 };
            self.outcome.borrow_mut().delivery_delay_ns = took.saturating_sub(when_idle);
        }
    }

    fn request_confirmations(&self) {
        for lane in self.lanes.borrow().iter() {
            let mut out = Vec::new();
            let Some(socket) = lane.link.borrow_mut().as_mut().map(|link| {
                link.connection.begin(&mut out, ApiKey::ApiVersions, 0);
                Rc::clone(&link.connection.socket)
            }) else {
                continue;
            };
            finish_frame(&mut out, 0, 0);
            self.outcome.borrow_mut().unconfirmed += 1;
            let request = InFlight { sent_at: clock::now(), batches: Vec::new() };
            lane.in_flight.borrow_mut().push_back(request);
            spawn(async move { drop(socket.send(&mut vec![SharedBytes::copy_of(&out)]).await) });
        }
    }

    /// Closes the connection to one leader, and retries or fails its in-flight batches. The broker
    /// may or may not have stored them.
    fn disconnect(&self, lane: &Lane, why: &str) {
        if let Some(link) = lane.link.borrow_mut().take() {
            link.connection.socket.shutdown();
        }
        let lost: Vec<InFlight> = lane.in_flight.borrow_mut().drain(..).collect();
        for batch in lost.into_iter().flat_map(|request| request.batches) {
            self.retry_or_fail(batch, why, true);
        }
        self.changed.notify();
    }

    /// Refreshes the partition leaders, and moves queued batches to the connections of their new
    /// leaders.
    async fn refresh(self: &Rc<Self>) {
        if self.refreshing.replace(true) {
            return;
        }
        timer::sleep(RETRY).await;
        if !self.leaders.refresh().await.is_empty() {
            self.assign_lanes();
        }
        self.refreshing.set(false);
        self.send_ready(clock::now());
        self.changed.notify();
    }

    pub(super) fn spawn_refresh(self: &Rc<Self>) {
        let sender = Rc::clone(self);
        spawn(async move { sender.refresh().await });
    }

    /// Closes a connection whose SASL session is about to expire, once no request is in flight.
    async fn renew_if_due(&self, lane: &Lane) {
        let is_due = |link: &Link| link.connection.is_due_for_renewal();
        if !lane.link.borrow().as_ref().is_some_and(is_due) {
            return;
        }
        self.changed.until(|| lane.in_flight.borrow().is_empty().then_some(())).await;
        if let Some(link) = lane.link.borrow_mut().take() {
            link.connection.socket.shutdown();
        }
    }

    /// Sends the ready batches for one leader, with at most `--max-in-flight` outstanding requests.
    pub(super) async fn send(self: Rc<Self>, lane: Rc<Lane>) {
        let args = &self.producer.args;
        let mut pieces: Vec<SharedBytes> = Vec::new();
        while lane.ready_at.get() <= clock::now() {
            self.until_room_for_request(&lane).await;
            self.renew_if_due(&lane).await;
            if lane.throttled_until.get() > clock::now() {
                timer::sleep_until(lane.throttled_until.get()).await;
                continue;
            }
            if let Err(why) = self.prepare(&lane).await {
                self.expire(&lane, &why);
                timer::sleep(RETRY).await;
                self.refresh().await;
                continue;
            }
            if !self.join_transaction(&lane).await || lane.link.borrow().is_none() {
                continue;
            }
            let mut batches = self.take_request(&lane);
            if batches.is_empty() {
                let mut is_woken = false;
                let new_batch = lane
                    .has_new_batch
                    .until(|| std::mem::replace(&mut is_woken, true).then_some(()));
                race(new_batch, self.until_changed_or(clock::now() + PARTITION_BACKOFF)).await;
                continue;
            }
            let socket = self.encode(&lane, &batches, &mut pieces);
            let sent_at = self.count_request(&lane, &mut batches);
            if args.acks.code() == 0 {
                let sent = socket.send(&mut pieces).await.is_ok();
                for batch in batches {
                    if sent {
                        self.acknowledge(batch, -1, sent_at, clock::now());
                    } else {
                        self.fail(batch, "send failed");
                    }
                }
                self.changed.notify();
            } else {
                lane.in_flight.borrow_mut().push_back(InFlight { sent_at, batches });
                if socket.send(&mut pieces).await.is_err() {
                    socket.shutdown();
                }
            }
        }
        lane.sending.set(false);
    }

    /// Gets the producer ID and the connection that a request to this leader needs.
    async fn prepare(self: &Rc<Self>, lane: &Rc<Lane>) -> Result<(), String> {
        self.renew_producer_id(lane).await?;
        self.connect(lane).await
    }

    async fn until_room_for_request(&self, lane: &Lane) {
        let has_room = || self.room_in(lane) > 0;
        if has_room() {
            return;
        }
        let began = clock::now();
        self.changed.until(|| has_room().then_some(())).await;
        // The response also wakes an idle producer, whose due records belong in this request.
        runtime::yield_now().await;
        let window = self.producer.progress.window();
        let waited = clock::now().min(window.end()).since(began.max(window.start()));
        lane.window_full_ns.set(lane.window_full_ns.get() + waited);
        let pace = &mut self.outcome.borrow_mut().pace;
        pace.window_full_ns = pace.window_full_ns.max(lane.window_full_ns.get());
    }

    /// Counts a request and the records that it sends for the first time. Returns the time.
    fn count_request(&self, lane: &Lane, batches: &mut [SealedBatch]) -> Nanos {
        let (now, mut records) = (clock::now(), 0);
        lane.last_request_at.set(now);
        if self.producer.args.client_rack.is_some() && self.producer.progress.window().contains(now)
        {
            self.count_racks(lane, batches);
        }
        for batch in batches {
            if !std::mem::replace(&mut batch.was_sent, true) {
                records += batch.planned.len() as u64;
            }
        }
        let (progress, mut outcome) = (&self.producer.progress, self.outcome.borrow_mut());
        outcome.requests += 1;
        outcome.sent_in_window += if progress.window().contains(now) { records } else { 0 };
        progress.report(now, Step::Sent(records));
        now
    }

    fn count_racks(&self, lane: &Lane, batches: &[SealedBatch]) {
        let (racks, traffic) = (&self.producer.layout.racks, &mut self.outcome.borrow_mut().racks);
        let crosses =
            !racks.is_local(self.producer.args.rack_of(self.producer.number), &lane.address);
        for batch in batches {
            let bytes = batch.bytes.len() as u64;
            traffic.produce_bytes += bytes;
            traffic.produce_cross_rack_bytes += bytes * u64::from(crosses);
            traffic.replication_cross_rack_bytes += bytes * racks.remote_followers(batch.slot);
        }
    }

    /// Adds the request for these batches to `pieces`, and returns the connection's socket.
    fn encode(
        &self,
        lane: &Lane,
        batches: &[SealedBatch],
        pieces: &mut Vec<SharedBytes>,
    ) -> Rc<Stream> {
        let (args, layout) = (&self.producer.args, &self.producer.layout);
        let (mut link, mut out) = (lane.link.borrow_mut(), self.scratch.borrow_mut());
        let link = link.as_mut().expect("the caller checked the connection");
        out.clear();
        // The version that selects KIP-890 has the same encoding as its predecessor.
        let is_v2 = self.transactions.as_ref().is_some_and(Transactions::is_v2);
        let version = if is_v2 { PRODUCE_VERSION_V2 } else { link.version };
        link.connection.begin(&mut out, ApiKey::Produce, version);
        let parts = batches.iter().map(|batch| {
            let (topic, partition) = layout.place(batch.slot);
            (TopicRef::Name(topic), partition, &batch.bytes[..])
        });
        let transactional_id = self.transactions.as_ref().map(Transactions::id);
        let fields = (transactional_id, args.acks.code(), args.request_timeout_ms as i32);
        let mut positions = self.batch_positions.borrow_mut();
        positions.clear();
        produce::put_request_around(&mut out, version, fields, parts, |out, _| {
            positions.push(out.len());
        });
        let batch_bytes = batches.iter().map(|batch| batch.bytes.len()).sum();
        finish_frame(&mut out, 0, batch_bytes);
        pieces.push(self.assemble(&out, &positions, batches, out.len() + batch_bytes));
        Rc::clone(&link.connection.socket)
    }

    /// Adds the partitions with unsent batches for one leader to the transaction, if there is one.
    /// Returns false if that needed a request, because the leader's connection and partitions may
    /// have changed in the meantime.
    async fn join_transaction(&self, lane: &Lane) -> bool {
        let Some(transactions) = &self.transactions else { return true };
        let slots: Vec<usize> = lane.slots.borrow().iter().copied().collect();
        match transactions.join(&self.producer.layout, &slots).await {
            Ok(all_were_in) => all_were_in,
            Err(why) => {
                self.producer.progress.refuse(|| why.clone());
                self.fail_unsent(lane, NEVER, &why);
                false
            }
        }
    }

    /// Assembles a Produce request of `bytes` bytes in one buffer, by copying the encoded `fields`
    /// and inserting each batch at its byte offset in `positions`.
    fn assemble(
        &self,
        fields: &[u8],
        positions: &[usize],
        batches: &[SealedBatch],
        bytes: usize,
    ) -> SharedBytes {
        let mut chunks = self.chunks.borrow_mut();
        let mut chunk = match bytes > REQUEST_CHUNK_BYTES {
            true => ChunkWriter::with_capacity(bytes),
            false => chunks.take_or_grow(),
        };
        let mut from = 0;
        for (&position, batch) in positions.iter().zip(batches) {
            chunk.append_cached(&fields[from..position]);
            chunk.append_cached(&batch.bytes);
            from = position;
        }
        chunk.append_cached(&fields[from..]);
        let request = chunk.share(0..bytes);
        chunks.retire(chunk);
        request
    }
}
