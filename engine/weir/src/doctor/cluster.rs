//! Queries a cluster as a client. Every request has a deadline, and a broker that hangs delays no
//! other.

use super::bundle;
use super::check::{Check, Findings, count};
use super::cluster_state::{self, BrokerSettings};
use super::job::time_until;
use client::{ClientError, ErrorKind};
use client::{Connection, Settings, within};
use model::ErrorCode;
use model::text::{REDACTED, is_secret_name, printable, redacted};
use runtime::clock::Nanos;
use std::collections::BTreeMap;
use std::net::IpAddr;
use wire::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsEntry, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    Message, MetadataRequest, MetadataResponse,
};

const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;
const BROKER: &str = "cluster.broker";

/// The client settings, deadlines and result channel for one run of the cluster checks of `weir
/// doctor`.
pub(super) struct Probe<'f> {
    pub(super) settings: Settings,
    /// The deadline for a response from the bootstrap brokers. It is earlier than `finish_by`, to
    /// leave time to query the brokers that they list.
    pub(super) bootstrap_by: Nanos,
    pub(super) finish_by: Nanos,
    pub(super) wants_metrics: bool,
    pub(super) findings: &'f Findings,
}

/// Runs futures side by side, and returns their outputs in order.
async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let futures: Vec<F> = futures.collect();
    let mut outputs: Vec<Option<F::Output>> = futures.iter().map(|_| None).collect();
    let store = |(future, output): (F, _)| store_output(future, output);
    runtime::all(futures.into_iter().zip(&mut outputs).map(store).collect()).await;
    outputs.into_iter().flatten().collect()
}

async fn store_output<F: Future>(future: F, output: &mut Option<F::Output>) {
    *output = Some(future.await);
}

fn host_and_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl Probe<'_> {
    pub(super) async fn check(&self, servers: &str) {
        let Some((address, metadata)) = self.bootstrap(servers).await else { return };
        let brokers = metadata.brokers.iter();
        let brokers = join_all(brokers.map(|one| self.broker(one.node_id, &one.host, one.port)));
        let quorum = DescribeQuorumRequest::of_metadata();
        let quorum = self.request::<_, DescribeQuorumResponse>(address, &quorum, self.finish_by);
        let partitions = async {
            let (fenced, min_isr) =
                runtime::both(self.fenced(address), self.min_isr(address, &metadata)).await;
            let (min_isr, unknown) = match min_isr {
                Ok(known) => (known, None),
                Err(why) => {
                    let check =
                        cluster_state::unknown("cluster.partitions", "min.insync.replicas", &why);
                    (BTreeMap::new(), Some(check))
                }
            };
            let mut checks = cluster_state::partitions(&metadata, &min_isr);
            checks.extend(unknown);
            (fenced, checks)
        };
        let (brokers, (quorum, (fenced, partitions))) =
            runtime::both(brokers, runtime::both(quorum, partitions)).await;
        let (checks, settings): (Vec<_>, Vec<_>) = brokers.into_iter().unzip();
        let settings: Vec<BrokerSettings> = settings.into_iter().flatten().collect();
        let quorum = cluster_state::quorum(quorum);
        let partitions = cluster_state::unless_stale(&quorum, partitions);
        let checks = (checks.into_iter().flatten().chain(fenced))
            .chain([quorum])
            .chain(partitions)
            .chain(cluster_state::agreement(&settings));
        checks.for_each(|check| self.findings.add(check));
    }

    /// Sends one request on a new connection.
    async fn request<Q: Message, A: Message>(
        &self,
        address: &str,
        request: &Q,
        deadline: Nanos,
    ) -> Result<A, ClientError> {
        let limit = time_until(deadline);
        let exchange =
            async { Connection::open(address, &self.settings).await?.request(request).await };
        let timed_out = || format!("{address} did not respond within {:.1} s", limit.as_secs_f64());
        within(limit, exchange).await.ok_or_else(|| ErrorKind::TimedOut.with(timed_out()))?
    }

    /// Returns the first bootstrap broker that responds, with its metadata.
    async fn bootstrap<'s>(&self, servers: &'s str) -> Option<(&'s str, MetadataResponse)> {
        const NAME: &str = "cluster.bootstrap";
        const REMEDY: &str = "check the address, the broker's log and --command-config";
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let fetch =
            |server| self.request::<_, MetadataResponse>(server, &request, self.bootstrap_by);
        let responses = join_all(servers.split(',').map(fetch)).await;
        let has_response = responses.iter().any(Result::is_ok);
        let mut first = None;
        for (server, response) in servers.split(',').zip(responses) {
            self.findings.add(match response {
                Ok(metadata) => {
                    let brokers = count(metadata.brokers.len(), "broker");
                    let id = metadata.cluster_id.clone().unwrap_or_default();
                    let value = format!("{server} lists {brokers} of cluster {id}");
                    let (_, known): &(_, MetadataResponse) =
                        first.get_or_insert((server, metadata));
                    match known.cluster_id.as_deref().unwrap_or_default() == id {
                        true => Check::ok(NAME, value),
                        false => Check::fail(NAME, value, "list only brokers of one cluster"),
                    }
                }
                Err(why) if has_response => Check::warn(NAME, why, REMEDY),
                Err(why) => Check::fail(NAME, why, REMEDY),
            });
        }
        first
    }

    /// Checks one broker at its advertised address, and returns its settings.
    async fn broker(&self, id: i32, host: &str, port: i32) -> (Vec<Check>, Option<BrokerSettings>) {
        let address = host_and_port(host, port);
        let configs = describe_configs(RESOURCE_BROKER, [id.to_string()], None);
        let configs =
            self.request::<_, DescribeConfigsResponse>(&address, &configs, self.finish_by);
        let dirs = DescribeLogDirsRequest { topics: Some(Vec::new()), with_health: true };
        let dirs = self.request::<_, DescribeLogDirsResponse>(&address, &dirs, self.finish_by);
        let (configs, dirs) = runtime::both(configs, dirs).await;
        let result = match configs {
            Ok(response) => response.results.into_iter().next().unwrap_or_default(),
            Err(why) => {
                let remedy =
                    "start the broker, or correct its advertised.listeners or the firewall";
                return (vec![Check::fail(BROKER, format!("broker {id}: {why}"), remedy)], None);
            }
        };
        let error = ErrorCode::from_code(result.error_code);
        // A broker describes only its own configuration.
        if error == ErrorCode::InvalidRequest {
            let value = format!("broker {id} advertises {address}, where another broker responds");
            let remedy = "give each broker its own address in advertised.listeners";
            return (vec![Check::fail(BROKER, value, remedy)], None);
        }
        let mut checks = vec![Check::ok(BROKER, format!("broker {id} responds at {address}"))];
        checks.extend(cluster_state::directories(id, dirs));
        if error != ErrorCode::None {
            let what = format!("the settings of broker {id}");
            checks.push(cluster_state::unknown("cluster.settings", &what, &error.into()));
            return (checks, None);
        }
        let values: BTreeMap<_, _> = result.configs.into_iter().map(without_secret).collect();
        let line = |(name, value)| format!("{}\n", printable(&format!("{name}={value}")));
        let listing = values.iter().map(line).collect();
        self.findings.attach(format!("broker-{id}/settings.properties"), listing);
        if self.wants_metrics {
            checks.extend(self.metrics(id, host, values.get("weir.metrics.listen")).await);
        }
        (checks, Some(BrokerSettings { id, values }))
    }

    /// Adds a broker's metrics to the support bundle. Only the host that the broker advertises is
    /// contacted.
    async fn metrics(&self, id: i32, host: &str, listen: Option<&String>) -> Option<Check> {
        let is_loopback = |host: &str| {
            let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
            host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
        };
        let endpoint = listen.and_then(|text| text.rsplit_once(':'));
        let reachable = |(own, port): &(&str, &str)| {
            port.parse::<u16>().is_ok_and(|port| port > 0)
                && (!is_loopback(own) || is_loopback(host))
        };
        let Some((_, port)) = endpoint.filter(reachable) else {
            let value = format!("the bundle has no metrics of broker {id}");
            let remedy = "set its weir.metrics.listen to an address that this machine can reach";
            return Some(Check::warn("bundle.metrics", value, remedy));
        };
        let (address, folder) = (host_and_port(host, port), format!("broker-{id}"));
        bundle::metrics(&address, &folder, true, self.finish_by, self.findings).await
    }

    /// A warning for each registered broker that the metadata omits because it is fenced.
    async fn fenced(&self, address: &str) -> Vec<Check> {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let remedy = "start the broker, or remove it with `weir cluster unregister`";
        match self.request::<_, DescribeClusterResponse>(address, &request, self.finish_by).await {
            Ok(response) => (response.brokers.iter().filter(|broker| broker.is_fenced))
                .map(|one| {
                    Check::warn(BROKER, format!("broker {} is fenced", one.broker_id), remedy)
                })
                .collect(),
            Err(why) => vec![cluster_state::unknown(BROKER, "fenced brokers", &why)],
        }
    }

    /// The `min.insync.replicas` of each topic with an under-replicated partition, where it is
    /// known.
    async fn min_isr(
        &self,
        address: &str,
        metadata: &MetadataResponse,
    ) -> Result<BTreeMap<String, usize>, ClientError> {
        let topics = metadata.topics.iter();
        let affected =
            topics.filter(|topic| topic.partitions.iter().any(cluster_state::lacks_replicas));
        let names = affected.filter_map(|topic| topic.name.clone());
        let request = describe_configs(RESOURCE_TOPIC, names, Some("min.insync.replicas"));
        if request.resources.is_empty() {
            return Ok(BTreeMap::new());
        }
        let response =
            self.request::<_, DescribeConfigsResponse>(address, &request, self.finish_by);
        let value = |one: DescribeConfigsResult| {
            let min = one.configs.first().and_then(|entry| entry.value.as_ref()?.parse().ok());
            let min = min.ok_or_else(|| ErrorCode::from_code(one.error_code))?;
            Ok((one.resource_name, min))
        };
        response.await?.results.into_iter().map(value).collect()
    }
}

fn describe_configs(
    resource_type: i8,
    names: impl IntoIterator<Item = String>,
    key: Option<&str>,
) -> DescribeConfigsRequest {
    let resource = |resource_name| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: key.map(|key| vec![key.to_owned()]),
    };
    DescribeConfigsRequest {
        resources: names.into_iter().map(resource).collect(),
        ..Default::default()
    }
}

/// Returns the name and value of a config entry, with secrets redacted. It also redacts secrets
/// that brokers do not mark as sensitive, for example the credentials in a URL.
fn without_secret(entry: DescribeConfigsEntry) -> (String, String) {
    let value = match entry.is_sensitive || is_secret_name(&entry.name) {
        true => REDACTED.to_owned(),
        false => redacted(entry.value.as_deref().unwrap_or_default()),
    };
    (entry.name, value)
}
