"""Runs the Helm chart on a real Kubernetes cluster, with the OCI archive that WEIR_IMAGE names.

The scenarios share the cluster, and each has a namespace that enforces the "restricted" standard.
"""

import os
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import kubernetes_images
import kubernetes_pods
import kubernetes_runbooks
import kubernetes_upgrades
import kubernetes_values
import runner
from kubernetes_release import Release

MARKER = "WEIR_IN_KUBERNETES"
# What the kubelet, kube-proxy and containerd would change if they were not confined.
HOST_STATE = """
cd /proc/sys && grep . vm/{overcommit_memory,panic_on_oom} kernel/{panic*,hostname,keys/root_*}
cat net/ipv4/ip_forward /etc/resolv.conf
ip -o link
grep -E 'kubelet|containerd' /proc/mounts
ls -d /var/{lib/{kubelet,cni},log/pods} /run/containerd /opt/containerd ~/.kube
find /sys/fs/cgroup -name 'kubepods*' -prune
"""


def host_state():
    return subprocess.run(["bash", "-c", HOST_STATE], check=False, capture_output=True).stdout


def run_in_new_cluster():
    before, script = host_state(), Path(__file__).resolve()
    with tempfile.TemporaryDirectory(prefix="weir-kubernetes-") as state:
        kubernetes_images.write(os.environ["WEIR_IMAGE"], Path(state, "images"))
        line = ["setpriv", "--pdeathsig", "TERM", script.with_name("kubernetes-cluster"), state]
        line += [sys.executable, "-B", script, *sys.argv[1:]]
        done = subprocess.run(line, env=os.environ | {MARKER: "1"}, check=False)
    assert host_state() == before, f"the host has changed from {before} to {host_state()}"
    return done.returncode


def with_release(scenario, site):
    with Release(site.top) as release:
        scenario(release)


def scenarios():
    for module in [kubernetes_runbooks, kubernetes_values, kubernetes_upgrades, kubernetes_pods]:
        for scenario in module.SCENARIOS:
            group = module.__name__.removeprefix("kubernetes_")
            yield f"{group}/{scenario.__name__}", partial(with_release, scenario)


if __name__ == "__main__":
    if MARKER not in os.environ:
        sys.exit(run_in_new_cluster())
    runner.main(dict(scenarios()), limit="1500")
