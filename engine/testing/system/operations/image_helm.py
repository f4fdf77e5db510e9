"""The Helm chart: what it renders and refuses, and the clusters that its pods form."""

import copy
import functools
import re
import shutil
from pathlib import Path

import yaml
from helm_chart import CHART, NAMESPACE, broken_controls, helm, refusal, render
from helm_release import DOMAIN, Release, tls_secret
from nodes import TOP, until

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
CERTIFIED_NAMES = [f"*.weir-headless.{DOMAIN}", f"weir.{DOMAIN}"]
NODE_PORTS = [9093, 9094]
PASSWORDS = {
    "node-password": "n0de, with]=${x:y};",
    "admin-password": "adm1n 'ü' $(id),]",
    "app-password": "app-s3cret;#",
}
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
    ({"replicas": 0}, "replicas"),
    ({"replicas": 2}, "at least 3"),
    ({"replicas": 4, "controllers": 4}, "controllers"),
    ({"replicas": 3, "controllers": 5}, "at least 5"),
    ({"terminationGracePeriodSeconds": 30}, "terminationGracePeriodSeconds"),
    ({"resources": {"limits": {"memory": None}}}, "memory"),
    ({"resources": {"limits": {"memory": "512m"}}}, "memory"),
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


def every_value_set_renders_a_restricted_pod(_image, _site):
    for values in VALUE_SETS:
        linted = helm("lint", "--strict", CHART, values=values)
        assert linted.returncode == 0, linted.stdout + linted.stderr
        objects = render(values)
        pod, stateful = pod_of(objects), objects["StatefulSet"]["spec"]
        assert broken_controls(pod) == set(), values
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


def the_restricted_check_finds_each_violation(_image, _site):
    own, shared = "containers.0.securityContext", "securityContext"
    good = pod_of(render({}))
    for control, path, change in [
        ("HostProcess", shared, {"windowsOptions": {"hostProcess": True}}),
        ("Host Namespaces", "", {"hostIPC": True}),
        ("Privileged Containers", own, {"privileged": True}),
        ("HostPath Volumes", "volumes.0", {"hostPath": {}}),
        ("Host Ports", "containers.0.ports.0", {"hostPort": 9092}),
        ("Host Probes", "containers.0.livenessProbe.httpGet", {"host": "other"}),
        ("AppArmor", own, {"appArmorProfile": {"type": "Unconfined"}}),
        ("SELinux", shared, {"seLinuxOptions": {"type": "spc_t"}}),
        ("/proc Mount Type", own, {"procMount": "Unmasked"}),
        ("Sysctls", shared, {"sysctls": [{"name": "kernel.msgmax"}]}),
        ("Volume Types", "volumes.0", {"nfs": {}}),
        ("Privilege Escalation", own, {"allowPrivilegeEscalation": None}),
        ("Running as Non-root", shared, {"runAsNonRoot": None}),
        ("Running as Non-root user", own, {"runAsUser": 0}),
        ("Seccomp", shared, {"seccompProfile": {}}),
        ("Capabilities", f"{own}.capabilities", {"add": ["SYS_NICE"]}),
    ]:
        pod = copy.deepcopy(good)
        part = pod["spec"]
        for step in filter(None, path.split(".")):
            part = part[int(step) if step.isdigit() else step]
        part.update(change)
        assert control in broken_controls(pod), control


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
    assert "ca.file=/etc/weir/store/ca.crt" in "".join(objects["ConfigMap"]["data"].values())
    existing = render({"serviceAccount": {"name": "brokers"}})
    assert "ServiceAccount" not in existing
    assert existing["StatefulSet"]["spec"]["template"]["spec"]["serviceAccountName"] == "brokers"


def the_balancer_is_restricted_and_is_no_broker(_image, _site):
    assert "Deployment" not in render({})
    secrets = {"tls": {"existingSecret": "tls"}, "sasl": {"existingSecret": "sasl"}}
    objects = render({"balancer": {"enabled": True, "throttle": "80MB"}} | secrets)
    pod = objects["Deployment"]["spec"]["template"]
    assert not broken_controls(pod)
    assert container_of(pod)["args"] == ["--replace-after=30m", "--throttle=80MB"]
    assert not objects["Service"]["spec"]["selector"].items() <= pod["metadata"]["labels"].items()


def an_upgrade_cannot_change_the_quorum(_image, site):
    three, five = (render({"replicas": count})["StatefulSet"] for count in [3, 5])
    assert three["spec"] | {"replicas": 5} == five["spec"], "a new broker restarts the other pods"
    for values in [{"replicas": 1}, {"replicas": 5, "controllers": 5}]:
        other = render(values)
        assert other["StatefulSet"]["spec"]["selector"] != five["spec"]["selector"]
        assert other["ConfigMap"] == render({})["ConfigMap"]
    changed = render({"settings": {"num.partitions": 2}})
    assert pod_of(changed)["metadata"] != three["spec"]["template"]["metadata"]

    # In this copy of the chart, a file stands in for the response of the API server.
    chart = shutil.copytree(CHART, site.top / "chart")
    (chart / "installed.yaml").write_text(yaml.safe_dump(five))
    checks = chart / "templates/_checks.tpl"
    reading = ':= .Files.Get "installed.yaml" | fromYaml -}}'
    text, count = re.subn(r":= lookup .*", reading, checks.read_text())
    assert count == 1
    checks.write_text(text)
    for values in [{"replicas": 1, "brokersAreDrained": True}, {"replicas": 5, "controllers": 5}]:
        assert "the installed cluster has controllers=3" in refusal(values, chart=chart)
    assert "drain each" in refusal({"replicas": 4}, chart=chart)
    for values in [{"replicas": 4, "brokersAreDrained": True}, {"replicas": 5}, {"replicas": 6}]:
        assert render(values, chart=chart)["StatefulSet"]["spec"]["replicas"] == values["replicas"]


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


def describe(release, ordinal=0):
    rows = release.table("cluster", "describe", ordinal=ordinal)
    return {row["name"]: row["value"] for row in rows}


def assert_one_cluster(release, voters=3):
    """Every pod reports the same cluster, with every pod as a broker. Returns the cluster id."""
    release.until_ready()
    expected = {(ordinal, f"{release.host(ordinal)}:9092") for ordinal in release.pods}

    def lists_all(ordinal):
        rows = release.table("cluster", "brokers", ordinal=ordinal)
        return {(r["broker"], r["address"]) for r in rows if r["state"] == "serves"} == expected

    until("every pod lists every broker", lambda: all(map(lists_all, release.pods)))
    views = [describe(release, ordinal) for ordinal in release.pods]
    (cluster_id,) = {view["cluster id"] for view in views}
    assert all(sorted(view["controllers"]) == list(range(voters)) for view in views), views
    return cluster_id


def until_replicated(release):
    until(
        "every replica is in sync",
        lambda: release.table("cluster", "partitions", "--under-replicated") == [],
    )


def pass_a_record(release, record, earlier=(), client=None):
    """Produces with kcat, and reads the topic from its start in a new group."""
    produced = release.kcat("-P", "-t", "orders", "-X", "acks=all", client=client, input=record)
    assert produced.returncode == 0, produced.stderr
    group = ["-G", f"readers-{record}", "-X", "auto.offset.reset=earliest", "-e", "-q", "orders"]
    consumed = release.kcat(*group, client=client)
    assert sorted(consumed.stdout.split()) == sorted([*earlier, record]), consumed


def start_in_order(release, order):
    """A pod without its peers is alive and not ready, and their names do not resolve."""
    for ordinal in order[:-1]:
        release.create(ordinal).wait_for_log("not registered yet")
        assert release.passes(ordinal, "startupProbe") and release.passes(ordinal, "livenessProbe")
        assert not release.passes(ordinal, "readinessProbe")
    release.create(order[-1])


def replace_pods(release, client=None):
    """Each pod returns with a new address: after a deletion, after a crash, and all at once."""
    cluster_id, records = assert_one_cluster(release), []
    leader = describe(release)["active controller"]
    for ordinals, is_graceful in [
        ([(leader + 1) % 3], True),
        ([leader], False),
        ([2, 0, 1], False),
    ]:
        pass_a_record(release, f"r{len(records)}", records, client)
        records.append(f"r{len(records)}")
        addresses = {pod.ip for pod in release.pods.values()}
        for ordinal in ordinals:
            release.delete(ordinal, is_graceful)
        assert not addresses & {release.create(ordinal).ip for ordinal in ordinals}
        assert assert_one_cluster(release) == cluster_id
        until_replicated(release)
    pass_a_record(release, "last", records, client)


def three_pods_form_one_cluster_in_any_order(image, site):
    for order in [(0, 1, 2), (2, 1, 0), (1, 2, 0)]:
        with Release(image, site, {}) as release:
            start_in_order(release, order)
            assert_one_cluster(release)
            pass_a_record(release, "first")
            (partition,) = release.table("cluster", "partitions")[-1:]
            assert sorted(partition["replicas"]) == [0, 1, 2]


def pods_start_before_any_name_resolves_and_change_address(image, site):
    with Release(image, site, MONITORED) as release:
        release.cached = dict.fromkeys(range(3))
        for pod in [release.create(ordinal) for ordinal in range(3)]:
            pod.wait_for_log("not registered yet")
        release.cached = {}
        release.update_dns()
        replace_pods(release)
        for endpoint in release.objects["PodMonitor"]["spec"]["podMetricsEndpoints"]:
            assert "# TYPE weir_" in release.get(0, endpoint["port"], endpoint["path"])


def pods_rejoin_after_stale_names(image, site):
    """A DNS cache keeps the address of a deleted pod for a while, and nothing responds there."""
    with Release(image, site, {}) as release:
        addresses = [release.create(ordinal).ip for ordinal in range(3)]
        cluster_id = assert_one_cluster(release)
        pass_a_record(release, "first")
        for ordinal in range(3):
            release.delete(ordinal, is_graceful=False)
        release.cached = dict(enumerate(addresses))
        for pod in [release.create(ordinal) for ordinal in range(3)]:
            pod.wait_for_log("not registered yet")
        release.cached = {}
        release.update_dns()
        assert assert_one_cluster(release) == cluster_id
        pass_a_record(release, "second", ["first"])


def secrets_of(site):
    return {"certs": tls_secret(site.top / "tls", CERTIFIED_NAMES), "users": PASSWORDS}


def assert_secrets_stay_in_their_files(release):
    texts = [str(release.objects)]
    for pod in release.pods.values():
        texts += [Path(f"/proc/{pod.pid}/{file}").read_text() for file in ["cmdline", "environ"]]
        texts.append(pod.logs())
    for secret in [*PASSWORDS.values(), release.secrets["certs"]["tls.key"].splitlines()[1]]:
        assert not any(secret in text for text in texts)


def assert_rejected(release, port, client, reason):
    def is_rejected():
        done = release.kcat("-L", "-m", "2", client=client, server=f"{release.host(0)}:{port}")
        assert done.returncode != 0, f"port {port} serves this client: {done.stdout}"
        return reason in done.stderr

    until(f"port {port} reports: {reason}", is_rejected)


def three_pods_with_tls_and_sasl(image, site):
    with Release(image, site, SECURE, secrets_of(site)) as release:
        start_in_order(release, (2, 0, 1))
        assert_one_cluster(release)
        tls = {"security.protocol": "SSL", "ssl.ca.location": site.top / "tls/ca.crt"}
        app = tls | {"security.protocol": "SASL_SSL", "sasl.mechanisms": "PLAIN"}
        app |= {"sasl.username": "app", "sasl.password": PASSWORDS["app-password"]}
        release.weir("topic", "create", "orders")
        denied = release.kcat("-P", "-t", "orders", client=app, input="denied")
        assert "Topic authorization failed" in denied.stderr, denied
        release.weir("acl", "allow", "User:app", "all", "--topic", "orders", "--group", "*")
        assert_rejected(release, 9092, app | {"sasl.password": "x"}, "wrong user or password")
        for port in NODE_PORTS:
            assert_rejected(release, port, app, "Unsupported SASL mechanism")
        replace_pods(release, app)
        assert_secrets_stay_in_their_files(release)


def with_only_tls_nodes_use_certificates_and_reload_them(image, site):
    with Release(image, site, TLS, secrets_of(site)) as release:
        for ordinal in range(3):
            release.create(ordinal)
        assert_one_cluster(release)
        client = {"security.protocol": "SSL", "ssl.ca.location": site.top / "tls/ca.crt"}
        pass_a_record(release, "first", client=client)
        for port in NODE_PORTS:
            assert_rejected(release, port, client, "certificate required")

        # A client that trusts only the new CA can connect once the nodes have reloaded the Secret.
        release.update_secret("certs", tls_secret(site.top / "renewed", CERTIFIED_NAMES))
        client["ssl.ca.location"] = site.top / "renewed/ca.crt"
        for server in [f"{release.host(ordinal)}:9092" for ordinal in release.pods]:
            listing = functools.partial(release.kcat, "-L", client=client, server=server)
            until(f"{server} has the new certificate", lambda run=listing: run().returncode == 0)
        release.delete(1)
        release.create(1)
        assert_one_cluster(release)
        pass_a_record(release, "second", ["first"], client)


def brokers_are_added_and_drained(image, site):
    with Release(image, site, SASL, {"users": PASSWORDS}) as release:
        for ordinal in range(3):
            release.create(ordinal)
        cluster_id = assert_one_cluster(release)
        release.weir("topic", "create", "orders", "--partitions", "4")
        release.weir("produce", "orders", input="first\n")
        release.upgrade(SASL | {"replicas": 4})
        release.create(3)
        assert assert_one_cluster(release, voters=3) == cluster_id
        release.weir("cluster", "balance", "--execute")
        assert any(3 in row["replicas"] for row in release.table("cluster", "partitions"))
        release.weir("cluster", "balance", "--without", "3", "--execute")
        release.delete(3)
        release.weir("cluster", "unregister", "3")
        assert assert_one_cluster(release) == cluster_id
        assert release.weir("consume", "orders") == "first\n"


def one_pod_obeys_settings_and_keeps_its_tail(image, site):
    settings = {"log.retention.bytes": 10**12, "log.cleaner.min.cleanable.ratio": 0.25}
    settings |= {"delete.topic.enable": False, "broker.rack": "a\\b: #1"}
    with Release(image, site, {"replicas": 1, "settings": settings}) as release:
        pod = release.create(0)
        assert_one_cluster(release, voters=1)
        described = release.table("config", "describe", "broker", "0")
        actual = {row["name"]: row["value"] for row in described}
        for name, value in settings.items():
            assert actual[name] == str(value).lower(), name
        assert release.kcat("-P", "-t", "orders", "-X", "acks=1", input="first").returncode == 0
        assert any(path.is_file() for path in release.memory.rglob("*")), "the tail is not shared"
        pod.kill()
        pod.start()
        release.until_ready()
        pass_a_record(release, "second", ["first"])


def assert_refuses(release, text):
    before, pod = sorted(release.claim(0).rglob("*")), release.create(0)
    assert pod.wait() == 2
    (line,) = pod.logs().splitlines()
    assert text in line, line
    assert sorted(release.claim(0).rglob("*")) == before
    release.delete(0)
    return line


def a_pod_refuses_a_wrong_volume_or_password(image, site):
    with Release(image, site, SASL | {"replicas": 1}) as release:
        for password in ["", "hunter2\n", 'hunter2"', "hunter2\\"]:
            release.secrets["users"] = PASSWORDS | {"admin-password": password}
            assert "hunter2" not in assert_refuses(release, "admin-password in the SASL Secret")
        release.secrets["users"] = PASSWORDS
        (release.claim(0) / "meta.properties").touch()
        assert_refuses(release, "use an empty volume")
        (release.claim(0) / "meta.properties").unlink()
        release.create(0)
        assert_one_cluster(release, voters=1)
        release.delete(0)
        release.upgrade(SASL | {"replicas": 3})
        assert_refuses(release, "belongs to a cluster with controllers=1")


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in [
        three_pods_with_tls_and_sasl,
        pods_start_before_any_name_resolves_and_change_address,
        three_pods_form_one_cluster_in_any_order,
        pods_rejoin_after_stale_names,
        with_only_tls_nodes_use_certificates_and_reload_them,
        brokers_are_added_and_drained,
        one_pod_obeys_settings_and_keeps_its_tail,
        a_pod_refuses_a_wrong_volume_or_password,
    ]
}
WITHOUT_ENGINE = [
    the_rules_are_the_shipped_rules,
    every_value_set_renders_a_restricted_pod,
    the_restricted_check_finds_each_violation,
    unknown_and_unsafe_values_are_refused,
    the_store_gets_a_secret_and_a_service_account,
    the_balancer_is_restricted_and_is_no_broker,
    an_upgrade_cannot_change_the_quorum,
    monitoring_has_the_rules_and_their_labels,
]
