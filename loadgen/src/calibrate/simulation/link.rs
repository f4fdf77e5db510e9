//! The stub's connections. They add the scenario's delay, bandwidth and stalls to whole frames, so
//! that the stub knows when each request left loadgen and when each response reaches it.

use super::ledger::{nanos, now};
use super::scenario::{Metrics, Stalled};
use super::stub::{Peer, Stub};
use crate::calibrate::link::{Queue, read_frames};
use runtime::buffer::SharedBytes;
use runtime::clock;
use runtime::socket::{Listener, Socket};
use runtime::{race, spawn, timer};
use std::cell::Cell;
use std::rc::Rc;
use wire::ApiKey;
use wire::header::{RequestHeader, begin_response, finish_frame};

impl Stub {
    pub(super) async fn listen(self: Rc<Self>, broker: usize) {
        let listener = Listener::bind(self.address(broker), false).unwrap();
        while let Ok(socket) = listener.accept().await {
            let assignment = self.ledger().assignments.len().checked_sub(1);
            spawn(Rc::clone(&self).serve(socket, Peer { broker, assignment, sent: 0.0 }));
        }
    }

    /// Serves the scenario's metrics page on port 9100.
    pub(super) async fn serve_metrics(self: Rc<Self>) {
        let Some(Metrics { write_limit, shard_utilization, sync_s }) = self.cluster.metrics else {
            return;
        };
        let listener = Listener::bind((self.address(0).ip(), 9100).into(), false).unwrap();
        while let Ok(socket) = listener.accept().await {
            let (busy_s, syncs) = (now() * shard_utilization, (now() * 10.0) as u64);
            let mut page = format!(
                "weir_shard_busy_seconds_total{{shard=\"0\"}} {busy_s}\n\
                 weir_stage_seconds_bucket{{stage=\"sync\",le=\"{sync_s}\"}} {syncs}\n"
            );
            for limit in ["bandwidth", "iops", "flushes"] {
                page.extend(write_limit.map(|set| {
                    let value = u8::from(set == limit);
                    format!(
                        "weir_directory_write_limit{{dir=\"/a b\",limit=\"{limit}\"}} {value}\n"
                    )
                }));
            }
            let text = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{page}", page.len());
            let response = Queue::default();
            response.push(nanos(now() + 0.001), SharedBytes::copy_of(text.as_bytes()));
            timer::before(Some(nanos(now() + 0.01)), response.deliver(&socket)).await;
        }
    }

    async fn serve(self: Rc<Self>, socket: Socket, mut peer: Peer) {
        let (requests, responses) = (Queue::default(), Queue::default());
        let (departures, is_closed) = (Queue::default(), Cell::new(false));
        let receive = async {
            let queue = |frame: SharedBytes| {
                let left = match RequestHeader::read(&frame[4..]).unwrap().0 {
                    ApiKey::Produce => self.up.carry(frame.len(), self.cluster.produce_bandwidth),
                    _ => now(),
                };
                departures.push(clock::now(), frame.clone());
                requests.push(nanos(left + self.cluster.round_trip / 2.0), frame);
            };
            read_frames(&socket, queue).await;
            is_closed.set(true);
        };
        let process = async {
            loop {
                let (_, frame) = requests.next().await;
                peer.sent = departures.next().await.0.0 as f64 / 1e9;
                let (key, header, body) = RequestHeader::read(&frame[4..]).unwrap();
                timer::sleep_until(nanos(self.stall_end(key, peer.broker))).await;
                // Requests without a response are still on the link when their producer ends.
                if is_closed.get() && key != ApiKey::Produce {
                    return;
                }
                let mut out = Vec::new();
                begin_response(&mut out, key, header.version, header.correlation_id);
                let request = (key, header.version, body);
                if let Some(arrival) = self.respond(request, &peer, &mut out).await {
                    finish_frame(&mut out, 0, 0);
                    responses.push(nanos(arrival), SharedBytes::copy_of(&out));
                }
            }
        };
        let transfer = async {
            race(receive, responses.deliver(&socket)).await;
            std::future::pending().await
        };
        race(process, transfer).await;
    }

    /// When the broker can process a request that arrives now.
    fn stall_end(&self, key: ApiKey, broker: usize) -> f64 {
        let (Some((stalled, period)), Some(start), 0) = (self.cluster.stall, self.start(), broker)
        else {
            return now();
        };
        let applies = match stalled {
            Stalled::All => true,
            Stalled::Produce => key == ApiKey::Produce,
            Stalled::Fetch => key == ApiKey::Fetch,
        };
        let since = now() - start - period.from;
        let left = period.length - since % period.every;
        now() + if applies && since >= 0.0 { left.max(0.0) } else { 0.0 }
    }
}
