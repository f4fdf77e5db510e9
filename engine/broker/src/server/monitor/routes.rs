//! Maps the paths of the metrics port to its pages.

use crate::server::monitor::broker_page::BrokerPage;
use crate::server::monitor::group_page::GroupPage;
use crate::server::monitor::shard_link::ShardLink;
use crate::server::monitor::status::{Phase, Status};
use crate::server::monitor::{kafka_names, node_page};
use http::incoming::Received;
use http::server::{self, InvalidRequest, Response};
use runtime::notify::Notify;
use runtime::{clock, spawn, timer};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// `/metrics` waits this long for the shards, and then uses their previous figures.
const SHARDS_WAIT: Duration = Duration::from_secs(2);
/// How long `/metrics/groups` waits for the shards and for other brokers. Prometheus's scrape
/// timeout is 10 s by default.
const GROUPS_WAIT: Duration = Duration::from_secs(8);
const ONLY_ON_LOCALHOST: &str = "This node has an authorizer, so it serves its metrics only on \
    localhost. To serve them to other hosts, with the names of topics, groups and users, set \
    weir.metrics.listen, or metrics.exposeNames in the Helm chart.\n";

/// The pages that the metrics port serves, and the state of their refreshes.
pub(super) struct Routes {
    status: Arc<Status>,
    broker: Rc<BrokerPage>,
    groups: Rc<GroupPage>,
    broker_refresh: Rc<Refresh>,
    group_refresh: Rc<Refresh>,
    has_kafka_names: bool,
}

/// Runs one refresh of a metrics page at a time. Concurrent scrapes share the refresh, and it
/// outlives a scrape that times out, so that the counts that it has taken from the shards are not
/// lost.
#[derive(Default)]
struct Refresh {
    is_running: Cell<bool>,
    completed: Cell<u64>,
    changed: Notify,
}

impl Refresh {
    /// Starts `work` to refresh a metrics page, unless a refresh is running. Returns whether a
    /// refresh completed within `limit`.
    async fn run(
        self: &Rc<Self>,
        limit: Duration,
        work: impl Future<Output = ()> + 'static,
    ) -> bool {
        let before = self.completed.get();
        if !self.is_running.replace(true) {
            let refresh = Rc::clone(self);
            spawn(async move {
                work.await;
                refresh.is_running.set(false);
                refresh.completed.set(before + 1);
                refresh.changed.notify();
            });
        }
        let completed = self.changed.until(|| (self.completed.get() > before).then_some(()));
        timer::before(Some(clock::now() + limit), completed).await.is_some()
    }
}

impl Routes {
    pub(super) fn new(status: Arc<Status>, link: Rc<ShardLink>, has_kafka_names: bool) -> Self {
        Self {
            broker: Rc::new(BrokerPage::new(Rc::clone(&link))),
            groups: Rc::new(GroupPage::new(link)),
            broker_refresh: Rc::default(),
            group_refresh: Rc::default(),
            status,
            has_kafka_names,
        }
    }

    pub(super) async fn respond(
        self: Rc<Self>,
        request: Result<Received, InvalidRequest>,
        may_scrape: bool,
    ) -> Response {
        use server::Status::{BadRequest, Forbidden, NotFound, ServiceUnavailable};
        let Some(request) =
            request.ok().filter(|request| matches!(&*request.method, "GET" | "HEAD"))
        else {
            return Response::metrics(BadRequest, "expected: GET /metrics HTTP/1.1\n".to_owned());
        };
        let ok = |body| Response::metrics(server::Status::Ok, body);
        let check = |result: Result<(), String>| match result {
            Ok(()) => ok("ok\n".to_owned()),
            Err(reason) => Response::metrics(ServiceUnavailable, reason + "\n"),
        };
        let page = match &*request.path {
            "/livez" => return check(self.status.check_live()),
            "/readyz" => return check(self.status.check_ready()),
            "/insyncz" => return check(self.status.check_in_sync()),
            // A page without the named series would hide the lag from the alerts.
            "/metrics" | "/metrics/groups" if !may_scrape => {
                return Response::metrics(Forbidden, ONLY_ON_LOCALHOST.to_owned());
            }
            "/metrics" => self.metrics().await,
            "/metrics/groups" => match self.group_metrics().await {
                Ok(page) => page,
                Err(reason) => return check(Err(reason)),
            },
            _ => {
                let routes =
                    "The routes are /metrics, /metrics/groups, /livez, /readyz and /insyncz.\n";
                return Response::metrics(NotFound, routes.to_owned());
            }
        };
        ok(if self.has_kafka_names { kafka_names::with_aliases(page) } else { page })
    }

    /// Whether this node has shards that serve.
    fn has_shards(&self) -> bool {
        self.status.phase() == Phase::Serving && self.status.broker.get().is_some()
    }

    async fn metrics(&self) -> String {
        if self.has_shards() {
            self.broker_refresh.run(SHARDS_WAIT, Rc::clone(&self.broker).refresh()).await;
        }
        let mut out = String::new();
        node_page::put(&self.status, &mut out);
        if let Some(node) = self.status.broker.get() {
            self.broker.put(&self.status, node, &mut out);
        }
        out
    }

    /// Builds the `/metrics/groups` page. It fails if the refresh times out, because repeating old
    /// offsets would hide a growing lag.
    async fn group_metrics(&self) -> Result<String, String> {
        let Some(node) = self.status.broker.get().filter(|_| self.has_shards()) else {
            return Ok(GroupPage::empty());
        };
        // Another broker may have taken over the groups and partitions of a fenced one.
        let reports_lag = !Status::is_fenced(node);
        match self
            .group_refresh
            .run(GROUPS_WAIT, Rc::clone(&self.groups).refresh(reports_lag))
            .await
        {
            true => Ok(self.groups.text()),
            false => Err("The shards did not report their groups in time.".to_owned()),
        }
    }
}
