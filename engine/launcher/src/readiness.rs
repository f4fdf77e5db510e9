//! Reports to whatever started the node that it is ready.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{self, UnixDatagram};

/// Prints the bound addresses. If `node_of_image` has a node ID, as it does in the container image,
/// it also prints the lines of Kafka's log that the modules of Testcontainers wait for.
pub(crate) fn print(
    addresses: &[SocketAddr],
    metrics: Option<SocketAddr>,
    node_of_image: Option<i32>,
) {
    if node_of_image.is_some() {
        inform_health_check(metrics);
    }
    let mut out = io::stdout();
    for address in addresses {
        let _ = writeln!(out, "listening on {address}");
    }
    if let Some(metrics) = metrics {
        let _ = writeln!(out, "metrics at http://{metrics}/metrics");
    }
    if let Some(id) = node_of_image {
        let _ = writeln!(
            out,
            "Weir is ready. For tools that wait for Kafka's log: Transitioning from RECOVERY to \
             RUNNING; [KafkaServer id={id}] started; Kafka Server started"
        );
    }
    let _ = out.flush();
}

/// Writes the metrics address to the file that the image's start script has created. The health
/// check reads it there, because the address can come from a file, a flag or the choice of a free port.
fn inform_health_check(metrics: Option<SocketAddr>) {
    if let Some(path) = std::env::var_os("WEIR_HEALTH_FILE") {
        let _ = std::fs::write(path, metrics.map_or("none".to_owned(), |at| at.to_string()));
    }
}

/// Sends `READY=1` to systemd, if it started the node as a service of `Type=notify`.
pub(crate) fn notify_systemd() -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return Ok(());
    };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => net::SocketAddr::from_abstract_name(name)?,
        None => net::SocketAddr::from_pathname(&name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1\n", &address).map(drop)
}
