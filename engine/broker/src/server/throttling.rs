//! Enforces client quotas on one connection (KIP-219).
//!
//! A response leaves without delay and carries the throttle time. The connection is then muted: it
//! starts no request during that time, whether or not the client waits by itself.

use crate::api::authorizer::Authorizer;
use crate::network::request::Request;
use crate::quotas::client::{ClientQuotas, Stopwatch, run_for};
use crate::shard::response::Outcome;
use crate::shard::shard::Shard;
use auth::acl::Operation;
use config::logging::warning_of;
use metadata::quotas::QuotaKind;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::socket::Socket;
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use transport::authenticator::Login;
use wire::frame::PREFIX_BYTES;
use wire::{ApiKey, throttle};

/// A muted connection checks this often whether its client has left or its quotas have changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// From this version on, only brokers send AddPartitionsToTxn.
const VERIFICATION_SINCE_VERSION: i16 = 4;

/// The result of the last quota lookup. Clients rarely change their id within a connection.
#[derive(Default)]
struct Lookup {
    /// The version of the shard's security metadata, which is at least 1 once a quota is set.
    version: u64,
    client_id: Vec<u8>,
    quotas: Option<Arc<ClientQuotas>>,
}

/// The quota state of a connection.
pub(super) struct Throttling {
    shard: Rc<Shard>,
    lookup: RefCell<Lookup>,
    muted_until: Cell<Option<Nanos>>,
    /// A producer with acks=0 may close its end while the broker has not read all its requests.
    may_leave_early: Cell<bool>,
}

/// The quota accounting of a request in progress.
pub(super) struct Charge {
    client: Arc<ClientQuotas>,
    key: ApiKey,
    version: i16,
    produce_throttle_ms: u32,
    is_exempt: bool,
}

impl Charge {
    /// Runs one poll of a request, and counts its duration towards the client's request time quota.
    pub(super) fn run<T>(&self, step: impl FnOnce() -> T) -> T {
        if matches!(self.key, ApiKey::Produce | ApiKey::Fetch) {
            // Produce and Fetch requests carry the client's quotas to other shards themselves.
            let _stopwatch = Stopwatch::start(Some(&self.client));
            return step();
        }
        run_for(&self.client, step)
    }
}

impl Throttling {
    /// Creates the quota state of a connection. `muted_until` continues the throttle time of a
    /// connection that comes from another shard.
    pub(super) fn new(shard: &Rc<Shard>, muted_until: Option<Nanos>) -> Self {
        let (shard, muted_until) = (Rc::clone(shard), Cell::new(muted_until));
        Self { shard, lookup: RefCell::default(), muted_until, may_leave_early: Cell::new(false) }
    }

    /// The quotas that apply to a request with this client id.
    pub(super) fn quotas_of(&self, login: &Login, client_id: &[u8]) -> Option<Arc<ClientQuotas>> {
        let (watch, mut lookup) = (&self.shard.security_watch, self.lookup.borrow_mut());
        if !watch.has_quotas() && lookup.quotas.is_none() || !login.is_authenticated() {
            return None;
        }
        if lookup.version != watch.version() || lookup.client_id != client_id {
            let (principal, id) = (&login.identity().principal, String::from_utf8_lossy(client_id));
            let user = principal.split_once(':').map_or(&**principal, |(_, name)| name);
            let (meters, image) = (&self.shard.node.quota_meters, self.shard.image());
            let quotas = ClientQuotas::find(meters, &image.secured.quotas, user, &id).map(Arc::new);
            *lookup = Lookup { version: watch.version(), client_id: client_id.to_vec(), quotas };
        }
        lookup.quotas.clone()
    }

    /// Starts the accounting of a request. A produce request is charged at once, so that a client
    /// cannot exceed its quota by the size of its pipeline.
    pub(super) fn begin(&self, key: ApiKey, request: &Request) -> Option<Charge> {
        let client = Arc::clone(request.quotas.as_ref()?);
        let bytes = PREFIX_BYTES + request.payload.len();
        let produce_throttle_ms = match key {
            ApiKey::Produce => client.record(QuotaKind::Produce, bytes as f64),
            _ => 0,
        };
        self.mute(produce_throttle_ms);
        let (version, is_exempt) = (request.version, self.is_between_brokers(key, request));
        Some(Charge { client, key, version, produce_throttle_ms, is_exempt })
    }

    /// Whether another broker sent the request on behalf of its clients.
    fn is_between_brokers(&self, key: ApiKey, request: &Request) -> bool {
        let is_internal = match key {
            ApiKey::AddPartitionsToTxn => request.version >= VERIFICATION_SINCE_VERSION,
            ApiKey::WriteTxnMarkers
            | ApiKey::InitializeShareGroupState
            | ApiKey::ReadShareGroupState
            | ApiKey::WriteShareGroupState
            | ApiKey::DeleteShareGroupState
            | ApiKey::ReadShareGroupStateSummary => true,
            _ => false,
        };
        let authorizer = || Authorizer::of(request, || self.shard.image());
        is_internal
            && self.shard.node.is_inter_broker_listener(request.listener)
            && authorizer().may_on_cluster(Operation::ClusterAction)
    }

    /// Ends the accounting of a request, and puts the longest of its throttle times into the
    /// response.
    pub(super) fn end(&self, charge: &Charge, outcome: &mut Outcome) {
        let Charge { client, key, version, .. } = charge;
        let is_silent = matches!(outcome, Outcome::NoResponse);
        self.may_leave_early.set(is_silent);
        let mut is_exempt = charge.is_exempt || is_silent;
        let own = match key {
            ApiKey::Produce => (charge.produce_throttle_ms, QuotaKind::Produce),
            ApiKey::Fetch => {
                let throttle_ms = client.end_fetch();
                is_exempt |= throttle_ms.is_none();
                (throttle_ms.unwrap_or(0), QuotaKind::Fetch)
            }
            ApiKey::ShareFetch => (client.end_fetch().unwrap_or(0), QuotaKind::Fetch),
            ApiKey::CreateTopics | ApiKey::DeleteTopics | ApiKey::CreatePartitions => {
                let head = head_of(outcome).map(|head| &head[PREFIX_BYTES..]);
                let throttle_ms = head.map_or(0, |head| throttle::time_ms(head, *key, *version));
                (throttle_ms.try_into().unwrap_or(0), QuotaKind::ControllerMutation)
            }
            _ => (0, QuotaKind::Request),
        };
        let (throttle_ms, kind) = own.max((client.end_request(is_exempt), QuotaKind::Request));
        if throttle_ms == 0 {
            return;
        }
        client.on_throttled(&self.shard.node.quota_meters, kind, throttle_ms);
        if kind != QuotaKind::Produce {
            self.mute(throttle_ms);
        }
        if let Some(head) = head_of(outcome)
            && let Some(at) = throttle::position(&head[PREFIX_BYTES..], *key, *version)
        {
            *head = self.shard.buffers.encode_head(|out| {
                out.extend_from_slice(head);
                out[PREFIX_BYTES + at..][..4].copy_from_slice(&throttle_ms.to_be_bytes());
            });
        }
    }

    fn mute(&self, throttle_ms: u32) {
        if throttle_ms > 0 {
            let until = clock::now() + Duration::from_millis(u64::from(throttle_ms));
            self.muted_until.set(self.muted_until.get().max(Some(until)));
        }
    }

    /// The end of the current throttle time.
    pub(super) fn muted_until(&self) -> Option<Nanos> {
        self.muted_until.get().filter(|until| clock::now() < *until)
    }

    /// Waits for the end of the throttle time, or for a change of the client's quotas. Returns
    /// false if the connection is to end. As in Kafka, a muted connection is idle: a throttle time
    /// can last for days, and the client may have left long before.
    pub(super) async fn until_unmuted(
        &self,
        socket: &Socket,
        login: &Login,
        idle_max: Duration,
    ) -> bool {
        let idle_at = clock::now() + idle_max;
        while let Some(until) = self.muted_until() {
            if clock::now() >= idle_at {
                let peer = socket.peer_address();
                warning_of!(
                    peer,
                    "Closed a connection that a quota muted for longer than connections.max.idle.ms.",
                    principal = login.identity().principal,
                    address = login.identity().host
                );
                return false;
            }
            timer::sleep_until(until.min(clock::now() + CHECK_INTERVAL)).await;
            if self.shard.is_stopping() || !self.may_leave_early.get() && socket.has_hung_up() {
                return false;
            }
            if self.have_quotas_changed(login) {
                break;
            }
        }
        self.muted_until.set(None);
        true
    }

    fn have_quotas_changed(&self, login: &Login) -> bool {
        let lookup = self.lookup.borrow();
        if lookup.version == self.shard.security_watch.version() {
            return false;
        }
        let (before, id) =
            (lookup.quotas.as_ref().map(|one| one.values()), lookup.client_id.clone());
        drop(lookup);
        before != self.quotas_of(login, &id).map(|one| one.values())
    }
}

/// The first piece of a response, which starts with the length of the frame.
fn head_of(outcome: &mut Outcome) -> Option<&mut SharedBytes> {
    let (Outcome::Respond(pieces) | Outcome::Records { pieces, .. }) = outcome else {
        return None;
    };
    pieces.first_mut().filter(|head| head.len() > PREFIX_BYTES)
}
