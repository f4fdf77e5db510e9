//! A proxy between the embedded brokers, which injects network partitions.
//!
//! It forwards the inter-broker and controller listeners. Client connections bypass it.

use crate::exit::Failure;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::{Io, Runtime, process, spawn, thread, timer};
use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

const CHUNK_BYTES: usize = 256 * 1024;
const SPARE_CHUNKS: usize = 64;
/// The interval at which tasks check whether a network partition has healed or the proxy was
/// dropped.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// State shared by the forwarding tasks and the fault injector.
struct Shared {
    /// The process ID of each broker, or 0 before the broker has started.
    pids: Vec<AtomicU32>,
    /// For each broker, whether it is isolated from the others.
    is_isolated: Vec<AtomicBool>,
    ended: AtomicBool,
}

/// Forwards connections between embedded brokers. Dropping it closes them.
pub(crate) struct Proxy {
    shared: Arc<Shared>,
}

/// A broker's listener that the other brokers reach through the proxy.
pub(crate) struct ProxiedListener {
    pub(crate) broker: usize,
    /// The port on which the broker itself listens.
    pub(crate) port: u16,
}

impl Proxy {
    /// Opens a proxy port for each listener. Returns the proxy and these ports, in the order of the
    /// listeners.
    pub(crate) fn open(
        brokers: usize,
        targets: Vec<ProxiedListener>,
    ) -> Result<(Self, Vec<u16>), Failure> {
        let cannot = |error| {
            Failure::unreachable(format!(
                "cannot start the proxy between the embedded brokers: {error}"
            ))
        };
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (mut routes, mut found) = (Vec::new(), Vec::new());
        for target in targets {
            let listener = Listener::bind(any, false).map_err(cannot)?;
            found.push(listener.local_address().map_err(cannot)?.port());
            routes.push((listener, target));
        }
        let shared = Arc::new(Shared {
            pids: (0..brokers).map(|_| AtomicU32::new(0)).collect(),
            is_isolated: (0..brokers).map(|_| AtomicBool::new(false)).collect(),
            ended: AtomicBool::new(false),
        });
        let theirs = Arc::clone(&shared);
        let run = move || {
            let runtime = Runtime::new(Io::Host);
            runtime.map(|runtime| runtime.block_on(forward_all(&theirs, routes))).is_ok()
        };
        thread::spawn("links", None, run).map_err(cannot)?;
        Ok((Self { shared }, found))
    }

    /// Records the process ID of a broker that has started or restarted.
    pub(crate) fn set_pid(&self, broker: usize, pid: u32) {
        self.shared.pids[broker].store(pid, Ordering::Relaxed);
    }

    /// Starts or heals a network partition between one broker and the others.
    pub(crate) fn set_isolated(&self, broker: usize, is_cut: bool) {
        self.shared.is_isolated[broker].store(is_cut, Ordering::Relaxed);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
    }
}

async fn forward_all(shared: &Arc<Shared>, routes: Vec<(Listener, ProxiedListener)>) {
    let pool = Rc::new(RefCell::new(ReceivePool::new(CHUNK_BYTES, SPARE_CHUNKS)));
    for (listener, target) in routes {
        let (shared, pool) = (Arc::clone(shared), Rc::clone(&pool));
        spawn(async move {
            while let Ok(from) = listener.accept().await {
                let link =
                    Link { shared: Arc::clone(&shared), to: target.broker, from: OnceCell::new() };
                spawn(connect(Rc::new(link), from, target.port, Rc::clone(&pool)));
            }
        });
    }
    while !shared.ended.load(Ordering::Relaxed) {
        timer::sleep(POLL_INTERVAL).await;
    }
}

/// A proxied connection between two brokers.
struct Link {
    shared: Arc<Shared>,
    to: usize,
    /// The broker that opened the connection. It is looked up when the first network partition
    /// occurs.
    from: OnceCell<Option<usize>>,
}

impl Link {
    /// Waits while a network partition blocks the connection. Data is delayed rather than dropped,
    /// as with TCP retransmission.
    async fn until_open(&self, opened_by: &Socket) {
        while self.is_blocked(opened_by) && !self.shared.ended.load(Ordering::Relaxed) {
            timer::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_blocked(&self, opened_by: &Socket) -> bool {
        let is_cut = |broker: usize| self.shared.is_isolated[broker].load(Ordering::Relaxed);
        if !(0..self.shared.is_isolated.len()).any(is_cut) {
            return false;
        }
        let from = self.from.get_or_init(|| {
            let address = opened_by.peer_address()?;
            let has = |pid: &AtomicU32| process::has_socket(pid.load(Ordering::Relaxed), address);
            self.shared.pids.iter().position(has)
        });
        from.is_some_and(|from| from != self.to && (is_cut(from) || is_cut(self.to)))
    }
}

async fn connect(link: Rc<Link>, from: Socket, port: u16, pool: Rc<RefCell<ReceivePool>>) {
    link.until_open(&from).await;
    let Ok(to) = Socket::connect(SocketAddr::from(([127, 0, 0, 1], port))).await else { return };
    let (from, to) = (Rc::new(from), Rc::new(to));
    let opened_by = Rc::clone(&from);
    spawn(forward(
        Rc::clone(&link),
        Rc::clone(&opened_by),
        Rc::clone(&to),
        Rc::clone(&from),
        Rc::clone(&pool),
    ));
    forward(link, opened_by, from, to, pool).await;
}

/// Forwards data in one direction until either side closes.
async fn forward(
    link: Rc<Link>,
    opened_by: Rc<Socket>,
    from: Rc<Socket>,
    to: Rc<Socket>,
    pool: Rc<RefCell<ReceivePool>>,
) {
    let mut buffer = ReceiveBuffer::new(&mut pool.borrow_mut());
    loop {
        let received = from.receive(&mut buffer, 0).await.unwrap_or(0);
        link.until_open(&opened_by).await;
        if received == 0 {
            break;
        }
        let len = buffer.bytes().len();
        let mut pieces = vec![buffer.take(len)];
        if to.send(&mut pieces).await.is_err() {
            break;
        }
        buffer.make_room(0, &mut pool.borrow_mut());
    }
    // Close the opposite direction too.
    to.shutdown();
    from.shutdown();
}
