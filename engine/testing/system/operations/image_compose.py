"""Runs deploy/compose, and compose files written for Kafka's images, with Weir's image.

In each file of compose_files, `x-test` states what must hold:
  clients     kcat settings with which a record is produced and then consumed in a group
  rejected    kcat settings that must not reach the cluster
  brokers     the number of brokers, if it is not 1
  jobs        the services that must end with exit code 0
  warnings    texts that the nodes must log
  topics      the partition counts of the topics that jobs create
  persistent  whether the records outlast the containers
  refusal     a pattern in the one line with which every node exits
"""

import json
import re
import shutil
import subprocess
from functools import partial
from pathlib import Path

import yaml
from compose_project import Project
from nodes import TOP, until

FILES = Path(__file__).with_name("compose_files")
DEPLOY = TOP / "deploy/compose"
STORE_COMMANDS = """
new="openssl req -x509 -newkey rsa:2048 -nodes"
signed="-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
$new -keyout ca.key -out ca.crt -subj /CN=ca
$new $signed -keyout client.key -out client.crt -subj /CN=client
$new $signed -keyout node.key -out node.crt -subj /CN=node \
    -addext subjectAltName=DNS:localhost,DNS:kafka
echo store-secret > store-password
openssl pkcs12 -export -in node.crt -inkey node.key -out node.p12 -passout file:store-password
keytool -importkeystore -srckeystore node.p12 -srcstorepass store-secret \
    -destkeystore kafka.keystore.jks -deststoretype JKS -deststorepass store-secret
keytool -importcert -noprompt -file ca.crt \
    -keystore kafka.truststore.jks -storetype JKS -storepass store-secret
"""


def kcat(project, settings, *args, input=None):
    line = ["kcat"]
    for name, value in settings.items():
        line += ["-X", f"{name}={project.directory / value if value[:2] == './' else value}"]
    return project.client([*line, *args], input)


def succeeded(done):
    assert done.returncode == 0, f"{done.stdout}{done.stderr}"
    return done.stdout


def metadata(project, client):
    done = kcat(project, client, "-L", "-J")
    return json.loads(done.stdout) if done.returncode == 0 else {"brokers": [], "topics": []}


def await_brokers(project, client, count):
    until(f"{count} brokers serve", lambda: len(metadata(project, client)["brokers"]) == count)


def produce(project, client, topic):
    succeeded(kcat(project, client, "-P", "-t", topic, input=f"a record of {topic}\n"))


def consume(project, client, topic, group):
    """A group also needs the offsets topic, whose replication factor is easily misread."""
    flags = ["-X", "auto.offset.reset=earliest", "-c", "1", "-G", group, topic]
    assert succeeded(kcat(project, client, *flags)) == f"a record of {topic}\n"


def check_serves(project, expected):
    project.up()
    first = expected["clients"][0]
    await_brokers(project, first, expected.get("brokers", 1))
    topics = {one["topic"]: len(one["partitions"]) for one in metadata(project, first)["topics"]}
    assert expected.get("topics", {}).items() <= topics.items(), topics
    for number, client in enumerate(expected["clients"]):
        # The client resolves the names of containers, which a real host does not.
        advertised = [broker["name"] for broker in metadata(project, client)["brokers"]]
        host = client["bootstrap.servers"].split(":")[0]
        if host in ("localhost", "127.0.0.1"):
            assert {address.split(":")[0] for address in advertised} == {host}, advertised
        produce(project, client, f"probe-{number}")
        consume(project, client, f"probe-{number}", "first")
    for client in expected.get("rejected", []):
        assert kcat(project, client, "-L", "-m", "2").returncode != 0, client
    logs = project("logs")
    assert not re.search(r"\w-secret", logs), "a container logged a password"
    assert all(text in logs for text in expected.get("warnings", [])), logs
    if expected.get("persistent"):
        project.stop(*project.nodes)
        project("down")
        # Jobs need not be repeatable, so only the nodes return.
        project.up(with_jobs=False)
        await_brokers(project, first, expected.get("brokers", 1))
        consume(project, first, "probe-0", "second")


def check_refuses(project, pattern):
    project("up", "--pull", "never", "--detach")
    assert len(project.nodes) > 1
    for name in project.nodes:
        assert project.wait(name) == 2
        (line,) = project.logs(name).splitlines()
        assert re.search(pattern, line), line


def foreign_file(name, image, site):
    directory = shutil.copytree(FILES, site.top / "project")
    if ".jks" in (FILES / name).read_text():
        if not shutil.which("keytool"):
            print("    skipped: the compose files with JKS stores need keytool")
            return
        line = ["sh", "-ec", STORE_COMMANDS]
        subprocess.run(line, cwd=directory / "secrets", check=True, capture_output=True)
    subprocess.run(["chmod", "-R", "a+rX", directory], check=True)
    with Project(directory / name, image, site.top) as project:
        expected = project.document["x-test"]
        if "refusal" in expected:
            check_refuses(project, expected["refusal"])
        else:
            check_serves(project, expected)


def single_node(image, site):
    clients = [{"bootstrap.servers": "127.0.0.1:9092"}, {"bootstrap.servers": "weir:9092"}]
    with Project(DEPLOY / "single-node/compose.yaml", image, site.top) as project:
        check_serves(project, {"clients": clients, "persistent": True})
        assert "probe-0" in project("exec", "weir", "weir", "topic", "list")


def check_console(project):
    token = re.search(r"use the token: (\w+)", project.logs("console"))[1]
    curl = ["curl", "--noproxy", "*", "--silent", "http://127.0.0.1:9480/api/topics"]
    assert "needs its token" in succeeded(project.client(curl))
    curl += ["--user", f"anyone:{token}"]
    until("the console lists the topic", lambda: "probe-0" in project.client(curl).stdout)


def check_monitoring(project):
    """Prometheus and Grafana do not run, so this checks what their configuration refers to."""
    mounted = {}
    for name in ("prometheus", "grafana"):
        for volume in project.document["services"][name]["volumes"]:
            source, target = volume.split(":")[:2]
            mounted[target] = project.directory / source
            assert source[0] != "." or mounted[target].exists(), source
    prometheus = yaml.safe_load(mounted["/etc/prometheus/prometheus.yml"].read_text())
    assert all(f"/etc/prometheus/{name}" in mounted for name in prometheus["rule_files"])
    for job in prometheus["scrape_configs"]:
        targets = job["static_configs"][0]["targets"]
        assert [target.split(":")[0] for target in targets] == ["weir-1", "weir-2", "weir-3"]
        urls = [f"http://{target}{job.get('metrics_path', '/metrics')}" for target in targets]
        assert "weir_" in project("exec", "weir-1", "wget", "-qO-", *urls)
    dashboards = yaml.safe_load(
        mounted["/etc/grafana/provisioning/dashboards/weir.yml"].read_text()
    )
    assert f"{dashboards['providers'][0]['options']['path']}/weir.json" in mounted


def three_nodes(image, site):
    client = {"bootstrap.servers": "127.0.0.1:19092,127.0.0.1:29092,127.0.0.1:39092"}
    with Project(DEPLOY / "three-nodes/compose.yaml", image, site.top) as project:
        check_serves(project, {"clients": [client], "brokers": 3})
        check_console(project)
        check_monitoring(project)
        project.stop("weir-1")
        await_brokers(project, client, 2)
        produce(project, client, "probe-0")
        consume(project, client, "probe-0", "second")
        line = ["kafka-topics", "--bootstrap-server", "weir-2:9092", "--describe"]
        found = project("exec", "weir-2", *line, "--under-replicated-partitions")
        assert re.search(r"\tTopic: probe-0\tPartition: 0\t.*\tIsr: [23],[23]\n", found)


SCENARIOS = {
    "single-node": single_node,
    "three-nodes": three_nodes,
} | {file.stem: partial(foreign_file, file.name) for file in sorted(FILES.glob("*.yaml"))}
