//! Starts and stops the metrics thread, and publishes the node's phase and its shards' liveness to
//! it.

use crate::server::binding::bind_metrics;
use crate::server::host_limits::METRICS_THREAD;
use crate::server::monitor::routes::Routes;
use crate::server::monitor::shard_link::ShardLink;
use crate::server::monitor::status::{Phase, Status};
use crate::shard::node::Node;
use crate::shard::shard::{Message, Shard};
use config::Config;
use config::logging::{info, warning_of};
use http::server::{self, Options};
use runtime::busy_time::BusyTime;
use runtime::mailbox::MeshSeat;
use runtime::socket::{Listener, Socket};
use runtime::threads::{RunningThread, Threads};
use runtime::{clock, spawn, timer};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const PULSE_INTERVAL: Duration = Duration::from_secs(5);
/// The options of the metrics port's HTTP server. `network::open_files` reserves the file
/// descriptors for its connections.
const SERVER: Options = Options {
    on_accept_error: |error| {
        warning_of!(None, "Failed to accept a metrics connection.", error = error)
    },
    ..Options::METRICS
};

/// Whether a port that is bound to `localhost` would have got this connection too. The peer alone
/// proves nothing, because the proxy of a service mesh forwards from a loopback address.
fn is_on_localhost(socket: &Socket) -> bool {
    let own = socket.local_address().map(|address| address.ip().to_canonical());
    own.is_ok_and(|own| own == Ipv4Addr::LOCALHOST || own == Ipv6Addr::LOCALHOST)
        && socket.peer_address().is_some_and(|peer| peer.ip().is_loopback())
}

/// The node's handle to its metrics port. Without `weir.metrics.listen` there is no thread.
pub(crate) struct Monitor {
    status: Arc<Status>,
    running: Option<(Arc<Listener>, RunningThread)>,
}

impl Monitor {
    /// Binds the metrics port, if one is configured, and starts the thread that serves it. `seat`
    /// is that thread's endpoint of the message queues between the shards.
    pub(crate) async fn start(
        config: &Config,
        shards: usize,
        seat: MeshSeat<Message>,
        threads: &mut Threads,
    ) -> Result<Self, String> {
        let status = Arc::new(Status::new(shards));
        let Some(listener) = bind_metrics(config).await?.map(Arc::new) else {
            return Ok(Self { status, running: None });
        };
        let (its_status, its_listener) = (Arc::clone(&status), Arc::clone(&listener));
        let has_kafka_names = config.kafka_metric_names;
        // The pages name topics, groups and users, which the ACLs protect on the listeners.
        let is_private = config.authorizer.is_some() && config.has_default_metrics_port;
        if is_private {
            info!(
                "With an authorizer, the default metrics port serves only health checks to other hosts; set weir.metrics.listen to let them scrape it."
            );
        }
        let serve = async move || {
            let routes = Rc::new(Routes::new(its_status, ShardLink::open(seat), has_kafka_names));
            let respond = move |request, socket: &Socket| {
                Rc::clone(&routes).respond(request, !is_private || is_on_localhost(socket))
            };
            server::serve_by_socket(&its_listener, SERVER, respond).await;
        };
        let thread = threads.start(METRICS_THREAD, serve).map_err(|error| error.to_string())?;
        Ok(Self { status, running: Some((listener, thread)) })
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.running.as_ref().and_then(|(listener, _)| listener.local_address().ok())
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.status.enter(phase);
    }

    pub(crate) fn show_broker(&self, node: &Arc<Node>) {
        let _ = self.status.broker.set(Arc::clone(node));
    }

    pub(crate) fn show_controller(&self, config: Arc<Config>, handle: Arc<quorum::Handle>) {
        let _ = self.status.controller_only.set((config, handle));
    }

    /// Makes every shard report that its event loop runs.
    pub(crate) async fn watch_shards(&self, first: &Rc<Shard>) {
        for to in (0..first.mailbox.shards()).filter(|_| self.running.is_some()) {
            let status = Arc::clone(&self.status);
            let start = move |_: Rc<Shard>| async move {
                let _ = status.pulses[to].busy.set(BusyTime::of_this_thread());
                spawn(async move {
                    loop {
                        status.pulses[to].ran_at_ns.store(clock::now().0, Relaxed);
                        timer::sleep(PULSE_INTERVAL).await;
                    }
                });
            };
            first.call(to, start).await;
        }
    }

    pub(crate) async fn stop(self) {
        if let Some((listener, thread)) = self.running {
            listener.shutdown();
            thread.join().await;
        }
    }
}
