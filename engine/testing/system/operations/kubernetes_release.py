"""The Helm release `weir` in a namespace of its own, and the manual's commands for it."""

import json
import os
import re
import subprocess
import time
from pathlib import Path

from helm_chart import CHART
from nodes import TOP, until

NODE_ADDRESS = "198.18.0.1"
MANUAL = TOP / "docs/operations/kubernetes.md"
# These values let several releases share one small node. The DNS cache lasts 3 s.
SMALL = {
    "antiAffinity": {"mode": "preferred"},
    "minReadySeconds": 3,
    "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
    "settings": {
        "weir.shards": 1,
        "weir.journal.bytes": 24 << 20,
        "offsets.topic.num.partitions": 3,
    },
}
PASSWORDS = {
    "node-password": "n0de, with]=${x:y};",
    "admin-password": "adm1n 'ü' $(id),]",
    "app-password": "app-s3cret;#",
}
SECURE = {"tls": {"existingSecret": "weir-tls"}, "sasl": {"existingSecret": "weir-sasl"}}
# The manual's installations get the small values.
PRELUDE = 'helm() { [ "$1" != install ] || set -- "$@" -f small.json; command helm "$@"; }\n'


def tls_secret(directory, names):
    """Returns the content of a TLS Secret for these hosts, and leaves its files there."""
    directory.mkdir(exist_ok=True)
    new_key = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    alternatives = ",".join(f"IP:{name}" if name[0].isdigit() else f"DNS:{name}" for name in names)
    for line in [
        f"{new_key} -x509 -subj /CN={directory.name} -keyout ca.key -out ca.crt",
        f"{new_key} -subj /CN=weir -addext subjectAltName={alternatives} -keyout tls.key -out csr",
        "openssl x509 -req -in csr -CA ca.crt -CAkey ca.key -copy_extensions copy -out tls.crt",
    ]:
        subprocess.run(line.split(), cwd=directory, check=True, capture_output=True)
    return {name: (directory / name).read_text() for name in ["tls.crt", "tls.key", "ca.crt"]}


def sections(page):
    """Maps each heading that has shell commands to those commands."""
    found, heading = {}, None
    for title, block in re.findall(r"(?ms)^#+ ([^\n]+)|^```sh\n(.*?)^```", page.read_text()):
        heading = title or heading
        if block:
            found.setdefault(heading, []).append(block)
    return found


def is_ready(pod):
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Release:
    def __init__(self, top):
        self.top, self.namespace = top, f"test-{os.getpid()}"
        self.domain = f"{self.namespace}.svc.cluster.local"
        self.bootstrap = f"weir.{self.domain}:9092"
        self.names = [f"*.weir-headless.{self.domain}", f"weir.{self.domain}", NODE_ADDRESS]
        self.certificates = tls_secret(top, self.names)
        config = json.loads(Path(os.environ["KUBECONFIG"]).read_text())
        config["contexts"][0]["context"]["namespace"] = self.namespace
        (top / "kubeconfig").write_text(json.dumps(config))
        (top / "small.json").write_text(json.dumps(SMALL | {"podLabels": {"test": self.namespace}}))
        (top / "deploy").symlink_to(TOP / "deploy")

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            script = """kubectl get pods; kubectl events --types=Warning | tail
            for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail=12 $pod; done"""
            print(self.run("sh", "-c", script).stdout)
        pulls = self.get("events", "--field-selector=reason=Pulling")["items"]
        self.run("helm", "uninstall", "weir")
        self.run("kubectl", "delete", "namespace", self.namespace, "--wait=false")
        assert not pulls, pulls

    def run(self, *line, input=""):
        return subprocess.run(
            line,
            cwd=self.top,
            env=os.environ | {"KUBECONFIG": str(self.top / "kubeconfig")},
            input=input,
            check=False,
            capture_output=True,
            text=True,
            timeout=600,
        )

    def check(self, *line, input=""):
        done = self.run(*line, input=input)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
        return done.stdout

    def shell(self, script):
        script = PRELUDE + script.replace("streaming", self.namespace)
        return self.check("bash", "-exo", "pipefail", "-c", script)

    def follow(self, heading, page=MANUAL):
        return self.shell("".join(sections(page)[heading]))

    def kubectl(self, *args, input=""):
        return self.check("kubectl", *args, input=input)

    def get(self, *args):
        return json.loads(self.kubectl("get", *args, "--output=json"))

    def weir(self, *args, ordinal=0, input=""):
        return self.kubectl("exec", "-i", f"weir-{ordinal}", "--", "weir", *args, input=input)

    def table(self, *args, ordinal=0):
        return json.loads(self.weir(*args, "--format=json", ordinal=ordinal))

    def apply(self, kind, name, *flags, **fields):
        manifest = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}} | fields
        self.kubectl("apply", "--validate=false", "-f", "-", *flags, input=json.dumps(manifest))

    def assert_admitted(self, spec):
        """Asks the API server whether it would create a pod with the spec of this template."""
        spec = spec | {"volumes": [*spec["volumes"], {"name": "data", "emptyDir": {}}]}
        self.apply("Pod", "candidate", "--dry-run=server", spec=spec)

    def secret(self, name, data):
        self.apply("Secret", name, stringData=data)

    def prepare(self):
        """Creates the namespace and the Secrets of SECURE."""
        self.apply("Namespace", self.namespace)
        self.secret("weir-tls", self.certificates)
        self.secret("weir-sasl", PASSWORDS)
        for name, password in PASSWORDS.items():
            (self.top / name).write_text(password)
        return self

    def helm(self, verb, values, *flags, chart=CHART):
        return self.run("helm", verb, "weir", chart, *flags, "-f", "-", input=json.dumps(values))

    def install(self, values, chart=CHART):
        done = self.helm("install", values, "-f", "small.json", chart=chart)
        assert done.returncode == 0, done.stderr
        return self

    def upgrade(self, values, *flags):
        done = self.helm("upgrade", values, "--reuse-values", *flags)
        assert done.returncode == 0, done.stderr
        return self

    def objects(self):
        """The kind, name and content of each object of the release, without its status."""
        kinds = "sts,deploy,svc,cm,sa,pdb,clusterrole,clusterrolebinding"
        found = {}
        for one in self.get(kinds, "--selector=app.kubernetes.io/instance=weir")["items"]:
            metadata = one["metadata"] | {"resourceVersion": None}
            if metadata["annotations"]["meta.helm.sh/release-namespace"] == self.namespace:
                metadata["annotations"].pop("deployment.kubernetes.io/revision", None)
                found[one["kind"], metadata["name"]] = one | {"metadata": metadata, "status": None}
        return found

    def refusal(self, values, *flags):
        """Returns the message of an upgrade that must fail and change nothing."""
        before, done = self.objects(), self.helm("upgrade", values, *flags)
        assert done.returncode != 0, f"the chart accepts {values}"
        assert self.objects() == before, f"the refused upgrade changed an object: {done.stderr}"
        return done.stderr

    def settle(self):
        """Waits for the update, checks that the pods form one cluster, and returns its id."""

        def is_updated():
            found = self.get("statefulset/weir")
            status, self.replicas = found["status"], found["spec"]["replicas"]
            pods = self.get("pods", "--selector=weir/controllers")["items"]
            self.controllers = int(found["spec"]["selector"]["matchLabels"]["weir/controllers"])
            return (
                status.get("observedGeneration") == found["metadata"]["generation"]
                and status.get("updatedReplicas") == len(pods) == self.replicas
                and status.get("availableReplicas") == self.replicas
                and all(map(is_ready, pods))
            )

        def common_id():
            tables = [self.table("cluster", "describe", ordinal=n) for n in range(self.replicas)]
            views = [{row["name"]: row["value"] for row in table} for table in tables]
            (cluster_id,) = {view["cluster id"] for view in views}
            voters = list(range(self.controllers))
            return all(sorted(view["controllers"]) == voters for view in views) and cluster_id

        self.until("every pod is updated and ready", is_updated)
        lagging = ["cluster", "partitions", "--under-replicated"]
        self.until("every replica is in sync", lambda: not self.table(*lagging))
        return self.until("every controller is a voter", common_id)

    def until(self, what, condition):
        """Each poll starts a program, which would take the pods' CPU time without the pause."""
        return until(what, lambda: condition() or time.sleep(1), 240)

    def until_logged(self, text, *source):
        self.until(text, lambda: text in self.run("kubectl", "logs", *source).stdout)

    def volume(self, ordinal):
        name = self.get("pvc", f"data-weir-{ordinal}")["spec"]["volumeName"]
        return Path(self.get("pv", name)["spec"]["local"]["path"])

    def container(self, pod):
        return self.get("pod", pod)["status"]["containerStatuses"][0]

    def kill_container(self, pod):
        """Sends SIGKILL, and waits until the kubelet's new container is ready."""
        killed = self.container(pod)["containerID"]
        self.check("ctr", "-n", "k8s.io", "tasks", "kill", "-s", "KILL", killed.split("/")[-1])
        self.until(f"{pod} restarts", lambda: self.container(pod)["containerID"] != killed)
        self.until(f"{pod} is ready", lambda: self.container(pod)["ready"])

    def client(self, user=None, mechanism="SCRAM-SHA-512"):
        """librdkafka's settings for TLS, and with a user for SASL."""
        settings = {"security.protocol": "SSL", "ssl.ca.location": str(self.top / "ca.crt")}
        if user:
            settings |= {"security.protocol": "SASL_SSL", "sasl.mechanisms": mechanism}
            password = (self.top / f"{user}-password").read_text()
            settings |= {"sasl.username": user, "sasl.password": password}
        return settings
