//! Predicts whether the other nodes of a cluster would accept this node's TLS files. The node's own
//! truststore and CRLs stand in for theirs, so a verdict counts only if the previous files pass.

use crate::identity::Identities;
use crate::rehearsal::handshake;
use crate::reload::Problems;
use crate::ssl_settings::Properties;
use crate::tls::{client_tls_with, listener_tls_with};
use std::sync::Arc;

/// The advertised host of a listener between nodes. A reload adds it to the `ssl.*` settings.
pub(crate) const NODE_HOST: &str = "weir.node.host";

/// Runs a handshake between two nodes that have these settings, and `keystore` if it is given.
pub(crate) fn connect(
    properties: &Properties,
    keystore: Option<&Arc<Identities>>,
    host: &str,
) -> Result<(), String> {
    let server = listener_tls_with(properties, keystore, None, &mut Problems::default())?;
    let client = client_tls_with(properties, keystore, None, &mut Problems::default())?;
    handshake(Arc::clone(&server.config), Arc::clone(&client.config), host)
}

/// Checks a changed keystore before a reload uses it.
///
/// # Errors
/// The other nodes would accept the previous certificate, but not the new one.
pub(crate) fn check_renewal(
    properties: &Properties,
    previous: &Arc<Identities>,
    new: &Arc<Identities>,
) -> Result<(), String> {
    let chains = |all: &Identities| Vec::from_iter(all.entries.iter().map(|one| one.cert.clone()));
    let Some(host) = properties.get(NODE_HOST).filter(|_| chains(previous) != chains(new)) else {
        return Ok(());
    };
    match connect(properties, Some(new), host) {
        Err(why) if connect(properties, Some(previous), host).is_ok() => Err(format!(
            "{}: the other nodes would reject the new certificate: {why}; to change the CA, first \
             add the new one to the truststore of every node",
            new.label
        )),
        _ => Ok(()),
    }
}
