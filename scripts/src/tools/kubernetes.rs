//! The programs of the Kubernetes cluster on which the Helm chart is tested.

use crate::support::steps::works;
use crate::tools::install::{Tool, tool};
use crate::tools::{conda, debian};
use std::path::{Path, PathBuf};

const RUNTIME: [(&str, &str); 4] = [
    ("command -v containerd && command -v ctr", "containerd"),
    ("command -v runc", "runc"),
    ("command -v iptables", "iptables"),
    ("test -x /usr/lib/cni/bridge", "containernetworking-plugins"),
];
const PACKAGES: &str = "kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 \
    kubernetes-helm=4.2.0 etcd=3.4.16 coredns=1.8.4";

pub(crate) fn tools() -> [Tool; 2] {
    [tool(|| conda::environment("kubernetes", PACKAGES)), tool(|| debian::in_ci(&RUNTIME))]
}

/// The variables with which the tests find the programs.
///
/// # Errors
/// A program is missing, or this machine cannot run the cluster.
pub(crate) fn variables() -> Result<Vec<(&'static str, PathBuf)>, String> {
    if !Path::new("/sys/fs/cgroup/memory/tasks").exists() {
        return Err("the test cluster needs cgroup v1".to_owned());
    }
    if let Some((_, name)) = RUNTIME.iter().find(|(probe, _)| !works("sh", &["-c", probe])) {
        return Err(format!("install Debian's {name}"));
    }
    let mut path = conda::environment("kubernetes", PACKAGES)?.into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    Ok(vec![("PATH", path.into())])
}
