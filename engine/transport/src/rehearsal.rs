//! Checks a listener's own certificate as a peer would, without a connection.

use crate::identity::Identities;
use crate::remedies::describe_error;
use crate::ssl_settings::{Properties, verifies_host_name};
use crate::trust::host_name;
use crate::trust::rejected_peer::named;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use std::io;
use std::sync::Arc;

/// A handshake has at most this many round trips.
const ROUND_TRIPS_MAX: usize = 4;

fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(host.to_owned()).map_err(|error| format!("{host}: {error}"))
}

/// Runs a TLS handshake in memory, in which the client connects to `host`.
pub(crate) fn handshake(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    host: &str,
) -> Result<(), String> {
    let name = server_name(host)?;
    let run = || {
        let mut client = ClientConnection::new(client, name).map_err(named)?.into();
        let mut server = ServerConnection::new(server).map_err(named)?.into();
        (0..ROUND_TRIPS_MAX).try_for_each(|_| {
            transfer(&mut client, &mut server).and_then(|()| transfer(&mut server, &mut client))
        })
    };
    run().map_err(|error| describe_error(&error))
}

fn transfer(from: &mut Connection, to: &mut Connection) -> io::Result<()> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() && to.read_tls(&mut rest)? > 0 {
        to.process_new_packets().map_err(named)?;
    }
    Ok(())
}

/// Checks that a client that trusts a listener's certificate accepts it for `host`. It passes if
/// the listener's settings turn host name verification off.
///
/// # Errors
/// The certificate does not name the host. The text has the remedy.
pub fn check_host_name(properties: &Properties, host: &str) -> Result<(), String> {
    let identities = Identities::load(properties)?;
    let leaf = identities.as_ref().and_then(|all| all.entries.first()?.cert.first());
    match leaf {
        Some(leaf) if verifies_host_name(properties)? => {
            host_name::verify_trusted(leaf, &server_name(host)?)
                .map_err(|error| describe_error(&named(error)))
        }
        _ => Ok(()),
    }
}
