"""The Helm chart's external listener, racks, Secrets and variables."""

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from container_network import GATEWAY
from helm_chart import render
from helm_release import Release, tls_secret
from image_helm import CERTIFIED_NAMES, EXTERNAL, PASSWORDS, RACKS, SECURE, assert_one_cluster

ZONE = "topology.kubernetes.io/zone"


def external_clients_reach_each_broker_through_its_node_port(image, site):
    certificates = tls_secret(site.top / "tls", [*CERTIFIED_NAMES, "127.0.0.1"])
    secrets = {"certs": certificates, "users": PASSWORDS}
    with Release(image, site, SECURE | EXTERNAL, secrets) as release:
        for ordinal in range(3):
            release.create(ordinal)
        assert_one_cluster(release)
        release.weir("topic", "create", "orders")
        release.weir("acl", "allow", "User:app", "all", "--topic", "orders")
        client = {"security.protocol": "SASL_SSL", "ssl.ca.location": site.top / "tls/ca.crt"}
        client |= {"sasl.mechanisms": "PLAIN", "sasl.username": "app"}
        client |= {"sasl.password": PASSWORDS["app-password"]}
        options = {"client": client, "server": "127.0.0.1:31091"}
        brokers = json.loads(release.kcat("-L", "-J", **options).stdout)["brokers"]
        advertised = {broker["id"]: broker["name"] for broker in brokers}
        assert advertised == {ordinal: f"127.0.0.1:{31090 + ordinal}" for ordinal in range(3)}
        assert release.kcat("-P", "-t", "orders", input="first", **options).returncode == 0
        assert release.kcat("-C", "-t", "orders", "-e", "-q", **options).stdout == "first\n"
        client["sasl.password"] = "wrong"
        assert release.kcat("-L", "-m", "2", **options).returncode != 0


def each_broker_gets_a_load_balancer_with_its_name(_image, _site):
    external = {"enabled": True, "domain": "example.com", "sourceRanges": ["192.0.2.0/24"]}
    objects = render(SECURE | {"external": external}, "weir")
    for pod in ["weir-0", "weir-1", "weir-2"]:
        service = objects[f"{pod}-ext"]
        assert list(service["metadata"]["annotations"].values()) == [f"{pod}.example.com"]
        assert service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"] == pod
        assert service["spec"]["loadBalancerSourceRanges"] == ["192.0.2.0/24"]
    variables = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {"name": "EXTERNAL_HOST", "value": "$(POD_NAME).example.com"} in variables
    assert {"name": "EXTERNAL_PORT", "value": "9095"} in variables
    assert "ClusterRole" not in render(
        RACKS | {"rack": {"enabled": True, "createClusterRole": False}}
    )


def serve_nodes(directory, labels):
    """Plays the API server, which has the labels of each node. Returns its CA and its port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            node = self.path.removeprefix("/api/v1/nodes/")
            self.send_response(200 if self.headers["Authorization"] == "Bearer t0ken" else 403)
            self.end_headers()
            self.wfile.write(json.dumps({"metadata": {"labels": labels[node]}}).encode())

        def log_message(self, *_):
            pass

    ca, context = (
        tls_secret(directory, [GATEWAY])["ca.crt"],
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
    server = HTTPServer((GATEWAY, 0), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return ca, server.server_port


def racks_come_from_the_zones_of_the_nodes(image, site):
    labels = {"node-0": {ZONE: "a"}, "node-1": {ZONE: "b"}, "node-2": {}}
    with Release(image, site, RACKS) as release:
        ca, port = serve_nodes(site.top / "api", labels)
        release.injected = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": port}
        release.account = {"ca.crt": ca, "token": "other"}
        assert "needs a ClusterRole" in release.create(0).logs()
        release.account["token"] = "t0ken"
        assert "no such label" in release.create(2).logs()
        labels["node-2"] = {ZONE: "c"}
        for ordinal in range(3):
            release.create(ordinal)
        assert_one_cluster(release)
        assert [row["rack"] for row in release.table("cluster", "brokers")] == ["a", "b", "c"]
        assert release.pods[0].exec(["ls", "/var/run/secrets"]).returncode != 0
        (subject,) = release.objects["ClusterRoleBinding"]["subjects"]
        assert subject["name"] == release.spec["serviceAccountName"]


def secrets_and_variables_reach_the_broker(image, site):
    values = {"replicas": 1, "secretMounts": ["extra"], "env": [{"name": "TZ", "value": "UTC"}]}
    values["secretSettings"] = {"num.partitions": {"name": "extra", "key": "count"}}
    with Release(image, site, values, {"extra": {"count": "7"}}) as release:
        pod = release.create(0)
        assert_one_cluster(release, voters=1)
        release.weir("topic", "create", "orders")
        assert len(release.table("cluster", "partitions", "orders")) == 7
        assert (
            pod.exec(["sh", "-c", "cat /etc/weir/secrets/extra/count; echo $TZ"]).stdout == "7UTC\n"
        )
        report = pod.exec(["weir", "doctor", "--timeout", "60s"])
        assert report.returncode == 0 and "quorum-of-1" in report.stdout, report.stdout


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in [
        external_clients_reach_each_broker_through_its_node_port,
        racks_come_from_the_zones_of_the_nodes,
        secrets_and_variables_reach_the_broker,
    ]
}
WITHOUT_ENGINE = [each_broker_gets_a_load_balancer_with_its_name]
