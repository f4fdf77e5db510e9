//! The programs of the Kubernetes cluster on which the Helm chart is tested.

use crate::support::steps::{self, works};
use crate::tools::install::{Tool, tool};
use crate::tools::{conda, debian};
use std::path::{Path, PathBuf};

const RUNTIME: [(&str, &str); 4] = [
    ("command -v containerd && command -v ctr", "containerd"),
    ("command -v runc", "runc"),
    ("command -v iptables", "iptables"),
    ("test -x /usr/lib/cni/bridge", "containernetworking-plugins"),
];
const CONTROLLERS: [&str; 4] = ["cpu", "cpuset", "memory", "pids"];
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
    check_cgroups(Path::new("/sys/fs/cgroup"))?;
    if let Some((_, name)) = RUNTIME.iter().find(|(probe, _)| !works("sh", &["-c", probe])) {
        return Err(format!("install Debian's {name}"));
    }
    let mut path = conda::environment("kubernetes", PACKAGES)?.into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    Ok(vec![("PATH", path.into())])
}

/// Requires cgroup v1 at `root`, or cgroup v2 whose children have the controllers of the kubelet.
fn check_cgroups(root: &Path) -> Result<(), String> {
    if root.join("memory/tasks").exists() {
        return Ok(());
    }
    let file = root.join("cgroup.subtree_control");
    let enabled = steps::read(&file)?;
    match CONTROLLERS.iter().find(|name| !enabled.split_whitespace().any(|own| own == **name)) {
        Some(name) => {
            Err(format!("the kubelet needs a controller: echo +{name} >{}", file.display()))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_accepts_cgroup_v1_and_v2_with_the_controllers_of_the_kubelet() {
        let temporary = testkit::temp_dir();
        let root = temporary.path().to_owned();
        let with = |file, text| steps::write(&root.join(file), text).and(check_cgroups(&root));
        assert_eq!(with("cgroup.subtree_control", "cpuset cpu io memory pids\n"), Ok(()));
        let refusal = with("cgroup.subtree_control", "cpuset memory pids\n").unwrap_err();
        assert!(refusal.contains("echo +cpu >"), "{refusal}");
        assert_eq!(with("memory/tasks", ""), Ok(()));
    }
}
