"""Runs the objects that the Helm chart renders on Docker, as the kubelet and the cluster's DNS would.

Each command, variable, volume, probe and name comes from the rendered objects.
"""

import functools
import itertools
import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from container import Container, Network
from helm_chart import NAMESPACE, render
from nodes import until

DOMAIN = f"{NAMESPACE}.svc.cluster.local"
# These settings only make a node small enough to run many on one machine.
SMALL = {"weir.shards": 1, "offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0}


def tls_secret(directory, names):
    """Returns the content of a TLS Secret for these hosts, and leaves its files there."""
    directory.mkdir()
    new_key = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    alternatives = ",".join(f"IP:{name}" if name[0].isdigit() else f"DNS:{name}" for name in names)
    for line in [
        f"{new_key} -x509 -subj /CN=ca -keyout ca.key -out ca.crt",
        f"{new_key} -subj /CN=weir -addext subjectAltName={alternatives} -keyout tls.key -out csr",
        "openssl x509 -req -in csr -CA ca.crt -CAkey ca.key -copy_extensions copy -out tls.crt",
    ]:
        subprocess.run(line.split(), cwd=directory, check=True, capture_output=True)
    return {name: (directory / name).read_text() for name in ["tls.crt", "tls.key", "ca.crt"]}


class Release:
    """The release `weir`. `secrets` maps the name of each Secret to its keys and values."""

    def __init__(self, image, site, values, secrets=None):
        self.image, self.secrets, self.pods = image, secrets or {}, {}
        self.top = Path(tempfile.mkdtemp(dir=site.top))
        self.serial, self.network = itertools.count(), Network(image)
        # What DNS returns for an ordinal instead of its pod's address. None is an unknown name.
        self.cached = {}
        self.secret_volumes = {}
        # The files of a projected volume, and the variables that Kubernetes gives every container.
        self.account, self.injected = {}, {}
        self.upgrade(values)

    def __enter__(self):
        self.memory = Path(tempfile.mkdtemp(prefix="weir-helm-", dir="/dev/shm"))
        self.network.__enter__()
        return self

    def __exit__(self, *failure):
        self.network.__exit__(*failure)
        shutil.rmtree(self.memory)

    def upgrade(self, values):
        """Renders the objects from which later pods are created."""
        self.objects = render(values | {"settings": SMALL | values.get("settings", {})}, "weir")
        self.set = self.objects["StatefulSet"]["spec"]
        self.spec = self.set["template"]["spec"]
        (self.container,) = self.spec["containers"]
        self.group = self.spec["securityContext"]["fsGroup"]
        service = self.objects["Service"]
        self.service = f"{service['metadata']['name']}.{DOMAIN}"
        self.bootstrap = f"{self.service}:{service['spec']['ports'][0]['port']}"

    def name(self, ordinal):
        return f"{self.objects['StatefulSet']['metadata']['name']}-{ordinal}"

    def host(self, ordinal):
        return f"{self.name(ordinal)}.{self.set['serviceName']}.{DOMAIN}"

    def directory(self, path, mode):
        """Kubernetes gives a volume to root and to the pod's fsGroup."""
        path.mkdir(exist_ok=True)
        os.chown(path, 0, self.group)
        path.chmod(mode)
        return path

    def claim(self, ordinal):
        (template,) = self.set["volumeClaimTemplates"]
        name = f"{template['metadata']['name']}-{self.name(ordinal)}"
        path = self.directory(self.top / name, 0o2775)
        (path / "lost+found").mkdir(0o700, exist_ok=True)
        return path

    def project(self, files, mode, path=None):
        """As in Kubernetes, each key is a link through `..data`, which an update replaces."""
        path = path or self.directory(self.top / f"volume-{next(self.serial)}", 0o2755)
        content = self.directory(path / f"..{next(self.serial)}", 0o2755)
        for name, text in files.items():
            (content / name).write_text(text)
            (content / name).chmod(mode)
            if not (path / name).is_symlink():
                (path / name).symlink_to(f"..data/{name}")
        (path / "..next").symlink_to(content.name)
        (path / "..next").rename(path / "..data")
        return path

    def project_secret(self, source, path=None):
        data = self.secrets[source["secretName"]]
        files = {item["path"]: data[item["key"]] for item in source.get("items", [])} or data
        path = self.project(files, source["defaultMode"], path)
        self.secret_volumes[path] = source
        return path

    def update_secret(self, name, data):
        self.secrets[name] = data
        for path, source in self.secret_volumes.items():
            self.project_secret(source, path)

    def volume(self, name, ordinal):
        if name == self.set["volumeClaimTemplates"][0]["metadata"]["name"]:
            return self.claim(ordinal)
        (volume,) = (volume for volume in self.spec["volumes"] if volume["name"] == name)
        if "secret" in volume:
            return self.project_secret(volume["secret"])
        if "projected" in volume:
            return self.project(self.account, 0o644)
        if "configMap" in volume:
            assert volume["configMap"]["name"] == self.objects["ConfigMap"]["metadata"]["name"]
            return self.project(self.objects["ConfigMap"]["data"], 0o644)
        assert volume["emptyDir"] == {"medium": "Memory"}
        return self.directory(self.memory / str(next(self.serial)), 0o3777)

    def environment(self, container, fields):
        variables = dict(self.injected)
        for entry in container["env"]:
            source = entry.get("valueFrom", {})
            if key := source.get("secretKeyRef"):
                value = self.secrets[key["name"]][key["key"]]
            elif source:
                value = fields[source["fieldRef"]["fieldPath"]]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], entry["value"])
            variables[entry["name"]] = value
        return variables

    def create(self, ordinal):
        """Starts a new pod, which has a new address and new volumes except for its claim.

        It returns the first init container that fails instead, if there is one.
        """
        assert ordinal < self.set["replicas"] and ordinal not in self.pods
        volume = functools.cache(lambda name: self.volume(name, ordinal))
        for container in self.spec.get("initContainers", []):
            if (init := self.instantiate(container, ordinal, volume).start()).wait():
                return init
        self.pods[ordinal] = pod = self.instantiate(self.container, ordinal, volume)
        self.update_dns()
        return pod.start()

    def instantiate(self, container, ordinal, volume):
        name, context = self.name(ordinal), self.spec["securityContext"]
        sandbox = f"sandbox{next(self.serial)}"
        fields = {"metadata.name": name, "status.podIP": self.network.attach(sandbox)}
        fields |= {"spec.nodeName": f"node-{ordinal}", "status.hostIP": "127.0.0.1"}
        volumes = {
            mount["mountPath"] + ":ro" * mount.get("readOnly", False): volume(mount["name"])
            for mount in container["volumeMounts"]
        }
        service = self.objects.get(f"{name}-ext") if container is self.container else None
        ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        published = service["spec"]["ports"] if service else []
        return Container(
            self.image,
            self.network,
            sandbox,
            self.environment(container, fields),
            container["command"] + container.get("args", []),
            volumes=volumes | {"/etc/hosts:ro": self.network.hosts},
            read_only=container["securityContext"]["readOnlyRootFilesystem"],
            user=f"{context['runAsUser']}:{context['runAsGroup']}",
            groups=[self.group],
            memory=int(container["resources"]["limits"]["memory"].removesuffix("Gi")) << 30,
            hostname=name,
            ports={port["nodePort"]: ports[port["targetPort"]] for port in published},
        )

    def delete(self, ordinal, is_graceful=True):
        """Ends a pod. Its address stops responding, and its name stops resolving."""
        pod = self.pods.pop(ordinal)
        if is_graceful and pod.is_running():
            assert pod.stop() == 0, f"{self.name(ordinal)} did not stop cleanly"
        pod.engine.run("network", "disconnect", "--force", self.network.name, pod.name)
        pod.kill()
        self.update_dns()

    def update_dns(self):
        """The containers have the hosts file mounted, so it is overwritten in place."""
        headless = self.objects["Headless"]
        assert headless["metadata"]["name"] == self.set["serviceName"]
        assert headless["spec"]["publishNotReadyAddresses"]
        lines = ["127.0.0.1 localhost"]
        for ordinal, pod in self.pods.items():
            if address := self.cached.get(ordinal, pod.ip):
                lines.append(f"{address} {self.host(ordinal)}\n{address} {self.service}")
        with self.network.hosts.open("r+") as hosts:
            hosts.write(("\n".join(lines) + "\n").ljust(self.network.hosts.stat().st_size, "\n"))

    def get(self, ordinal, port_name, path):
        """Returns the body of a successful HTTP response, or None."""
        pod = self.pods[ordinal]
        assert pod.is_running(), f"{self.name(ordinal)} has exited"
        (port,) = (p["containerPort"] for p in self.container["ports"] if p["name"] == port_name)
        url = f"http://{pod.ip}:{port}{path}"
        done = self.network.run(["curl", "--noproxy", "*", "--fail", "--max-time", "30", url])
        return done.stdout if done.returncode == 0 else None

    def passes(self, ordinal, probe):
        action = self.container[probe]["httpGet"]
        return self.get(ordinal, action["port"], action["path"]) is not None

    def until_passes(self, probe, *ordinals):
        ordinals = ordinals or self.pods
        until(f"{probe} passes", lambda: all(self.passes(one, probe) for one in ordinals))

    def until_ready(self):
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"]:
            self.until_passes(probe)

    def weir(self, *args, ordinal=None, input=None):
        """Runs `kubectl exec POD -- weir ...`."""
        done = self.pods[min(self.pods) if ordinal is None else ordinal].exec(
            ["weir", *args], input
        )
        assert done.returncode == 0, f"weir {' '.join(args)}: {done.stdout}{done.stderr}"
        return done.stdout

    def table(self, *args, **options):
        return json.loads(self.weir(*args, "--format", "json", **options))

    def kcat(self, *args, client=None, server=None, input=None):
        options = [word for k, v in (client or {}).items() for word in ["-X", f"{k}={v}"]]
        return self.network.run(["kcat", "-b", server or self.bootstrap, *options, *args], input)
