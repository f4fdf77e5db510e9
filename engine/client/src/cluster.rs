//! A client's view of a cluster: its brokers, leaders and coordinators, with connections opened on
//! demand.

use crate::connection::Connection;
use crate::error::{ClientError, ErrorKind};
use crate::lists::{NAMES_PER_REQUEST, first_list};
use crate::settings::Settings;
use model::ErrorCode;
use runtime::notify::Notify;
use runtime::{clock, timer};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::list_offsets::{EARLIEST, LATEST};
use wire::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, Message, MetadataRequest, MetadataRequestTopic,
    MetadataResponse, OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    OffsetFetchTopicResponse,
};

/// A broker from the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The broker ID.
    pub id: i32,
    /// The advertised address, as HOST:PORT.
    pub address: String,
}

/// A topic and its partition leaders.
#[derive(Clone, Debug)]
pub struct TopicView {
    /// The topic name.
    pub name: String,
    /// The HOST:PORT of each partition's leader, by partition index.
    pub leaders: Vec<String>,
}

/// The known brokers of a cluster, and the open connections to them.
pub struct Cluster {
    servers: String,
    settings: Settings,
    connections: BTreeMap<String, Connection>,
    last_address: String,
    nodes: Vec<Node>,
    controller: i32,
    /// The broker that receives the requests that any broker can serve, until one of them fails.
    preferred: Option<String>,
    /// The brokers that did not respond to `request_all`, each with the time until which other
    /// requests to it fail at once.
    unresponsive: BTreeMap<String, clock::Nanos>,
}

/// `open_first` tries the next bootstrap broker in parallel after this time.
const NEXT_BOOTSTRAP_AFTER: Duration = Duration::from_millis(500);
/// Without a timeout in the settings, `request_all` waits this long after the latest response.
const STRAGGLER_WAIT: Duration = Duration::from_secs(3);
const UNRESPONSIVE_FOR: Duration = Duration::from_secs(15);
const COORDINATOR_ATTEMPTS: u32 = 50;
const COORDINATOR_BACKOFF: Duration = Duration::from_millis(100);
/// The first version of FindCoordinator that takes several keys (KIP-699).
const FIND_COORDINATOR_BATCHED: i16 = 4;

/// Adds a hint to the error of a request that needs the controller. The protocol has no error code
/// for a broker that cannot reach one.
fn with_controller_hint(why: ClientError) -> ClientError {
    if why.kind() != ErrorKind::Closed {
        return why;
    }
    why.followed_by(
        "; the broker may have no active controller: start a majority of the controllers; if \
         they run Weir and are permanently lost, see `weir recover-quorum --help`",
    )
}

impl Cluster {
    /// Connects to the first reachable bootstrap server in HOST:PORT[,...], and fetches the list of
    /// brokers.
    ///
    /// # Errors
    /// No bootstrap server responds.
    pub async fn open(servers: &str, settings: &Settings) -> Result<Self, ClientError> {
        let mut cluster = Self::new(servers, settings);
        cluster.metadata(Some(Vec::new())).await?;
        Ok(cluster)
    }

    fn new(servers: &str, settings: &Settings) -> Self {
        Self {
            servers: servers.to_owned(),
            settings: settings.clone(),
            connections: BTreeMap::new(),
            last_address: String::new(),
            nodes: Vec::new(),
            controller: -1,
            preferred: None,
            unresponsive: BTreeMap::new(),
        }
    }

    /// As `open`, for interactive use: a broker that hangs does not hold up the next one, and the
    /// broker that responds also serves the later requests.
    ///
    /// # Errors
    /// No broker responds within the timeout. The message has the reason for each.
    pub async fn open_first(servers: &str, settings: &Settings) -> Result<Self, ClientError> {
        let addresses: Vec<&str> = servers.split(',').map(str::trim).collect();
        let (started, timeout) = (clock::now(), settings.timeout());
        let (opened, changed) = (RefCell::new(None), Notify::default());
        let failures = RefCell::new(BTreeMap::new());
        let attempt = async |(rank, address): (u32, &&str)| {
            let others_failed =
                changed.until(|| (failures.borrow().len() >= rank as usize).then_some(()));
            let delay = NEXT_BOOTSTRAP_AFTER.min(timeout / addresses.len() as u32) * rank;
            timer::before(Some(started + delay), others_failed).await;
            let open = timer::before(Some(started + timeout), Self::open_at(address, settings));
            let timed_out = || {
                Err(ErrorKind::TimedOut
                    .with(format!("cannot reach broker {address}: no response within {timeout:?}")))
            };
            match open.await.unwrap_or_else(timed_out) {
                Ok(cluster) => _ = opened.borrow_mut().get_or_insert(cluster),
                Err(why) => _ = failures.borrow_mut().insert(rank, why),
            }
            changed.notify();
        };
        let attempts = runtime::all((0..).zip(&addresses).map(&attempt).collect());
        runtime::race(attempts, changed.until(|| opened.borrow().as_ref().map(|_| ()))).await;
        let join = |all: ClientError, next| all.followed_by(&format!("; {next}"));
        let failure = || failures.take().into_values().reduce(join).expect("every attempt failed");
        let cluster = opened.take().ok_or_else(failure)?;
        Ok(Self { servers: servers.to_owned(), ..cluster })
    }

    async fn open_at(address: &str, settings: &Settings) -> Result<Self, ClientError> {
        let cluster = Self::open(address, settings).await?;
        Ok(Self { preferred: Some(address.to_owned()), ..cluster })
    }

    /// The addresses with which it was opened.
    pub fn bootstrap_servers(&self) -> impl Iterator<Item = &str> {
        self.servers.split(',').map(str::trim)
    }

    /// The settings of its connections.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The brokers in the last metadata response.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Closes all connections. The next request opens a new one.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    fn check_responsive(&self, address: &str) -> Result<(), ClientError> {
        match self.unresponsive.get(address).is_some_and(|until| clock::now() < *until) {
            true => Err(ErrorKind::TimedOut.with(format!("broker {address} does not respond"))),
            false => Ok(()),
        }
    }

    /// Finds the brokers that hang, so that a command that only displays does not wait for them.
    pub async fn skip_hung_brokers(&mut self) {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        self.request_all::<_, MetadataResponse>(&request).await;
    }

    async fn connection(&mut self, address: &str) -> Result<&mut Connection, ClientError> {
        self.check_responsive(address)?;
        let known = self.connections.get(address);
        if known.is_none_or(Connection::is_due_for_renewal) {
            let connection = Connection::open(address, &self.settings).await?;
            self.connections.insert(address.to_owned(), connection);
        }
        Ok(self.connections.get_mut(address).expect("inserted above"))
    }

    /// Runs `call` on the connection to a broker. The connection is kept only if the call succeeds,
    /// because a failed or cancelled call may leave a response unread.
    async fn on_connection<T>(
        &mut self,
        address: &str,
        call: impl AsyncFnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        address.clone_into(&mut self.last_address);
        let preferred = self.preferred.take_if(|preferred| preferred == address);
        self.connection(address).await?;
        let mut connection = self.connections.remove(address).expect("connected above");
        let result = call(&mut connection)
            .await
            .map_err(|why| why.context(format_args!("broker {address}")))?;
        self.connections.insert(address.to_owned(), connection);
        self.preferred = self.preferred.take().or(preferred);
        Ok(result)
    }

    /// The address of the broker that receives the requests that any broker can serve.
    ///
    /// # Errors
    /// No broker accepts a connection.
    pub async fn any_address(&mut self) -> Result<String, ClientError> {
        let known = self.nodes.iter().map(|node| node.address.clone());
        let servers = self.servers.split(',').map(|server| server.trim().to_owned());
        let all = self.preferred.clone().into_iter().chain(known).chain(servers);
        let all: Vec<String> = all.filter(|server| !server.is_empty()).collect();
        let mut last = ErrorKind::InvalidInput
            .with(format!("{:?} is not a broker address; use HOST:PORT", self.servers));
        for address in all {
            match self.connection(&address).await {
                Ok(_) => return Ok(address),
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    /// Sends a request to any broker and returns the response.
    ///
    /// # Errors
    /// As `Connection::request`.
    pub async fn request<Q: Message, A: Message>(&mut self, request: &Q) -> Result<A, ClientError> {
        let address = self.any_address().await?;
        self.request_at(&address, request).await
    }

    /// Sends a request to the broker at `address` and returns the response.
    ///
    /// # Errors
    /// As `Connection::request`.
    pub async fn request_at<Q: Message, A: Message>(
        &mut self,
        address: &str,
        request: &Q,
    ) -> Result<A, ClientError> {
        self.request_within(address, request, self.settings.timeout()).await
    }

    /// Sends a request to all brokers at once, and returns each one's result in the order of their
    /// IDs. A broker that lags far behind the others counts as failed, so that it does not hold up
    /// their responses.
    pub async fn request_all<Q: Message, A: Message>(
        &mut self,
        request: &Q,
    ) -> Vec<(Node, Result<A, ClientError>)> {
        let (results, changed) = (RefCell::new(BTreeMap::new()), Notify::default());
        let connections = RefCell::new(std::mem::take(&mut self.connections));
        let send = async |node: &Node| {
            let known = connections.borrow_mut().remove(&node.address);
            let exchange = async {
                self.check_responsive(&node.address)?;
                let mut connection = match known.filter(|one| !one.is_due_for_renewal()) {
                    Some(connection) => connection,
                    None => Connection::open(&node.address, &self.settings).await?,
                };
                let response: A = connection.request(request).await?;
                connections.borrow_mut().insert(node.address.clone(), connection);
                Ok(response)
            };
            let result: Result<A, ClientError> = exchange.await;
            results.borrow_mut().insert(node.id, result);
            changed.notify();
        };
        // The rest of a configured timeout is left for the caller's other requests.
        let patience = self.settings.request_timeout.map_or(STRAGGLER_WAIT, |limit| limit / 2);
        let responded = || results.borrow().values().filter(|result| result.is_ok()).count();
        let lost_patience = async {
            loop {
                let seen = responded();
                let more = changed.until(|| (responded() > seen).then_some(()));
                if timer::before((seen > 0).then(|| clock::now() + patience), more).await.is_none()
                {
                    return;
                }
            }
        };
        runtime::race(runtime::all(self.nodes.iter().map(&send).collect()), lost_patience).await;
        self.connections = connections.take();
        let (mut results, mut nodes) = (results.take(), self.nodes.clone());
        nodes.sort_by_key(|node| node.id);
        let result_of = |node: Node| {
            let result = results.remove(&node.id).unwrap_or_else(|| {
                self.unresponsive.insert(node.address.clone(), clock::now() + UNRESPONSIVE_FOR);
                Err(ErrorKind::TimedOut.with(format!("no response {patience:?} after the other brokers; a longer --timeout waits longer")))
            });
            (node, result)
        };
        nodes.into_iter().map(result_of).collect()
    }

    /// The address to which the last request went.
    #[must_use]
    pub fn last_address(&self) -> &str {
        if self.last_address.is_empty() { &self.servers } else { &self.last_address }
    }

    /// As `request_at`, with another time limit.
    pub(crate) async fn request_within<Q: Message, A: Message>(
        &mut self,
        address: &str,
        request: &Q,
        limit: Duration,
    ) -> Result<A, ClientError> {
        let call =
            async |connection: &mut Connection| connection.request_within(request, limit).await;
        self.on_connection(address, call).await
    }

    /// Sends a request to the controller that the metadata names, or else to any broker.
    ///
    /// # Errors
    /// As `Connection::request`.
    pub async fn request_controller<Q: Message, A: Message>(
        &mut self,
        request: &Q,
    ) -> Result<A, ClientError> {
        match self.nodes.iter().find(|node| node.id == self.controller).cloned() {
            Some(node) => {
                self.request_at(&node.address, request).await.map_err(with_controller_hint)
            }
            None => self.request_forwarded(request).await,
        }
    }

    /// Sends any broker a request that it forwards to the controller.
    ///
    /// # Errors
    /// As `Connection::request`.
    pub async fn request_forwarded<Q: Message, A: Message>(
        &mut self,
        request: &Q,
    ) -> Result<A, ClientError> {
        self.request(request).await.map_err(with_controller_hint)
    }

    /// Whether the broker at `any_address` supports an API in a version that the client can use.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn supports(&mut self, key: wire::ApiKey) -> Result<bool, ClientError> {
        let address = self.any_address().await?;
        Ok(self.version_at(&address, key).await?.is_some())
    }

    /// The highest version of an API that the broker at `address` supports, if the client can use it.
    ///
    /// # Errors
    /// The broker does not respond.
    pub async fn version_at(
        &mut self,
        address: &str,
        key: wire::ApiKey,
    ) -> Result<Option<i16>, ClientError> {
        Ok(self.connection(address).await?.version(key, i16::MAX).ok())
    }

    /// Fetches the metadata of these topics, or of all if `None`, and updates the known brokers.
    ///
    /// # Errors
    /// As `Connection::request`.
    pub async fn metadata(
        &mut self,
        topics: Option<Vec<String>>,
    ) -> Result<MetadataResponse, ClientError> {
        let named = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|topics| topics.into_iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response: MetadataResponse = self.request(&request).await?;
        self.nodes = response
            .brokers
            .iter()
            .map(|b| Node { id: b.node_id, address: format!("{}:{}", b.host, b.port) })
            .collect();
        self.controller = response.controller_id;
        Ok(response)
    }

    /// The address of the broker with this ID.
    #[must_use]
    pub fn address_of(&self, id: i32) -> Option<String> {
        self.nodes.iter().find(|node| node.id == id).map(|node| node.address.clone())
    }

    /// The address of a group's coordinator. Retriable errors are retried for about 5 s.
    ///
    /// # Errors
    /// No coordinator was found.
    pub async fn coordinator_of(&mut self, group: &str) -> Result<String, ClientError> {
        self.find(CoordinatorType::Group, group).await
    }

    /// The address of a transactional ID's coordinator. Retriable errors are retried for about 5 s.
    ///
    /// # Errors
    /// No coordinator was found.
    pub async fn transaction_coordinator_of(&mut self, id: &str) -> Result<String, ClientError> {
        self.find(CoordinatorType::Transaction, id).await
    }

    /// The coordinators of groups or of transactional IDs, each of which is looked up once. Retriable
    /// errors are retried for about 5 s.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn coordinators_of(
        &mut self,
        what: CoordinatorType,
        keys: &[String],
    ) -> Result<Coordinators, ClientError> {
        let mut pending = Vec::from_iter(BTreeSet::from_iter(keys).into_iter().cloned());
        let mut found = Coordinators::default();
        for attempt in 1..=COORDINATOR_ATTEMPTS {
            let keys = std::mem::take(&mut pending);
            let results = self.look_up(what, &keys).await?;
            for (key, result) in keys.into_iter().zip(results) {
                let why = match result {
                    Ok(address) => {
                        found.by_address.entry(address).or_default().push(key);
                        continue;
                    }
                    Err(error) if !error.is_retriable() => {
                        ClientError::from(error).context(format_args!("{} {key}", what.name()))
                    }
                    Err(_) if attempt < COORDINATOR_ATTEMPTS => {
                        pending.push(key);
                        continue;
                    }
                    Err(error) => ErrorKind::Unavailable.with(format!(
                        "{} {key} has no coordinator: {}",
                        what.name(),
                        error.name()
                    )),
                };
                found.failures.insert(key, why);
            }
            if pending.is_empty() {
                break;
            }
            timer::sleep(COORDINATOR_BACKOFF).await;
        }
        Ok(found)
    }

    /// One attempt to find a group's coordinator.
    pub(crate) async fn look_up_coordinator(
        &mut self,
        group: &str,
    ) -> Result<Result<String, ErrorCode>, ClientError> {
        Ok(self.look_up(CoordinatorType::Group, &[group.to_owned()]).await?.remove(0))
    }

    async fn look_up(
        &mut self,
        what: CoordinatorType,
        keys: &[String],
    ) -> Result<Vec<Result<String, ErrorCode>>, ClientError> {
        let address = self.any_address().await?;
        let call =
            async |connection: &mut Connection| find_coordinators(connection, what, keys).await;
        self.on_connection(&address, call).await
    }

    async fn find(&mut self, what: CoordinatorType, key: &str) -> Result<String, ClientError> {
        let mut found = self.coordinators_of(what, &[key.to_owned()]).await?;
        match found.failures.pop_first() {
            Some((_, why)) => Err(why),
            None => Ok(found.by_address.pop_first().expect("the key has not failed").0),
        }
    }
}

/// Fetches a group's committed offsets for these topics, or for all if `None`. The inner error is
/// the broker's error code. The request fills in both the single-group form and the batched form of
/// KIP-709.
///
/// # Errors
/// As `Connection::request`.
pub async fn committed_offsets(
    coordinator: &mut Connection,
    group: &str,
    topics: Option<Vec<OffsetFetchTopic>>,
) -> Result<Result<Vec<OffsetFetchTopicResponse>, ErrorCode>, ClientError> {
    let batched = OffsetFetchGroup {
        group_id: group.to_owned(),
        topics: topics.clone(),
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        group_id: group.to_owned(),
        topics,
        groups: vec![batched],
        ..Default::default()
    };
    let mut response: OffsetFetchResponse = coordinator.request(&request).await?;
    let (topics, error) = match response.groups.pop() {
        Some(group) => (group.topics, group.error_code),
        None => (response.topics, response.error_code),
    };
    Ok(match ErrorCode::from_code(error) {
        ErrorCode::None => Ok(topics),
        error => Err(error),
    })
}

/// The key type of a FindCoordinator request, with its protocol number.
#[derive(Clone, Copy)]
pub enum CoordinatorType {
    /// The key is a group ID.
    Group = 0,
    /// The key is a transactional ID.
    Transaction = 1,
}

/// The result of a lookup of coordinators. Each key is in one of the two maps.
#[derive(Default)]
pub struct Coordinators {
    /// The keys of each coordinator, by its HOST:PORT.
    pub by_address: BTreeMap<String, Vec<String>>,
    /// Why each of the other keys has no coordinator.
    pub failures: BTreeMap<String, ClientError>,
}

impl CoordinatorType {
    fn name(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Transaction => "transactional id",
        }
    }
}

/// Looks up a group's coordinator. Returns its HOST:PORT, or the broker's error code.
///
/// # Errors
/// As `Connection::request`.
pub async fn find_coordinator(
    connection: &mut Connection,
    group: &str,
) -> Result<Result<String, ErrorCode>, ClientError> {
    Ok(find_coordinators(connection, CoordinatorType::Group, &[group.to_owned()]).await?.remove(0))
}

/// Returns one result for each key, in their order. The keys are distinct.
async fn find_coordinators(
    connection: &mut Connection,
    what: CoordinatorType,
    keys: &[String],
) -> Result<Vec<Result<String, ErrorCode>>, ClientError> {
    let version = connection.version(wire::ApiKey::FindCoordinator, i16::MAX)?;
    let is_batched = version >= FIND_COORDINATOR_BATCHED;
    let result = |error: i16, host: &str, port: i32| match ErrorCode::from_code(error) {
        ErrorCode::None => Ok(format!("{host}:{port}")),
        error => Err(error),
    };
    let mut results = Vec::new();
    while results.len() < keys.len() {
        let list =
            first_list(&keys[results.len()..], if is_batched { NAMES_PER_REQUEST } else { 1 });
        let request = FindCoordinatorRequest {
            key: list[0].clone(),
            key_type: what as i8,
            coordinator_keys: list.to_vec(),
        };
        let response: FindCoordinatorResponse = connection.request(&request).await?;
        if !is_batched {
            results.push(result(response.error_code, &response.host, response.port));
            continue;
        }
        let by_key = BTreeMap::from_iter(response.coordinators.iter().map(|one| (&one.key, one)));
        for key in list {
            let omitted =
                || ErrorKind::Malformed.with(format!("the response omits {} {key}", what.name()));
            let found = by_key.get(key).ok_or_else(omitted)?;
            results.push(result(found.error_code, &found.host, found.port));
        }
    }
    Ok(results)
}

/// Connects to the first reachable server in HOST:PORT[,...]. Returns the connection and its
/// address.
///
/// # Errors
/// No server responds.
pub async fn open_any(
    servers: &str,
    settings: &Settings,
) -> Result<(Connection, String), ClientError> {
    let mut last =
        ErrorKind::InvalidInput.with(format!("{servers:?} is not a broker address; use HOST:PORT"));
    for server in servers.split(',').map(str::trim).filter(|server| !server.is_empty()) {
        match Connection::open(server, settings).await {
            Ok(connection) => return Ok((connection, server.to_owned())),
            Err(why) => last = why,
        }
    }
    Err(last)
}

/// Fetches a topic's partition leaders. Returns `None` if the topic is unknown or a partition has
/// no leader.
///
/// # Errors
/// The request fails, or the ACLs deny access.
pub async fn describe(
    connection: &mut Connection,
    topic: &str,
) -> Result<Option<TopicView>, ClientError> {
    let asked = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![asked]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let response: MetadataResponse = connection.request(&request).await?;
    let Some(found) = response.topics.iter().find(|t| t.name.as_deref() == Some(topic)) else {
        return Ok(None);
    };
    let error = ErrorCode::from_code(found.error_code);
    if error == ErrorCode::TopicAuthorizationFailed {
        return Err(connection.refusal("Describe", &format!("topic {topic}"), error));
    }
    let address = |id: i32| {
        let broker = response.brokers.iter().find(|broker| broker.node_id == id)?;
        Some(format!("{}:{}", broker.host, broker.port))
    };
    let mut partitions = found.partitions.clone();
    partitions.sort_by_key(|partition| partition.partition_index);
    let leaders: Option<Vec<_>> = partitions.iter().map(|p| address(p.leader_id)).collect();
    let leaders = leaders.filter(|leaders| found.error_code == 0 && !leaders.is_empty());
    Ok(leaders.map(|leaders| TopicView { name: topic.to_owned(), leaders }))
}

/// Fetches the latest offset of each partition from its leader. Partitions with an error are
/// omitted.
///
/// # Errors
/// The broker does not respond.
pub async fn end_offsets(
    connection: &mut Connection,
    topic: &str,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, ClientError> {
    offsets_at(connection, topic, partitions, LATEST).await
}

/// Like `end_offsets`, for the log start offsets.
///
/// # Errors
/// The broker does not respond.
pub async fn start_offsets(
    connection: &mut Connection,
    topic: &str,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>, ClientError> {
    offsets_at(connection, topic, partitions, EARLIEST).await
}

async fn offsets_at(
    connection: &mut Connection,
    topic: &str,
    partitions: &[i32],
    timestamp: i64,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let send = |index: &i32| ListOffsetsPartition {
        partition_index: *index,
        timestamp,
        ..Default::default()
    };
    let requested = ListOffsetsTopic {
        name: topic.to_owned(),
        partitions: partitions.iter().map(send).collect(),
    };
    let request = ListOffsetsRequest { topics: vec![requested], ..Default::default() };
    let response: ListOffsetsResponse = connection.request(&request).await?;
    let found = response.topics.iter().flat_map(|topic| &topic.partitions);
    let good = found.filter(|p| p.error_code == 0 && p.offset >= 0);
    Ok(good.map(|p| (p.partition_index, p.offset)).collect())
}
