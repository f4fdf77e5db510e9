//! The listeners of a configuration that is not validated yet. Malformed entries are left out
//! here, and reported when the configuration is read.

use crate::listeners::{PLAINTEXT, listener_name};
use crate::sources::Sources;
use std::collections::BTreeMap;
use transport::Protocol;

pub(super) struct ListenerView {
    /// The protocol of every listener that a setting names, including those of other nodes.
    protocols: BTreeMap<String, Protocol>,
    /// The listeners that this node binds, and the controller listeners.
    used: Vec<String>,
    controllers: Vec<String>,
    is_controller_only: bool,
}

impl ListenerView {
    pub(super) fn of(sources: &Sources) -> Self {
        let list = |name: &str| -> Vec<String> {
            let elements = sources.given(name).unwrap_or_default().split(',').map(str::trim);
            elements.filter(|one| !one.is_empty()).map(str::to_ascii_uppercase).collect()
        };
        let bound = ["listeners", "advertised.listeners"].into_iter().flat_map(list);
        let mut used: Vec<String> = bound.map(|one| listener_name(&one).to_owned()).collect();
        if used.is_empty() {
            used.push(PLAINTEXT.to_owned());
        }
        let mut controllers = list("controller.listener.names");
        used.extend(controllers.iter().cloned());
        used.sort();
        used.dedup();
        if controllers.is_empty() {
            controllers.push("CONTROLLER".to_owned());
        }
        let by_name = |name: &String| (name.clone(), Protocol::named(name).unwrap_or_default());
        let mut protocols: BTreeMap<_, _> = used.iter().map(by_name).collect();
        protocols.extend(list("listener.security.protocol.map").iter().filter_map(|pair| {
            let (name, protocol) = pair.split_once(':')?;
            Some((name.trim().to_owned(), Protocol::named(protocol.trim())?))
        }));
        let is_controller_only = list("process.roles") == ["CONTROLLER"];
        Self { protocols, used, controllers, is_controller_only }
    }

    pub(super) fn known(&self) -> impl Iterator<Item = &str> {
        self.protocols.keys().map(String::as_str)
    }

    /// Whether any listener's security protocol satisfies `has` (uses TLS, or uses SASL), so that
    /// variables for it have an effect. A controller-only node often shares its variables with the
    /// brokers, so their listeners count for it.
    pub(super) fn needs(&self, has: fn(Protocol) -> bool) -> bool {
        self.used(has).next().is_some()
            || (self.is_controller_only && self.protocols.values().copied().any(has))
    }

    /// The listeners that this node binds or connects to, and whose security protocol satisfies
    /// `has`.
    pub(super) fn used(&self, has: fn(Protocol) -> bool) -> impl Iterator<Item = &str> {
        self.used.iter().filter(move |name| has(self.protocols[*name])).map(String::as_str)
    }

    pub(super) fn is_controller(&self, listener: &str) -> bool {
        self.controllers.iter().any(|name| name == listener)
    }
}
