"""Renders the Helm chart, and checks a pod against the "restricted" Pod Security Standard."""

import json
import os
import subprocess

import yaml
from nodes import TOP

CHART = TOP / "deploy/helm/weir"
NAMESPACE = "streaming"
VOLUME_TYPES = {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "projected", "secret"}
VOLUME_TYPES |= {"persistentVolumeClaim"}
CONFINED = ("RuntimeDefault", "Localhost")
APPARMOR_ANNOTATION = "container.apparmor.security.beta.kubernetes.io/"


def helm(*args, values):
    """Runs a command that needs no API server. Without these variables, helm knows of none."""
    assert args[0] in ("lint", "template")
    variables = {k: v for k, v in os.environ.items() if not k.startswith(("HELM_", "KUBE"))}
    return subprocess.run(
        ["helm", *args, "--namespace", NAMESPACE, "--values", "-"],
        env=variables | {"KUBECONFIG": os.devnull},
        input=json.dumps(values),
        check=False,
        capture_output=True,
        text=True,
        timeout=120,
    )


def render(values, release="orders", chart=CHART):
    """Returns the objects by kind. The headless Service has the key `Headless`, and an external one
    has its name."""
    done = helm("template", release, chart, values=values)
    assert done.returncode == 0, f"{values}: {done.stderr}"
    objects = {}
    for one in filter(None, yaml.safe_load_all(done.stdout)):
        kind = "Headless" if one.get("spec", {}).get("clusterIP") == "None" else one["kind"]
        kind = one["metadata"]["name"] if "externalTrafficPolicy" in one.get("spec", {}) else kind
        assert objects.setdefault(kind, one) is one, f"the chart has a second {kind}"
    return objects


def refusal(values, release="orders", chart=CHART):
    done = helm("template", release, chart, values=values)
    assert done.returncode != 0, f"the chart accepts {values}"
    return done.stderr


def broken_controls(pod):
    """Returns the names of the controls of the baseline and restricted levels that a pod breaks.

    For sysctls, SELinux and capabilities it allows less than the standard does.
    """
    spec, annotations = pod["spec"], pod["metadata"].get("annotations", {})
    kinds = ["containers", "initContainers", "ephemeralContainers"]
    containers = [container for kind in kinds for container in spec.get(kind, [])]
    shared = spec.get("securityContext", {})
    own = [container.get("securityContext", {}) for container in containers]
    contexts, effective = [shared, *own], [shared | context for context in own]
    probes = ["startupProbe", "livenessProbe", "readinessProbe"]
    handlers = [container.get(probe, {}) for container in containers for probe in probes]
    handlers += [hook for one in containers for hook in one.get("lifecycle", {}).values()]
    ports = [port for container in containers for port in container.get("ports", [])]
    volumes = [set(volume) - {"name"} for volume in spec.get("volumes", [])]

    def profiles(name, among):
        return [context.get(name, {}).get("type") for context in among]

    holds = {
        "HostProcess": not any(c.get("windowsOptions", {}).get("hostProcess") for c in contexts),
        "Host Namespaces": not any(map(spec.get, ["hostNetwork", "hostPID", "hostIPC"])),
        "Privileged Containers": not any(context.get("privileged") for context in own),
        "HostPath Volumes": not any("hostPath" in volume for volume in volumes),
        "Host Ports": not any(port.get("hostPort") for port in ports),
        "Host Probes": not any(
            handler.get(action, {}).get("host")
            for handler in handlers
            for action in ["httpGet", "tcpSocket"]
        ),
        "AppArmor": set(profiles("appArmorProfile", contexts)) <= {None, *CONFINED}
        and all(
            value == "runtime/default" or value.startswith("localhost/")
            for name, value in annotations.items()
            if name.startswith(APPARMOR_ANNOTATION)
        ),
        "SELinux": not any(context.get("seLinuxOptions") for context in contexts),
        "/proc Mount Type": all(c.get("procMount", "Default") == "Default" for c in own),
        "Sysctls": not shared.get("sysctls"),
        "Volume Types": all(volume <= VOLUME_TYPES for volume in volumes),
        "Privilege Escalation": all(c.get("allowPrivilegeEscalation") is False for c in own),
        "Running as Non-root": shared.get("runAsNonRoot") is not False
        and all(context.get("runAsNonRoot") is True for context in effective),
        "Running as Non-root user": all(context.get("runAsUser") != 0 for context in contexts),
        "Seccomp": set(profiles("seccompProfile", contexts)) <= {None, *CONFINED}
        and None not in profiles("seccompProfile", effective),
        "Capabilities": all(context.get("capabilities") == {"drop": ["ALL"]} for context in own),
    }
    return {control for control, is_met in holds.items() if not is_met}
