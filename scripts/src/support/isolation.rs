//! Confines this program and everything that it starts to a network that has only loopback.
//!
//! The program executes itself again in a new network namespace and with the test kit's
//! environment. Where the kernel denies namespaces, only the environment is cleared.

use crate::support::steps;
use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;
use testkit::Command;

/// The environment variable that xtask sets when it executes itself again for isolation: to
/// `LOOPBACK` in a network namespace, or to `DENIED` and the reason if it could not create one.
const NETWORK: &str = "XTASK_NETWORK";
const LOOPBACK: &str = "loopback";
const DENIED: &str = "no namespace: ";
/// The milliseconds that the installation of tools took, for the summary of a check.
const INSTALL_MS: &str = "XTASK_INSTALL_MS";

/// glibc resolves no address of a family whose only address is 127.0.0.1 or ::1 (`AI_ADDRCONFIG`),
/// so loopback gets a second one of each. A kernel may lack IPv6.
const SET_UP: &str = "(PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && \
    ip address add 127.0.0.2/8 dev lo && { ip address add 2001:db8::1/128 dev lo nodad || true; } 2>/dev/null) \
    && exec \"$@\"";

/// Whether xtask has already installed its tools and executed itself again for isolation, so that
/// tests may run. The variable `XTASK_NETWORK` alone does not prove a network namespace, so the
/// routing tables are checked too.
pub(crate) fn is_entered() -> bool {
    let read = |name| std::fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default();
    let is_confined = std::env::var(NETWORK).is_ok_and(|state| state == LOOPBACK);
    is_confined && !has_route(&read("route"), &read("ipv6_route")) || denial().is_some()
}

/// Whether the kernel's tables have a route through any interface but loopback.
fn has_route(ipv4: &str, ipv6: &str) -> bool {
    let of_ipv4 = ipv4.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    let of_ipv6 = ipv6.lines().filter_map(|line| line.split_whitespace().last());
    of_ipv4.chain(of_ipv6).any(|interface| interface != "lo")
}

/// The reason why this program has no namespace of its own, if it has none.
pub(crate) fn denial() -> Option<String> {
    std::env::var(NETWORK).ok()?.strip_prefix(DENIED).map(str::to_owned)
}

/// The time that xtask spent on installing tools before it executed itself again for isolation.
pub(crate) fn install_time() -> Duration {
    let ms = std::env::var(INSTALL_MS).ok().and_then(|ms| ms.parse().ok());
    Duration::from_millis(ms.unwrap_or(0))
}

/// Replaces this process with the same program and arguments in a network namespace that has only
/// loopback, or without one if the kernel denies it. Returns only on failure, with the error
/// message.
pub(crate) fn enter(install_time: Duration) -> String {
    let program = match std::env::current_exe() {
        Ok(program) => program.into_os_string(),
        Err(error) => return format!("cannot find this program: {error}"),
    };
    let (mut command, state) = match probe() {
        Ok(()) => (in_namespace(program), LOOPBACK.to_owned()),
        Err(why) => {
            eprintln!(
                "xtask: warning: network namespaces are unavailable ({why}), so tests share this \
                 machine's network; their environment is still cleared"
            );
            (Command::new(program), format!("{DENIED}{why}"))
        }
    };
    command.args(std::env::args_os().skip(1)).env(NETWORK, state).env("CARGO_NET_OFFLINE", "true");
    let error = command.env(INSTALL_MS, install_time.as_millis().to_string()).exec();
    format!("{}: {error}", command.get_program().display())
}

fn probe() -> Result<(), String> {
    let output = in_namespace("true".into()).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("unshare: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(()),
        false => Err(text.lines().next().map_or(output.status.to_string(), str::to_owned)),
    }
}

/// Returns a command that runs `program` in a new network namespace that has only loopback. A user
/// other than root needs a user namespace too. The program keeps that user's id and gets no
/// capabilities, so the tests that need root still skip themselves.
fn in_namespace(program: OsString) -> Command {
    let mut command = Command::new("unshare");
    let set_up = ["--net", "sh", "-c", SET_UP, "sh"];
    if steps::output("id", &["-u"]).is_ok_and(|id| id == "0") {
        command.args(set_up);
    } else {
        command.args(["--user", "--map-current-user", "--keep-caps"]).args(set_up);
        command.args(["setpriv", "--inh-caps=-all", "--ambient-caps=-all"]);
    }
    command.arg(program);
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    #[ignore = "needs network namespaces: cargo xtask check"]
    fn confined_program_has_no_route_and_cannot_reach_a_listener_of_its_parent() {
        if let Err(why) = probe() {
            testkit::unavailable(format!("network namespaces are unavailable: {why}"));
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect =
            format!("exec 3<>/dev/tcp/127.0.0.1/{}", listener.local_addr().unwrap().port());
        let confined =
            |script: &str| in_namespace("bash".into()).args(["-c", script]).output().unwrap();
        assert!(steps::works("bash", &["-c", &connect]));
        assert!(!confined(&connect).status.success());
        assert_eq!(confined("tail -n +2 /proc/net/route").stdout, b"");
        assert!(confined("getent ahostsv4 localhost").stdout.starts_with(b"127.0.0.1"));
    }

    #[test]
    fn has_route_is_true_only_for_a_route_through_an_interface_other_than_loopback() {
        let (header, local) = ("Iface Destination\n", "0 80 0 00 0 0 0 0 1 lo\n");
        assert!(!has_route(header, local));
        assert!(has_route(&format!("{header}eth0 00000000\n"), local));
        assert!(has_route(header, &local.replace("lo", "eth0")));
    }
}
