//! Queries a cluster as a client. Every request has a deadline, and a broker that hangs delays no
//! other.

use super::bundle;
use super::check::{Check, Findings, count};
use super::cluster_state::{self, BrokerSettings};
use super::job::time_until;
use admin::{HealthCheck, Outcome};
use client::{ClientError, ErrorKind};
use client::{Cluster, Connection, Settings, within};
use model::ErrorCode;
use model::text::{REDACTED, is_secret_name, printable, redacted};
use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use wire::messages::{
    DescribeConfigsEntry, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
    Message, MetadataRequest, MetadataResponse,
};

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

/// Rejects checks that name a node as unresponsive although its `limit` was too short for a client
/// whose request on a new connection `took` this long.
fn unless_too_distant(
    checks: Vec<HealthCheck>,
    took: Duration,
    limit: Duration,
) -> Result<Vec<HealthCheck>, String> {
    let is_timeout = |check: &HealthCheck| {
        ["controller", "unreachable-brokers"].contains(&check.name)
            && check.outcome == Outcome::Critical
    };
    match limit < 2 * took && checks.iter().any(is_timeout) {
        true => {
            Err(format!("a new connection takes {took:.1?}, and each node had only {limit:.1?}"))
        }
        false => Ok(checks),
    }
}

impl Probe<'_> {
    pub(super) async fn check(&self, servers: &str) {
        let Some((responding, metadata, took)) = self.bootstrap(servers).await else { return };
        let brokers = metadata.brokers.iter();
        let brokers = join_all(brokers.map(|one| self.broker(one.node_id, &one.host, one.port)));
        let (brokers, health) = runtime::both(brokers, self.health(&responding, took)).await;
        let (checks, settings): (Vec<_>, Vec<_>) = brokers.into_iter().unzip();
        let settings: Vec<BrokerSettings> = settings.into_iter().flatten().collect();
        let checks =
            checks.into_iter().flatten().chain(health).chain(cluster_state::agreement(&settings));
        checks.for_each(|check| self.findings.add(check));
    }

    /// Runs the checks of `weir cluster health`. A request on a new connection `took` this long.
    async fn health(&self, servers: &str, took: Duration) -> Vec<Check> {
        let limit = time_until(self.finish_by);
        let checks = async {
            let mut cluster = Cluster::open_first(servers, &self.settings).await?;
            // The rest of the time is for the requests that follow a broker's timeout.
            let limit = time_until(self.finish_by) * 2 / 3;
            unless_too_distant(admin::health_checks(&mut cluster, limit).await?, took, limit)
        };
        let timed_out = || Err(format!("the checks did not finish within {limit:.1?}"));
        match within(limit, checks).await.unwrap_or_else(timed_out) {
            Ok(checks) => checks.iter().map(cluster_state::of_health).collect(),
            Err(why) => {
                let value = format!("the health of the cluster is unknown: {why}");
                vec![Check::fail("cluster", value, "check the broker's log, or raise --timeout")]
            }
        }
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

    /// Returns the bootstrap brokers that respond, with the metadata of the first and the time that it
    /// took.
    async fn bootstrap(&self, servers: &str) -> Option<(String, MetadataResponse, Duration)> {
        const NAME: &str = "cluster.bootstrap";
        const REMEDY: &str =
            "check the address, the broker's log and --command-config, or raise --timeout";
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let started = clock::now();
        let fetch = async |server| {
            let response = self.request::<_, MetadataResponse>(server, &request, self.bootstrap_by);
            let metadata = response.await?;
            Ok::<_, ClientError>((metadata, Duration::from_nanos(clock::now().since(started))))
        };
        let responses = join_all(servers.split(',').map(&fetch)).await;
        let has_response = responses.iter().any(Result::is_ok);
        let (mut first, mut responding) = (None, Vec::new());
        for (server, response) in servers.split(',').zip(responses) {
            self.findings.add(match response {
                Ok((metadata, took)) => {
                    let brokers = count(metadata.brokers.len(), "broker");
                    let id = metadata.cluster_id.clone().unwrap_or_default();
                    let value = format!("{server} lists {brokers} of cluster {id}");
                    first.get_or_insert((metadata, took));
                    responding.push(server);
                    Check::ok(NAME, value)
                }
                Err(why) if has_response => Check::warn(NAME, why, REMEDY),
                Err(why) => Check::fail(NAME, why, REMEDY),
            });
        }
        first.map(|(metadata, took)| (responding.join(","), metadata, took))
    }

    /// Checks one broker at its advertised address, and returns its settings.
    async fn broker(&self, id: i32, host: &str, port: i32) -> (Vec<Check>, Option<BrokerSettings>) {
        let address = host_and_port(host, port);
        let resource = DescribeConfigsResource {
            resource_type: RESOURCE_BROKER,
            resource_name: id.to_string(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let unknown = |why: ClientError| {
            let what = format!("the settings of broker {id}");
            cluster_state::unknown("cluster.settings", &what, &why)
        };
        let response =
            self.request::<_, DescribeConfigsResponse>(&address, &request, self.finish_by);
        let result = match response.await {
            Ok(response) => response.results.into_iter().next().unwrap_or_default(),
            // The health checks report a broker that is unreachable.
            Err(why) => return (vec![unknown(why)], None),
        };
        let error = ErrorCode::from_code(result.error_code);
        // A broker describes only its own configuration.
        if error == ErrorCode::InvalidRequest {
            let value = format!("broker {id} advertises {address}, where another broker responds");
            let remedy = "give each broker its own address in advertised.listeners";
            return (vec![Check::fail(BROKER, value, remedy)], None);
        }
        let mut checks = vec![Check::ok(BROKER, format!("broker {id} responds at {address}"))];
        if error != ErrorCode::None {
            checks.push(unknown(error.into()));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unresponsive_broker_counts_only_if_it_had_twice_the_time_of_a_new_connection() {
        let is_kept = |name, outcome, took_ms| {
            let check =
                HealthCheck { name, outcome, affected: 1, finding: String::new(), remedy: None };
            let [took, limit] = [took_ms, 1000].map(Duration::from_millis);
            unless_too_distant(vec![check], took, limit).is_ok()
        };
        assert!(!is_kept("unreachable-brokers", Outcome::Critical, 900));
        assert!(is_kept("unreachable-brokers", Outcome::Critical, 100));
        assert!(is_kept("unreachable-brokers", Outcome::Ok, 900));
        assert!(is_kept("offline-partitions", Outcome::Critical, 900));
    }
}
