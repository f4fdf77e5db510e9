//! The configured limits on connections and fetches, and the windows of client quotas.

use crate::settings::INT_MAX;
use crate::values::Values;
use metadata::broker_settings::PER_IP_OVERRIDES;
use model::address_limits::address_limits;
use runtime::names;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The limits of one listener. The broker-wide limits apply in addition.
#[derive(Clone, Copy, Debug)]
pub struct ListenerLimits {
    /// `listener.name.NAME.max.connections`.
    pub connections_max: usize,
    /// `listener.name.NAME.max.connection.creation.rate`.
    pub connections_per_s_max: usize,
    /// `connections.max.idle.ms`.
    pub idle_max: Duration,
}

/// The sizes and waits of fetches.
#[derive(Clone, Copy, Debug)]
pub struct FetchSettings {
    /// `fetch.max.bytes`.
    pub response_bytes_max: i32,
    /// `weir.fetch.check.crcs`.
    pub checks_crcs: bool,
    /// `num.replica.fetchers`.
    pub replica_fetchers: i32,
    /// `replica.fetch.response.max.bytes`.
    pub replica_response_bytes_max: i32,
    /// `replica.fetch.max.bytes`.
    pub replica_partition_bytes_max: i32,
    /// `replica.fetch.min.bytes`.
    pub replica_bytes_min: i32,
    /// `replica.fetch.wait.max.ms`, if it is set.
    pub replica_wait_ms: Option<i32>,
    /// The sizes that also limit a fetch through the bucket.
    pub explicit: ExplicitFetchSizes,
}

/// The fetch sizes that the operator has set. Their defaults do not apply to a fetch through the
/// bucket, whose size follows the load.
#[derive(Clone, Copy, Debug)]
pub struct ExplicitFetchSizes {
    /// `fetch.max.bytes`.
    pub response_bytes_max: Option<i32>,
    /// `replica.fetch.response.max.bytes`.
    pub replica_response_bytes_max: Option<i32>,
    /// `replica.fetch.max.bytes`.
    pub replica_partition_bytes_max: Option<i32>,
}

/// The sample windows over which client quotas are measured.
#[derive(Clone, Copy, Debug)]
pub struct QuotaWindows {
    /// `quota.window.num`.
    pub count: u64,
    /// `quota.window.size.seconds`.
    pub length_ms: u64,
}

impl Values {
    pub(super) fn quota_windows(&self) -> QuotaWindows {
        let length_ms = self.number("quota.window.size.seconds") as u64 * 1000;
        QuotaWindows { count: self.number("quota.window.num") as u64, length_ms }
    }

    pub(super) fn listener_limits(&self, listener: &str) -> ListenerLimits {
        let own = |name| self.on_listener(listener, name).and_then(|text| text.parse::<i64>().ok());
        let idle = "connections.max.idle.ms";
        // A negative value disables the timeout. The cap keeps deadlines within the clock's range.
        let idle_ms = u64::try_from(own(idle).unwrap_or(self.number(idle))).unwrap_or(u64::MAX);
        ListenerLimits {
            connections_max: own("max.connections").unwrap_or(INT_MAX) as usize,
            connections_per_s_max: own("max.connection.creation.rate").unwrap_or(INT_MAX) as usize,
            idle_max: Duration::from_millis(idle_ms.min(INT_MAX as u64 * 1000)),
        }
    }

    /// Parses `max.connections.per.ip.overrides` into a connection limit for each IP address. The
    /// limit for a host name applies to each address that the name resolves to at startup.
    pub(super) fn per_ip_overrides(&self) -> Result<BTreeMap<IpAddr, usize>, String> {
        let mut overrides = BTreeMap::new();
        let limits = address_limits(self.text(PER_IP_OVERRIDES));
        for (host, limit) in limits.map_err(|why| format!("{PER_IP_OVERRIDES}: {why}"))? {
            let addresses = names::resolve_blocking(host, 0).map_err(|error| {
                format!("{PER_IP_OVERRIDES}: {host} cannot be resolved: {error}; use an IP address")
            })?;
            overrides.extend(addresses.iter().map(|address| (address.ip().to_canonical(), limit)));
        }
        if overrides.is_empty() && self.number("max.connections.per.ip") == 0 {
            return Err(format!(
                "max.connections.per.ip=0 rejects every client; list the allowed addresses in \
                 {PER_IP_OVERRIDES}"
            ));
        }
        Ok(overrides)
    }

    pub(super) fn fetch_linger(&self) -> Option<Duration> {
        let name = "weir.fetch.linger.ms";
        self.set.contains_key(name).then(|| Duration::from_millis(self.number(name) as u64))
    }

    pub(super) fn fetch_settings(&self) -> FetchSettings {
        let number = |name| self.number(name) as i32;
        let explicit = |name| self.set.contains_key(name).then(|| number(name).max(1));
        FetchSettings {
            response_bytes_max: number("fetch.max.bytes"),
            checks_crcs: self.flag("weir.fetch.check.crcs"),
            replica_fetchers: number("num.replica.fetchers"),
            // A fetch always returns its first batch, so a limit of 0 means the same as 1.
            replica_response_bytes_max: number("replica.fetch.response.max.bytes").max(1),
            replica_partition_bytes_max: number("replica.fetch.max.bytes").max(1),
            replica_bytes_min: number("replica.fetch.min.bytes").max(1),
            replica_wait_ms: explicit("replica.fetch.wait.max.ms"),
            explicit: ExplicitFetchSizes {
                response_bytes_max: explicit("fetch.max.bytes"),
                replica_response_bytes_max: explicit("replica.fetch.response.max.bytes"),
                replica_partition_bytes_max: explicit("replica.fetch.max.bytes"),
            },
        }
    }
}
