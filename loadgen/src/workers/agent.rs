//! Distributed load: `loadgen agent` performs part of a run for a coordinating loadgen. Agents
//! return complete counts and histograms, because percentiles cannot be merged.
//!
//! Each run uses one encrypted connection per agent, with JSON messages. Times refer to the
//! coordinator's clock. The clock offset is estimated from the shortest of many round trips, at the
//! start and at the end, and the report states its error.

use crate::exit::{ExitStatus, Failure};
use crate::load::Warmup;
use crate::load::payload::Payloads;
use crate::options::args::Args;
use crate::redaction;
use crate::secure_channel::{Channel, Secret};
use crate::session::Session;
use crate::terminal::{print_line, status};
use crate::verdict::result::AgentClock;
use crate::workers::agent_inputs::{Copies, Inputs};
use crate::workers::consumer::ConsumerOutcome;
use crate::workers::events::Event;
use crate::workers::layout::Layout;
use crate::workers::pool::{Job, WorkerPool};
use crate::workers::producer::ProducerOutcome;
use crate::workers::progress::{Interval, Progress, Window};
use crate::workers::worker_thread::own_usage;
use client::within;
use runtime::clock::{self, Nanos};
use runtime::names;
use runtime::notify::Notify;
use runtime::socket::{Listener, Socket};
use runtime::{spawn, timer};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// The version that a coordinator and its agents must share. The protocol's number rises whenever a
/// message changes.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " with agent protocol 3");
/// The number of round trips used to estimate an agent's clock offset.
const PINGS: u64 = 40;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which an agent reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The time that an agent's threads get to exit after they are stopped.
const WORKERS_TIMEOUT: Duration = Duration::from_secs(4);
/// The interval at which an agent polls its threads.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The largest request, which includes the run's files.
const REQUEST_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The largest response, which holds the results of a long run.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// An agent that sends no message within this time counts as lost.
const AGENT_TIMEOUT: Duration = Duration::from_secs(15);

/// Options of `loadgen agent`.
#[derive(clap::Args, Debug)]
pub(crate) struct AgentArgs {
    /// Address on which to accept connections from a coordinating loadgen
    #[arg(long, default_value = "127.0.0.1:9400", value_name = "HOST:PORT")]
    listen: String,
    /// File with a shared secret that authenticates and encrypts connections (openssl rand -hex 32
    /// > FILE). Without it, an agent on a loopback address generates a secret and prints it
    #[arg(long, env = "LOADGEN_AGENTS_SECRET", value_name = "FILE")]
    secret: Option<Secret>,
}

/// A message from the coordinating loadgen process to an agent, which generates part of the load.
#[derive(serde::Serialize, serde::Deserialize)]
enum AgentRequest {
    /// Asks for the number of cores, and ends the connection.
    Cores,
    Ping(u64),
    Prepare(Box<Share>),
    Produce {
        start_ns: u64,
        window: Window,
    },
    /// Ends an automatic warm-up and sets the final measurement window.
    Settle(Window),
    /// Pauses (true) or resumes (false) the consumers.
    HoldConsumers(bool),
    Stop,
    StopConsumers,
}

/// The part of a run that the coordinator assigns to one agent.
#[derive(serde::Serialize, serde::Deserialize)]
struct Share {
    version: String,
    inputs: Inputs,
    layout: Layout,
    run: u64,
    seed: u64,
    servers: String,
    starts: Vec<i64>,
    schema_id: Option<u32>,
    number: usize,
    of: usize,
    clock_offset: i64,
}

/// A message from an agent to the coordinator.
#[derive(serde::Serialize, serde::Deserialize)]
enum AgentResponse {
    Cores(usize),
    Pong(u64, u64),
    Prepared,
    Progress(Box<AgentProgress>),
    Produced(Vec<ProducerOutcome>),
    Consumed(Vec<ConsumerOutcome>),
    Failed(String),
}

/// An agent's progress report.
#[derive(serde::Serialize, serde::Deserialize)]
struct AgentProgress {
    /// The time up to which the agent has now reported its events.
    until: u64,
    events: Vec<Event>,
    acked: u64,
    consumed: u64,
    ready: u64,
    /// The CPU time since the run was prepared, in user mode and in the kernel.
    cpu_us: [u64; 2],
    refused: Option<String>,
    /// The consumer positions that changed since the last report, as (index into
    /// `Progress::places`, position).
    places: Vec<(usize, i64)>,
    intervals: Vec<Interval>,
}

/// Sends JSON messages over a channel.
struct Wire {
    channel: Rc<Channel>,
}

impl Wire {
    async fn send<T: serde::Serialize>(&self, what: &T) -> Result<(), String> {
        let json = serde_json::to_vec(what).map_err(|error| error.to_string())?;
        self.channel.send(&json).await
    }
}

/// Received messages, and whether the peer has disconnected.
struct Inbox<T> {
    queue: RefCell<VecDeque<T>>,
    gone: RefCell<Option<String>>,
    changed: Notify,
}

impl<T: serde::de::DeserializeOwned + 'static> Inbox<T> {
    /// Spawns a task that queues the channel's messages until the connection ends.
    fn of(channel: &Rc<Channel>, message_bytes_max: usize) -> Rc<Self> {
        let inbox = Rc::new(Self {
            queue: RefCell::default(),
            gone: RefCell::default(),
            changed: Notify::default(),
        });
        let (channel, filled) = (Rc::clone(channel), Rc::clone(&inbox));
        spawn(async move {
            let why = loop {
                let received = channel.receive(message_bytes_max).await;
                let read = received.and_then(|message| {
                    serde_json::from_slice(&message)
                        .map_err(|error| format!("malformed message: {error}"))
                });
                match read {
                    Ok(message) => filled.queue.borrow_mut().push_back(message),
                    Err(why) => break why,
                }
                filled.changed.notify();
            };
            *filled.gone.borrow_mut() = Some(why);
            filled.changed.notify();
        });
        inbox
    }

    /// Waits for the next message. Returns an error once the connection has ended and the queue is
    /// empty.
    async fn next(&self) -> Result<T, String> {
        let there = || match self.queue.borrow_mut().pop_front() {
            Some(message) => Some(Ok(message)),
            None => self.gone.borrow().clone().map(Err),
        };
        self.changed.until(there).await
    }

    /// Waits for the next message, or returns `None` at the deadline `at`.
    async fn next_by(&self, at: Nanos) -> Result<Option<T>, String> {
        timer::before(Some(at), self.next()).await.transpose()
    }
}

/// Serves coordinators one at a time until interrupted.
pub(crate) async fn serve(args: AgentArgs, session: Session) -> Result<ExitStatus, Failure> {
    let usage = |why: String| Failure::usage(format!("--listen {}: {why}", args.listen));
    let address = names::first_blocking(&args.listen).map_err(|error| usage(error.to_string()))?;
    if args.secret.is_none() && !address.ip().is_loopback() {
        return Err(usage(
            "any host that can connect could generate load from this machine; set --secret FILE"
                .to_owned(),
        ));
    }
    let listener = Listener::bind(address, false).map_err(|error| usage(error.to_string()))?;
    let local = listener.local_address().map_err(|error| usage(error.to_string()))?;
    let say = |text: String| print_line(&text);
    say(format!("listening on {local}"));
    let secret = args.secret.clone().unwrap_or_else(|| {
        let (secret, text) = Secret::generate();
        say(format!("secret: {text}"));
        say(format!("save the secret in a FILE, and pass --agents {local} --agents-secret FILE"));
        secret
    });
    let waiting: Rc<RefCell<VecDeque<Socket>>> = Rc::default();
    spawn({
        let waiting = Rc::clone(&waiting);
        async move {
            while let Ok(socket) = listener.accept().await {
                waiting.borrow_mut().push_back(socket);
            }
        }
    });
    loop {
        if session.is_interrupted() {
            return Ok(ExitStatus::Success);
        }
        let next = waiting.borrow_mut().pop_front();
        let Some(socket) = next else {
            timer::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let peer = socket.peer_address().map_or_else(|| "?".to_owned(), |peer| peer.to_string());
        say(format!("{peer} has connected"));
        let opened = within(RESPONSE_TIMEOUT, Channel::accept(socket, &secret)).await;
        let opened = opened.unwrap_or_else(|| Err("the peer sent no message".to_owned()));
        let done = match opened {
            Ok(channel) => take_share(Rc::new(channel), &session).await,
            Err(why) => Err(why),
        };
        match done {
            Ok(()) => say(format!("{peer} has finished")),
            Err(why) => say(format!("{peer}: {}", redaction::message(&why))),
        }
    }
}

/// Responds to the coordinating loadgen until it assigns this agent its part of the run, and
/// returns that part. Returns `None` if it only requests the number of CPU cores.
async fn receive_share(inbox: &Inbox<AgentRequest>, wire: &Wire) -> Result<Option<Share>, String> {
    loop {
        // Time out an idle peer, because other loadgen processes may be waiting for this agent.
        let request = inbox.next_by(clock::now() + RESPONSE_TIMEOUT).await?;
        match request.ok_or("the peer sent no message")? {
            AgentRequest::Ping(number) => {
                wire.send(&AgentResponse::Pong(number, clock::now().0)).await?
            }
            AgentRequest::Cores => {
                wire.send(&AgentResponse::Cores(runtime::thread::cpus().len())).await?;
                return Ok(None);
            }
            AgentRequest::Prepare(share) => return Ok(Some(*share)),
            _ => return Err("protocol error: expected a prepare request first".to_owned()),
        }
    }
}

/// Creates an agent's progress reports.
struct Reporter<'p> {
    progress: &'p Progress,
    intervals: Receiver<Interval>,
    clock_offset: i64,
    cpu_before: [u64; 2],
    positions: Vec<i64>,
    /// The time of the last report. A thread that was suspended reports its events late, so a
    /// report vouches only for the time up to the previous one.
    reported_at: Nanos,
}

impl<'p> Reporter<'p> {
    fn new(progress: &'p Progress, intervals: Receiver<Interval>, clock_offset: i64) -> Self {
        let (positions, reported_at) = (vec![-1; progress.places.len()], clock::now());
        Self { progress, intervals, clock_offset, cpu_before: cpu_us(), positions, reported_at }
    }

    fn report(&mut self) -> AgentResponse {
        let (progress, cpu_now) = (self.progress, cpu_us());
        let positions = progress.places.iter().map(|place| place.position.load(Relaxed));
        let is_new =
            |(at, now): &(usize, i64)| std::mem::replace(&mut self.positions[*at], *now) != *now;
        let until = std::mem::replace(&mut self.reported_at, clock::now());
        AgentResponse::Progress(Box::new(AgentProgress {
            places: positions.enumerate().filter(is_new).collect(),
            until: until.0.wrapping_add_signed(self.clock_offset),
            events: progress.take_events().map(|event| event.shifted(self.clock_offset)).collect(),
            acked: progress.acked.load(Relaxed),
            consumed: progress.consumed.load(Relaxed),
            ready: progress.members_ready.load(Relaxed),
            cpu_us: [0, 1].map(|at| cpu_now[at].saturating_sub(self.cpu_before[at])),
            refused: progress.refused().cloned(),
            intervals: self.intervals.try_iter().collect(),
        }))
    }
}

async fn take_share(channel: Rc<Channel>, session: &Session) -> Result<(), String> {
    let inbox = Inbox::<AgentRequest>::of(&channel, REQUEST_BYTES_MAX);
    let wire = Wire { channel };
    let Some(share) = receive_share(&inbox, &wire).await? else { return Ok(()) };
    let prepared = prepare(share);
    let (job, payloads, received, _copies) = match prepared {
        Ok(prepared) => prepared,
        Err(why) => {
            wire.send(&AgentResponse::Failed(why.clone())).await?;
            return Err(why);
        }
    };
    let progress = Arc::clone(&job.progress);
    let offset = job.clock_offset;
    let mut workers = WorkerPool::start(job).map_err(|failure| failure.message)?;
    wire.send(&AgentResponse::Prepared).await?;
    let mut reporter = Reporter::new(&progress, received, offset);
    let (mut producing, mut consuming) = (false, true);
    let here = |run_ns: u64| Nanos(run_ns.wrapping_add_signed(-offset));
    let window_here = |window: Window| Window::new(here(window.start().0), here(window.end().0));
    let mut report_at = clock::now();
    loop {
        let gone = match inbox.next_by(clock::now() + POLL_INTERVAL).await {
            Err(why) => Some(why),
            Ok(message) => {
                match message {
                    Some(AgentRequest::Ping(number)) => {
                        wire.send(&AgentResponse::Pong(number, clock::now().0)).await?
                    }
                    Some(AgentRequest::Produce { start_ns, window }) => {
                        progress.begin(here(start_ns), window_here(window));
                        workers
                            .produce(&payloads, here(start_ns))
                            .map_err(|failure| failure.message)?;
                        producing = true;
                    }
                    Some(AgentRequest::Settle(window)) => progress.settle(window_here(window)),
                    Some(AgentRequest::HoldConsumers(held)) => progress.hold_consumers(held),
                    Some(AgentRequest::Stop) => progress.stop(),
                    Some(AgentRequest::StopConsumers) => progress.stop_consumers(),
                    Some(AgentRequest::Prepare(_) | AgentRequest::Cores) => {
                        return Err("protocol error: duplicate prepare request".to_owned());
                    }
                    None => {}
                }
                None
            }
        };
        if gone.is_some() || session.is_interrupted() {
            // The coordinator disconnected or the agent was interrupted, so stop the threads.
            progress.stop();
            progress.stop_consumers();
            let _ = workers.produced(clock::now() + WORKERS_TIMEOUT).await;
            let _ = workers.consumed(clock::now() + WORKERS_TIMEOUT).await;
            return match gone {
                Some(why) if consuming => Err(why),
                _ => Ok(()),
            };
        }
        if clock::now() >= report_at && consuming {
            report_at = clock::now() + PROGRESS_INTERVAL;
            wire.send(&reporter.report()).await?;
        }
        if producing && !workers.is_producing() {
            producing = false;
            let outcomes = workers.produced(clock::now() + WORKERS_TIMEOUT).await;
            match workers.lost().pop() {
                None => wire.send(&AgentResponse::Produced(outcomes)).await?,
                Some(why) => wire.send(&AgentResponse::Failed(why)).await?,
            }
        }
        if consuming && progress.consumers_stopping() {
            consuming = false;
            let outcomes = workers.consumed(clock::now() + WORKERS_TIMEOUT).await;
            wire.send(&reporter.report()).await?;
            match workers.lost().pop() {
                None => wire.send(&AgentResponse::Consumed(outcomes)).await?,
                Some(why) => wire.send(&AgentResponse::Failed(why)).await?,
            }
        }
    }
}

type Prepared = (Job, Arc<Payloads>, Receiver<Interval>, Copies);

fn cpu_us() -> [u64; 2] {
    let used = own_usage();
    [used.user_s, used.system_s].map(|seconds| (seconds * 1e6) as u64)
}

fn prepare(share: Share) -> Result<Prepared, String> {
    if share.version != VERSION {
        return Err(format!(
            "the coordinator runs loadgen {} and this agent runs {VERSION}; use the same version",
            share.version
        ));
    }
    let (mut args, copies) = share.inputs.into_args()?;
    args.quiet = true;
    let payloads =
        Payloads::new(&args.payload, args.compressibility, share.seed, args.value_bytes_max())?;
    let progress = Arc::new(Progress::new(&args, share.starts.clone()));
    let (intervals, received) = channel();
    let job = Job {
        args: Arc::new(args),
        layout: Arc::new(share.layout),
        run: share.run,
        seed: share.seed,
        servers: share.servers,
        starts: Arc::new(share.starts),
        schema_id: share.schema_id,
        progress,
        intervals,
        share: (share.number, share.of),
        clock_offset: share.clock_offset,
    };
    Ok((job, payloads, received, copies))
}

/// The coordinator's view of an agent's state.
#[derive(Default)]
struct AgentState {
    counts: [u64; 5],
    reported_until: Nanos,
    producing: bool,
    produced: Option<Vec<ProducerOutcome>>,
    consumed: Option<Vec<ConsumerOutcome>>,
    pong: Option<(u64, u64)>,
    /// When the response to the last ping was received.
    pong_at: Nanos,
    /// When the agent's last message arrived. An agent reports its progress ten times per second.
    heard_at: Nanos,
    /// Whether the agent has returned all results, after which a disconnect is not an error.
    done: bool,
    /// The reason why the agent was lost, if it was.
    lost: Option<String>,
}

impl AgentState {
    fn lose(&mut self, why: String) {
        self.producing = false;
        self.lost.get_or_insert(why);
    }
}

struct Link {
    address: String,
    wire: Wire,
    known: Rc<RefCell<AgentState>>,
    offset: i64,
    error_ns: u64,
}

/// Distributes a run over agents and collects their measurements.
pub(crate) struct Coordinator {
    links: Vec<Link>,
}

/// Estimates an agent's clock offset from the shortest round trip. Returns the offset and its
/// maximum error, which is half that round trip.
async fn estimate_clock_offset(
    wire: &Wire,
    known: &RefCell<AgentState>,
) -> Result<(i64, u64), String> {
    let mut best: Option<(u64, i64)> = None;
    for number in 0..PINGS {
        known.borrow_mut().pong = None;
        let sent = clock::now();
        wire.send(&AgentRequest::Ping(number)).await?;
        let (theirs, read_at) = loop {
            if let Some((_, theirs)) = known.borrow().pong.filter(|pong| pong.0 == number) {
                break (theirs, known.borrow().pong_at);
            }
            if let Some(why) = &known.borrow().lost {
                return Err(why.clone());
            }
            if clock::now() > sent + RESPONSE_TIMEOUT {
                return Err("the request timed out".to_owned());
            }
            timer::sleep(Duration::from_micros(50)).await;
        };
        let took = read_at.since(sent);
        let middle = sent.0 + took / 2;
        let offset = middle.wrapping_sub(theirs) as i64;
        if best.is_none_or(|(shortest, _)| took < shortest) {
            best = Some((took, offset));
        }
    }
    let (took, offset) = best.expect("at least one ping was sent");
    Ok((offset, took / 2))
}

fn addresses(agents: &str) -> Vec<String> {
    agents.split(',').map(str::trim).filter(|one| !one.is_empty()).map(str::to_owned).collect()
}

async fn connect(address: &str, args: &Args) -> Result<Rc<Channel>, String> {
    let secret = args.agents_secret.as_ref().expect("validation requires it with --agents");
    let opened = async {
        let resolved = names::first_blocking(address).map_err(|error| error.to_string())?;
        let socket = Socket::connect(resolved).await.map_err(|error| error.to_string())?;
        Channel::open(socket, secret).await
    };
    within(RESPONSE_TIMEOUT, opened).await.ok_or("the request timed out")?.map(Rc::new)
}

/// The default number of producers: one for each core of the agents, up to the number of
/// partitions, and at least one for each agent.
pub(crate) async fn default_producers(
    agents: &str,
    args: &Args,
    slots: usize,
) -> Result<u32, Failure> {
    let (addresses, mut cores) = (addresses(agents), 0);
    for address in &addresses {
        let request = async {
            let channel = connect(address, args).await?;
            let inbox = Inbox::<AgentResponse>::of(&channel, RESPONSE_BYTES_MAX);
            Wire { channel }.send(&AgentRequest::Cores).await?;
            match inbox.next_by(clock::now() + RESPONSE_TIMEOUT).await {
                Ok(Some(AgentResponse::Cores(count))) => Ok(count),
                _ => Err("it did not report its cores; use the same version of loadgen".to_owned()),
            }
        };
        cores +=
            request.await.map_err(|why: String| Failure::own(format!("agent {address}: {why}")))?;
    }
    Ok(cores.min(slots).max(addresses.len()).clamp(1, 100_000) as u32)
}

impl Coordinator {
    /// Connects to all agents, estimates their clock offsets and starts their consumers.
    pub(crate) async fn start(job: Job, agents: &str) -> Result<Self, Failure> {
        let (addresses, mut links) = (addresses(agents), Vec::new());
        let of = addresses.len();
        // Fix the defaults here, so that no agent derives its part of the run from its own CPUs.
        let whole = Args {
            seed: Some(job.seed),
            producers: Some(job.args.producer_count() as u32),
            consumers: Some(job.args.consumer_count() as u32),
            // The coordinator decides whether the warm-up ends earlier.
            warmup: Warmup::Fixed(job.args.warmup.longest()),
            ..Args::clone(&job.args)
        };
        let inputs = Inputs::of(&whole).map_err(Failure::usage)?;
        if job.args.producer_count() < of {
            status!("loadgen: some of the {of} agents have no producer; raise --producers");
        }
        for (number, address) in addresses.into_iter().enumerate() {
            let cannot = |why: String| Failure::own(format!("agent {address}: {why}"));
            let channel = connect(&address, &job.args).await.map_err(cannot)?;
            let known: Rc<RefCell<AgentState>> = Rc::default();
            let inbox = Inbox::<AgentResponse>::of(&channel, RESPONSE_BYTES_MAX);
            spawn(receive_responses(
                inbox,
                Rc::clone(&known),
                Arc::clone(&job.progress),
                job.intervals.clone(),
            ));
            let wire = Wire { channel };
            let (offset, error_ns) = estimate_clock_offset(&wire, &known).await.map_err(cannot)?;
            let share = Share {
                version: VERSION.to_owned(),
                inputs: inputs.clone(),
                layout: Layout::clone(&job.layout),
                run: job.run,
                seed: job.seed,
                servers: job.servers.clone(),
                starts: job.starts.to_vec(),
                schema_id: job.schema_id,
                number,
                of,
                clock_offset: offset,
            };
            wire.send(&AgentRequest::Prepare(Box::new(share))).await.map_err(cannot)?;
            known.borrow_mut().heard_at = clock::now();
            links.push(Link { address, wire, known, offset, error_ns });
        }
        if links.is_empty() {
            return Err(Failure::usage("--agents requires at least one HOST:PORT"));
        }
        Ok(Self { links })
    }

    /// One message for each agent that was lost.
    pub(crate) fn lost(&self) -> Vec<String> {
        let why = |link: &Link| Some(format!("agent {}: {}", link.address, link.lost_reason()?));
        self.links.iter().filter_map(why).collect()
    }

    pub(crate) async fn produce(&mut self, start: Nanos, window: Window) -> Result<(), Failure> {
        if let Some(why) = self.lost().into_iter().next() {
            return Err(Failure::own(why));
        }
        for link in &self.links {
            link.known.borrow_mut().producing = true;
            let request = AgentRequest::Produce { start_ns: start.0, window };
            let sent = link.wire.send(&request).await;
            sent.map_err(|why| Failure::own(format!("agent {}: {why}", link.address)))?;
        }
        Ok(())
    }

    /// The time up to which all agents that were not lost have reported their events.
    pub(crate) fn reported_until(&self) -> Option<Nanos> {
        let live = self.links.iter().filter(|link| link.lost_reason().is_none());
        live.map(|link| link.known.borrow().reported_until).min()
    }

    pub(crate) fn is_producing(&self) -> bool {
        self.links.iter().any(|link| link.lost_reason().is_none() && link.known.borrow().producing)
    }

    fn broadcast(&self, send: impl Fn() -> AgentRequest) {
        for link in &self.links {
            let (wire, request) = (Wire { channel: Rc::clone(&link.wire.channel) }, send());
            spawn(async move {
                let _ = wire.send(&request).await;
            });
        }
    }

    pub(crate) fn settle(&self, window: Window) {
        self.broadcast(|| AgentRequest::Settle(window));
    }

    pub(crate) fn hold_consumers(&self, held: bool) {
        self.broadcast(|| AgentRequest::HoldConsumers(held));
    }

    pub(crate) fn stop(&self) {
        self.broadcast(|| AgentRequest::Stop);
    }

    pub(crate) fn stop_consumers(&self) {
        self.broadcast(|| AgentRequest::StopConsumers);
    }

    /// Collects the producer outcomes of all agents that were not lost.
    pub(crate) async fn produced(&mut self, by: Nanos) -> Vec<ProducerOutcome> {
        let mut all = Vec::new();
        for link in &self.links {
            all.extend(link.outcomes(by, |known| known.produced.take()).await);
        }
        all
    }

    /// Collects the consumer outcomes of all agents that were not lost, and estimates their clock
    /// offsets again.
    pub(crate) async fn consumed(&mut self, by: Nanos) -> Vec<ConsumerOutcome> {
        let mut all = Vec::new();
        for link in &mut self.links {
            all.extend(link.outcomes(by, |known| known.consumed.take()).await);
            if link.lost_reason().is_some() {
                continue;
            }
            if let Ok((offset, error_ns)) = estimate_clock_offset(&link.wire, &link.known).await {
                // Clock drift during the run adds to the error.
                let apart = offset.abs_diff(link.offset);
                link.error_ns = link.error_ns.max(error_ns) + apart;
            }
            link.known.borrow_mut().done = true;
            link.wire.channel.shutdown();
        }
        all
    }

    pub(crate) fn clocks(&self) -> Vec<AgentClock> {
        let clock = |link: &Link| AgentClock {
            address: link.address.clone(),
            clock_error_ms: link.error_ns as f64 / 1e6,
        };
        self.links.iter().map(clock).collect()
    }
}

impl Link {
    /// The reason why the agent counts as lost, if it does.
    fn lost_reason(&self) -> Option<String> {
        let known = self.known.borrow();
        let silent = clock::now() > known.heard_at + AGENT_TIMEOUT && !known.done;
        known.lost.clone().or_else(|| silent.then(|| "the agent stopped responding".to_owned()))
    }

    /// Waits for the agent's outcomes. Returns none if the agent is lost or misses the deadline.
    async fn outcomes<T>(
        &self,
        by: Nanos,
        take: impl Fn(&mut AgentState) -> Option<Vec<T>>,
    ) -> Vec<T> {
        loop {
            if let Some(outcomes) = take(&mut self.known.borrow_mut()) {
                return outcomes;
            }
            if clock::now() >= by {
                self.known.borrow_mut().lose("the agent did not return its results".to_owned());
            }
            if self.lost_reason().is_some() {
                return Vec::new();
            }
            timer::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Processes an agent's responses, and adds its progress to the run's counters.
async fn receive_responses(
    inbox: Rc<Inbox<AgentResponse>>,
    known: Rc<RefCell<AgentState>>,
    progress: Arc<Progress>,
    intervals: Sender<Interval>,
) {
    loop {
        let response = inbox.next().await;
        known.borrow_mut().heard_at = clock::now();
        match response {
            Err(why) => {
                let mut known = known.borrow_mut();
                if !known.done {
                    known.lose(why);
                }
                return;
            }
            Ok(AgentResponse::Pong(number, now)) => {
                let mut known = known.borrow_mut();
                (known.pong, known.pong_at) = (Some((number, now)), clock::now());
            }
            Ok(AgentResponse::Prepared | AgentResponse::Cores(_)) => {}
            Ok(AgentResponse::Failed(why)) => known.borrow_mut().lose(why),
            Ok(AgentResponse::Produced(outcomes)) => {
                let mut known = known.borrow_mut();
                known.produced = Some(outcomes);
                known.producing = false;
            }
            Ok(AgentResponse::Consumed(outcomes)) => known.borrow_mut().consumed = Some(outcomes),
            Ok(AgentResponse::Progress(report)) => {
                let [user, system] = report.cpu_us;
                let now = [report.acked, report.consumed, report.ready, user, system];
                report.events.into_iter().for_each(|event| progress.report(event.at(), event.1));
                known.borrow_mut().reported_until = Nanos(report.until);
                let before = std::mem::replace(&mut known.borrow_mut().counts, now);
                let counters = [
                    &progress.acked,
                    &progress.consumed,
                    &progress.members_ready,
                    &progress.agents_cpu_us[0],
                    &progress.agents_cpu_us[1],
                ];
                for (at, counter) in counters.into_iter().enumerate() {
                    counter.fetch_add(now[at].wrapping_sub(before[at]), Relaxed);
                }
                if let Some(why) = report.refused {
                    progress.refuse(|| why);
                }
                for (at, position) in report.places {
                    if let Some(place) = progress.places.get(at) {
                        place.position.fetch_max(position, Relaxed);
                    }
                }
                for interval in report.intervals {
                    let _ = intervals.send(interval);
                }
            }
        }
    }
}
