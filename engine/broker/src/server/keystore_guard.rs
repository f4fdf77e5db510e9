//! Selects the keystores that the other nodes verify, so that a reload keeps a certificate that they
//! accept.

use config::Config;
use runtime::blocking::on_thread;
use std::time::Duration;
use transport::listener_security::ListenerSecurity;

/// The time limit for reading a listener's TLS files.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A TLS listener, as its peers see it.
#[derive(Clone)]
pub(super) struct Advertised {
    pub(super) name: String,
    host: String,
    security: ListenerSecurity,
    is_between_nodes: bool,
}

impl Advertised {
    /// Why the peers would reject the listener's present files.
    pub(super) async fn rejection(&self) -> Option<String> {
        let Self { host, security, is_between_nodes, .. } = self.clone();
        let check = move || security.rejection_by_peers(&host, is_between_nodes);
        on_thread("weir-reload", READ_TIMEOUT, check).await.ok()??
    }
}

/// Lists the TLS listeners, and guards the keystores that other nodes verify.
pub(super) fn guard_keystores(config: &Config) -> Vec<Advertised> {
    let (member, controller) = (config.member.as_ref(), config.controller.as_ref());
    let has_peers = controller.is_none_or(|here| !here.is_sole);
    let mut settings = config.set.iter();
    let uses_client_auth = settings.any(|(name, value)| {
        name.ends_with("ssl.client.auth") && !value.eq_ignore_ascii_case("none")
    });
    let mut listeners = Vec::new();
    for (setting, security) in config.served_listeners() {
        let Some(files) = security.tls_files() else { continue };
        let (name, host) = (setting.name.clone(), setting.advertised_host());
        let mut clients = Vec::new();
        if let Some(here) = controller.filter(|here| here.listener.name == name) {
            clients.push(&here.to_controllers);
            clients.extend(member.map(|member| &member.to_controllers));
        }
        let replicates = member.filter(|member| has_peers && member.listener == name);
        clients.extend(replicates.map(|member| &member.to_brokers));
        let is_between_nodes = !clients.is_empty();
        // A broker without a controller listener presents its certificate to the controllers.
        let to_controllers = replicates.filter(|_| controller.is_none() && uses_client_auth);
        clients.extend(to_controllers.map(|member| &member.to_controllers));
        let super_users = config.authorizer.as_ref().map(|authorizer| &authorizer.super_users);
        let super_users = super_users
            .filter(|all| security.own_principal().is_some_and(|own| all.contains(&own)))
            .map(|all| Vec::from_iter(all.iter().map(String::as_str)).join(";"));
        let presenting = clients.iter().filter(|_| uses_client_auth);
        let guarded = presenting.filter_map(|client| client.tls_files());
        for files in guarded.chain(is_between_nodes.then_some(files)) {
            files.guard_keystore(&host, super_users.as_deref());
        }
        listeners.push(Advertised { name, host, security: security.clone(), is_between_nodes });
    }
    listeners
}
