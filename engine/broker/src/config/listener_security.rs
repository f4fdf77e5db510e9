//! How each listener lets clients in, and how this node is let in elsewhere, by its settings.

use crate::config::settings::{OF_LISTENER, SETTINGS, Values};
use crate::network::listeners::{ListenerSetting, protocol_map};
use crate::observe::logging::warning;
use access::guard::Guard;
use client::Security;
use std::collections::BTreeMap;
use std::sync::Arc;
use transport::Protocol;
use transport::door::Door;

/// The authorizer that there is, without its package.
const AUTHORIZER: &str = "StandardAuthorizer";

impl Values {
    /// The properties that hold for a listener: its own count more than those of all.
    fn of_listener(&self, listener: &str) -> BTreeMap<String, String> {
        let is_meant =
            |name: &str| ["ssl.", "sasl.", "connection"].iter().any(|of| name.starts_with(of));
        let of_all = SETTINGS.iter().filter(|setting| is_meant(setting.name));
        let mut found: BTreeMap<String, String> = of_all
            .map(|setting| (setting.name.to_owned(), self.text(setting.name).to_owned()))
            .collect();
        let prefix = format!("{OF_LISTENER}{}.", listener.to_ascii_lowercase());
        for (name, value) in self.0.range(prefix.clone()..) {
            let Some(of) = name.strip_prefix(&prefix) else { break };
            found.insert(of.to_owned(), value.clone());
        }
        found
    }

    /// How a listener lets clients in.
    ///
    /// # Errors
    /// The setting that is missing or wrong.
    pub(crate) fn door(&self, listener: &ListenerSetting) -> Result<Door, String> {
        let ListenerSetting { name, protocol, .. } = listener;
        let tell = |why: &str| {
            warning!("a new certificate is not taken up, the last one goes on: {why}");
        };
        Door::new(*protocol, &self.of_listener(name), tell)
            .map_err(|why| format!("listener {name}, which speaks {}: {why}", protocol.name()))
    }

    /// The same of each.
    ///
    /// # Errors
    /// As `door`.
    pub(crate) fn doors(&self, listeners: &[ListenerSetting]) -> Result<Vec<Door>, String> {
        listeners.iter().map(|listener| self.door(listener)).collect()
    }

    /// What a listener speaks that other nodes have.
    pub(crate) fn protocol_of(&self, listener: &str) -> Result<Protocol, String> {
        let map = protocol_map(self.text("listener.security.protocol.map"))?;
        Ok(map.get(listener).copied().unwrap_or_default())
    }

    /// How this node is let in at the listeners of this name that other nodes have; `by` is the setting of its mechanism.
    ///
    /// # Errors
    /// The setting that is missing or wrong.
    pub(crate) fn way_in(
        &self,
        listener: &str,
        protocol: Protocol,
        by: &str,
    ) -> Result<Arc<Security>, String> {
        let mut properties = self.of_listener(listener);
        properties.insert("security.protocol".to_owned(), protocol.name().to_owned());
        if protocol.has_sasl() {
            let mechanism = self.text(by);
            if mechanism.is_empty() {
                return Err(format!(
                    "{by} is not set: how does this node log in at the listener {listener} of others?"
                ));
            }
            let own = format!("{}.sasl.jaas.config", mechanism.to_lowercase());
            if let Some(line) = properties.get(&own).cloned() {
                properties.insert("sasl.jaas.config".to_owned(), line);
            }
            properties.insert("sasl.mechanism".to_owned(), mechanism.to_owned());
        }
        let security = Security::of(&properties);
        let named = |why| format!("how this node reaches the listener {listener} of others: {why}");
        security.map(Arc::new).map_err(named)
    }

    /// Whose rights are looked at, if any are.
    ///
    /// # Errors
    /// Another authorizer is asked for, or a super user is no principal.
    pub(crate) fn guard(&self) -> Result<Option<Guard>, String> {
        let class = self.text("authorizer.class.name");
        if class.is_empty() {
            return Ok(None);
        }
        if class.rsplit('.').next() != Some(AUTHORIZER) {
            return Err(format!("authorizer.class.name={class}: only {AUTHORIZER} is there"));
        }
        let allows_unless_told = self.flag("allow.everyone.if.no.acl.found");
        Guard::new(self.text("super.users"), allows_unless_told).map(Some)
    }
}
