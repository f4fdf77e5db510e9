"""What the Helm chart renders and refuses without an API server. kubernetes.py runs it."""

import re

import yaml
from helm_chart import CHART, NAMESPACE, helm, refusal, render
from nodes import TOP

RULES = TOP / "deploy/prometheus/weir-alerts.yml"
TLS, SASL = {"tls": {"existingSecret": "certs"}}, {"sasl": {"existingSecret": "users"}}
SECURE = TLS | {"sasl": {"existingSecret": "users", "plainUsers": ["app"]}}
MONITORED = {"podMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}}
TIERED = {
    "settings": {"weir.remote.storage.url": "s3://history/weir"},
    "objectStore": {"existingSecret": "keys", "caSecret": "store-ca"},
    "serviceAccount": {"create": True, "annotations": {"eks.amazonaws.com/role-arn": "role"}},
}
EXTERNAL = {"external": {"enabled": True, "type": "NodePort"}}
RACKS = {"rack": {"enabled": True}, "serviceAccount": {"create": True}}
VALUE_SETS = [
    {},
    {"replicas": 1},
    {"replicas": 7, "controllers": 5, "antiAffinity": {"mode": "preferred"}},
    TLS,
    SASL,
    SECURE | MONITORED,
    TIERED,
    RACKS,
    {"podSecurityContext": dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"])},
    {
        "fullnameOverride": "kafka",
        "image": {"repository": "registry.example.com:5000/weir", "pullSecrets": ["registry"]},
        "persistence": {"size": "1Ti", "storageClass": "fast"},
        "resources": {"limits": {"cpu": 4, "memory": "8Gi"}},
        "podSecurityContext": {"seccompProfile": {"type": "Localhost", "localhostProfile": "a"}},
        "nodeSelector": {"disk": "nvme"},
        "tolerations": [{"key": "brokers", "operator": "Exists"}],
        "priorityClassName": "high",
        "podLabels": {"team": "data"},
        "podAnnotations": {"owner": "data"},
        "updateStrategy": "OnDelete",
    },
]
REFUSED = [
    ({"replicaCount": 3}, "replicaCount"),
    ({"tls": {"enabled": True}}, "enabled"),
    ({"sasl": {"password": "x"}}, "password"),
    ({"networkPolicy": {"enabled": "no"}}, "enabled"),
    ({"networkPolicy": {"clientPeers": [{"podSelector": {"team": "data"}}]}}, "team"),
    ({"networkPolicy": {"extraIngress": [{}]}}, "extraIngress"),
    ({"replicas": 0}, "replicas"),
    ({"replicas": 2}, "at least 3"),
    ({"replicas": 4, "controllers": 4}, "controllers"),
    ({"replicas": 3, "controllers": 5}, "at least 5"),
    ({"terminationGracePeriodSeconds": 30}, "terminationGracePeriodSeconds"),
    ({"resources": {"limits": {"memory": None}}}, "memory"),
    ({"resources": {"limits": {"memory": "512m"}}}, "memory"),
    ({"resources": {"limits": {"memory": "1G"}}}, "exceeds resources.limits.memory"),
    ({"podSecurityContext": {"runAsUser": 0}}, "runAsUser"),
    ({"podSecurityContext": {"runAsNonRoot": False}}, "runAsNonRoot"),
    ({"podSecurityContext": {"seccompProfile": None}}, "seccompProfile"),
    ({"podSecurityContext": {"seccompProfile": {"type": "Unconfined"}}}, "RuntimeDefault"),
    ({"podSecurityContext": {"seccompProfile": {"type": "Localhost"}}}, "localhostProfile"),
    ({"podAnnotations": {"container.apparmor.security.beta.kubernetes.io/weir": "x"}}, "apparmor"),
    ({"podLabels": {"app.kubernetes.io/name": "other"}}, "app.kubernetes.io/name"),
    ({"fullnameOverride": "a" * 53}, "at most 52"),
    ({"sasl": {"superUsers": ["ops"]}}, "set sasl.existingSecret"),
    ({"sasl": SECURE["sasl"]}, "set tls.existingSecret"),
    (TLS | {"sasl": {"existingSecret": "users", "plainUsers": ["node"]}}, "plainUsers"),
    ({"settings": {"num": {"partitions": 3}}}, "num"),
    ({"settings": {"broker.rack": "a\nnode.id=7"}}, "broker.rack"),
    ({"settings": {"log.retention.ms": 2**63 - 1}}, "log.retention.ms"),
    ({"settings": {"controller.quorum.voters": "0@a:9093"}}, "the chart manages"),
    ({"settings": {"log.dirs": "/tmp"}}, "the chart manages"),
    (TLS | {"settings": {"listener.name.controller.ssl.client.auth": "none"}}, "chart manages"),
    ({"settings": {"ssl.client.auth": "required"}}, "set tls.existingSecret"),
    ({"settings": {"default.replication.factor": 4}}, "exceeds the number of brokers"),
    ({"settings": {"weir.remote.storage.secret.access.key": "hunter2"}}, "is a secret"),
    ({"settings": {"sasl.oauthbearer.client.credentials.client.secret": "hunter2"}}, "is a secret"),
    ({"settings": {"weir.http.proxy": "http://user:hunter2@proxy:3128"}}, "has a password"),
    ({"objectStore": {"existingSecret": "keys"}}, "needs a bucket"),
    (EXTERNAL | TLS, "exposes the brokers"),
    (EXTERNAL | SASL, "exposes the brokers"),
    (SECURE | {"external": {"enabled": True}}, "set external.domain"),
    (SECURE | {"external": EXTERNAL["external"] | {"sourceRanges": ["::/0"]}}, "cannot enforce"),
    ({"rack": {"enabled": True}}, "serviceAccount.create"),
    (RACKS | {"settings": {"broker.rack": "a"}}, "remove that setting"),
    ({"secretSettings": {"log.dirs": {"name": "a", "key": "b"}}}, "the chart manages"),
    ({"secretSettings": {"super.users": {"name": "a", "key": "b"}}}, "the chart manages"),
    ({"env": [{"name": "KAFKA_SUPER_USERS", "value": "User:a"}]}, "would bypass"),
    ({"env": [{"name": "POD_NAME", "value": "a"}]}, "the chart manages"),
    ({"env": [{"name": "AWS_SECRET_ACCESS_KEY", "value": "hunter2"}]}, "secretKeyRef"),
    ({"env": [{"name": "HTTPS_PROXY", "value": "http://a:hunter2@b"}]}, "secretKeyRef"),
    ({"serviceAccount": {"annotations": {"role": "a"}}}, "serviceAccount.create"),
    ({"settings": {"ssl.key.password": "hunter2"}}, "is a secret"),
    ({"settings": {"listener.name.client.plain.sasl.jaas.config": "hunter2"}}, "is a secret"),
]


def pod_of(objects):
    return objects["StatefulSet"]["spec"]["template"]


def every_value_set_renders_matching_objects(_image, _site):
    for values in VALUE_SETS:
        linted = helm("lint", "--strict", CHART, values=values)
        assert linted.returncode == 0, linted.stdout + linted.stderr
        objects = render(values)
        pod, stateful = pod_of(objects), objects["StatefulSet"]["spec"]
        assert stateful["podManagementPolicy"] == "Parallel"
        assert pod["spec"]["enableServiceLinks"] is False
        assert pod["spec"]["terminationGracePeriodSeconds"] == 45
        assert objects["PodDisruptionBudget"]["spec"]["maxUnavailable"] == 1
        assert ("PodMonitor" in objects) == ("podMonitor" in values) and "Secret" not in objects
        ((_, (term,)),) = pod["spec"]["affinity"]["podAntiAffinity"].items()
        selectors = [term.get("podAffinityTerm", term)["labelSelector"]]
        selectors += [one["spec"]["selector"] for one in objects.values() if selects(one)]
        for selector in selectors:
            wanted = selector.get("matchLabels", selector)
            assert wanted and wanted.items() <= pod["metadata"]["labels"].items(), selector
        ports = {port["name"]: port["containerPort"] for port in container_of(pod)["ports"]}
        for port in objects["Service"]["spec"]["ports"] + objects["Headless"]["spec"]["ports"]:
            assert ports[port["targetPort"]] == port["port"]
    version = re.search(r'(?m)^version = "(.+)"', (TOP / "Cargo.toml").read_text())[1]
    assert container_of(pod_of(render({})))["image"] == f"weir:{version}", "update Chart.yaml"


def selects(one):
    return "selector" in one.get("spec", {})


def container_of(pod):
    return pod["spec"]["containers"][0]


def unknown_and_unsafe_values_are_refused(_image, _site):
    for values, expected in REFUSED:
        message = refusal(values)
        assert expected in message and "hunter2" not in message, f"{values}: {message}"
    assert "set fullnameOverride" in refusal({}, release="1st")


def the_store_gets_a_secret_and_a_service_account(_image, _site):
    objects = render(TIERED)
    spec = objects["StatefulSet"]["spec"]["template"]["spec"]
    assert spec["serviceAccountName"] == objects["ServiceAccount"]["metadata"]["name"]
    sources = {one["name"]: one.get("valueFrom") for one in spec["containers"][0]["env"]}
    assert sources["AWS_SECRET_ACCESS_KEY"]["secretKeyRef"]["name"] == "keys"
    assert "ca.file=/etc/weir/store/ca.crt" in str(pod_of(objects)["metadata"]["annotations"])
    existing = render({"serviceAccount": {"name": "brokers"}})
    assert "ServiceAccount" not in existing
    assert existing["StatefulSet"]["spec"]["template"]["spec"]["serviceAccountName"] == "brokers"


def the_balancer_is_no_broker(_image, _site):
    assert "Deployment" not in render({})
    secrets = {"tls": {"existingSecret": "tls"}, "sasl": {"existingSecret": "sasl"}}
    objects = render({"balancer": {"enabled": True, "throttle": "80MB"}} | secrets)
    pod = objects["Deployment"]["spec"]["template"]
    assert container_of(pod)["args"] == ["--replace-after=30m", "--throttle=80MB"]
    assert not objects["Service"]["spec"]["selector"].items() <= pod["metadata"]["labels"].items()


def open_ports(objects, labels):
    """The ports of a node that the policy opens to a pod of the same namespace."""

    def matches(selector):
        terms = selector.get("matchExpressions", [])
        is_listed = all(labels.get(term["key"]) in term["values"] for term in terms)
        return is_listed and selector["matchLabels"].items() <= labels.items()

    policy = objects["NetworkPolicy"]["spec"]
    assert policy["podSelector"]["matchLabels"] == objects["Service"]["spec"]["selector"]
    assert policy["policyTypes"] == ["Ingress"]
    return {
        port["port"]
        for rule in policy["ingress"]
        if "from" not in rule or any(matches(peer["podSelector"]) for peer in rule["from"])
        for port in rule["ports"]
    }


def only_nodes_reach_the_ports_of_nodes(_image, _site):
    objects = render({})
    node, public = pod_of(objects)["metadata"]["labels"], {9092, 9404}
    assert open_ports(objects, node) == public | {9093, 9094}
    assert open_ports(objects, {"weir/repairs": "orders-weir"}) == public | {9093, 9094}
    assert open_ports(objects, {}) == public
    assert open_ports(objects, node | {"app.kubernetes.io/instance": "other"}) == public
    assert open_ports(render(SECURE | EXTERNAL), {}) == public | {9095}
    assert "NetworkPolicy" in render({"networkPolicy": None})
    assert "NetworkPolicy" not in render({"networkPolicy": {"enabled": False}})
    policy = {
        "clientPeers": [{"podSelector": {"matchLabels": {"role": "client"}}}],
        "metricsPeers": [{"podSelector": {"matchLabels": {"role": "monitor"}}}],
        "extraIngress": [{"ports": [{"port": 15090}]}],
    }
    objects = render({"networkPolicy": policy, "balancer": {"enabled": True}})
    balancer = objects["Deployment"]["spec"]["template"]["metadata"]["labels"]
    for labels, ports in [
        ({}, set()),
        ({"role": "client"}, {9092}),
        ({"role": "monitor"}, {9404}),
        (balancer, public),
        (node | {"app.kubernetes.io/name": "weir-check"}, public),
    ]:
        assert open_ports(objects, labels) == ports | {15090}, labels


def metrics_with_acls_are_private_until_a_value_exposes_them(_image, _site):
    exposed = {"metrics": {"exposeNames": True}}
    for values in [{}, TLS, SASL, SASL | MONITORED, SASL | exposed]:
        names = [one["name"] for one in container_of(pod_of(render(values)))["env"]]
        assert ("METRICS_ARE_PRIVATE" in names) == (values == SASL), values


def an_upgrade_cannot_change_the_quorum(_image, _site):
    three, five = (render({"replicas": count})["StatefulSet"] for count in [3, 5])
    assert three["spec"] | {"replicas": 5} == five["spec"], "a new broker restarts the other pods"
    for values in [{"replicas": 1}, {"replicas": 5, "controllers": 5}]:
        other = render(values)
        assert other["StatefulSet"]["spec"]["selector"] != five["spec"]["selector"]
    assert render({"settings": {"num.partitions": None}})["StatefulSet"] == three
    changed = render({"settings": {"num.partitions": 2}})
    assert pod_of(changed)["metadata"] != three["spec"]["template"]["metadata"]


def the_rules_are_the_shipped_rules(_image, _site):
    packaged = CHART / "files" / RULES.name
    assert packaged.read_bytes() == RULES.read_bytes(), f"run: cp {RULES} {packaged}"


def monitoring_has_the_rules_and_their_labels(_image, _site):
    objects = render(MONITORED)
    assert objects["PrometheusRule"]["spec"] == yaml.safe_load(RULES.read_text())
    labels = {
        endpoint["path"]: {r["targetLabel"]: r.get("replacement") for r in endpoint["relabelings"]}
        for endpoint in objects["PodMonitor"]["spec"]["podMetricsEndpoints"]
    }
    common = {"job": f"weir/{NAMESPACE}/orders", "instance": None}
    assert labels == {"/metrics": common, "/metrics/groups": common | {"page": "groups"}}
    linked = render({"prometheusRule": {"enabled": True, "runbookBaseUrl": "https://a.example/"}})
    for group in linked["PrometheusRule"]["spec"]["groups"]:
        for rule in group["rules"]:
            assert rule["annotations"]["runbook_url"].startswith("https://a.example/docs/")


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


SCENARIOS = {}
WITHOUT_ENGINE = [
    the_rules_are_the_shipped_rules,
    every_value_set_renders_matching_objects,
    each_broker_gets_a_load_balancer_with_its_name,
    unknown_and_unsafe_values_are_refused,
    the_store_gets_a_secret_and_a_service_account,
    the_balancer_is_no_broker,
    only_nodes_reach_the_ports_of_nodes,
    metrics_with_acls_are_private_until_a_value_exposes_them,
    an_upgrade_cannot_change_the_quorum,
    monitoring_has_the_rules_and_their_labels,
]
