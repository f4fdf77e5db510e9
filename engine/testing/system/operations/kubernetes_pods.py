"""The chart's pods: their listeners, Secrets, settings and volumes, and their return after a failure."""

import socket
import ssl

from confluent_kafka.admin import AdminClient
from dataset import client
from helm_chart import render
from image_helm import VALUE_SETS
from kubernetes_load import Load, assert_rejected
from kubernetes_release import NODE_ADDRESS, PASSWORDS, SECURE, tls_secret

NODE_PORTS = [9093, 9094]


def host(release, ordinal):
    return f"weir-{ordinal}.weir-headless.{release.domain}"


def every_value_set_meets_the_restricted_standard(release):
    release.prepare()
    release.kubectl("wait", "serviceaccount/default", "--for=create")
    for values in VALUE_SETS:
        objects = render(values | {"balancer": {"enabled": True}, "priorityClassName": ""})
        for kind in ["StatefulSet", "Deployment"]:
            spec = objects[kind]["spec"]["template"]["spec"]
            release.assert_admitted(spec | {"serviceAccountName": "default"})
    control = release.run("kubectl", "run", "control", "--image=weir", "--dry-run=server")
    assert "violates PodSecurity" in control.stderr


def external_clients_survive_lost_pods_and_see_no_secret(release):
    values = SECURE | {"external": {"enabled": True, "type": "NodePort"}}
    values["sasl"] = SECURE["sasl"] | {"plainUsers": ["app"]}
    cluster_id = release.prepare().install(values).settle()
    release.weir("acl", "allow", "User:app", "all", "--topic", "orders", "--group", "*")
    release.weir("topic", "create", "hidden")
    release.bootstrap, app = f"{NODE_ADDRESS}:31091", release.client("app", "PLAIN")
    with Load(release).running(app):
        metadata = AdminClient(client(release.bootstrap) | app).list_topics(timeout=60)
        advertised = {one.id: (one.host, one.port) for one in metadata.brokers.values()}
        assert advertised == {n: (NODE_ADDRESS, 31090 + n) for n in range(3)}
        assert list(metadata.topics) == ["orders"]
        assert_rejected(release.bootstrap, app | {"sasl.password": "x"}, "wrong user or password")
        for port in NODE_PORTS:
            assert_rejected(f"{host(release, 0)}:{port}", app, "Unsupported SASL mechanism")
        for pods in [["weir-1"], ["--all", "--now"]]:
            release.kubectl("delete", "pod", *pods)
            assert release.settle() == cluster_id
    exposed = release.shell("""helm get all weir; kubectl get pods -o yaml; kubectl logs weir-0
        kubectl exec weir-0 -- cat /proc/1/cmdline /proc/1/environ""")
    for secret in [*PASSWORDS.values(), release.certificates["tls.key"].splitlines()[1]]:
        assert secret not in exposed


def nodes_with_only_tls_require_certificates_and_reload_them(release):
    def have_new_certificate():
        context = ssl.create_default_context(cafile=release.top / "ca.crt")
        try:
            for name in [host(release, ordinal) for ordinal in range(3)]:
                with socket.create_connection((name, 9092)) as connection:
                    context.wrap_socket(connection, server_hostname=name).close()
        except ssl.SSLError:
            return False
        return True

    release.prepare().install({"tls": SECURE["tls"]}).settle()
    load = Load(release)
    with load.running(release.client()):
        for port in NODE_PORTS:
            assert_rejected(f"{host(release, 0)}:{port}", release.client(), "certificate required")
    release.secret("weir-tls", tls_secret(release.top, release.names))
    release.until("every node has the new certificate", have_new_certificate)
    with load.running(release.client()):
        release.kubectl("delete", "pod/weir-1")
        release.settle()


def single_pod_obeys_its_values_and_keeps_its_tail(release):
    settings = {"log.retention.bytes": 10**12, "log.cleaner.min.cleanable.ratio": 0.25}
    settings |= {"delete.topic.enable": False, "broker.rack": "a\\b: #1"}
    values = {"replicas": 1, "secretMounts": ["extra"], "env": [{"name": "TZ", "value": "UTC"}]}
    values["secretSettings"] = {"num.partitions": {"name": "extra", "key": "count"}}
    release.prepare().secret("extra", {"count": "7"})
    release.install(values | {"settings": settings}).settle()
    actual = {
        row["name"]: row["value"] for row in release.table("config", "describe", "broker", "0")
    }
    for name, value in (settings | {"num.partitions": 7}).items():
        assert actual[name] == str(value).lower(), name
    in_pod = ["exec", "weir-0", "--", "sh", "-c"]
    assert release.kubectl(*in_pod, "cat /etc/weir/secrets/extra/count; echo $TZ") == "7UTC\n"
    assert "quorum-of-1" in release.weir("doctor", "--timeout", "60s")
    release.weir("topic", "create", "orders")
    release.weir("produce", "orders", "--acks", "1", input="first\n")
    assert release.kubectl(*in_pod, "find /var/lib/kafka/tail -type f"), "the tail is not shared"
    monitor = render({"podMonitor": {"enabled": True}})["PodMonitor"]
    for endpoint in monitor["spec"]["podMetricsEndpoints"]:
        page = f"wget -qO- http://{host(release, 0)}:9404{endpoint['path']}"
        assert "# TYPE weir_" in release.kubectl(*in_pod, page)
    release.kill_container("weir-0")
    assert release.weir("consume", "orders") == "first\n"


def pod_refuses_a_missing_role_a_wrong_password_and_a_foreign_volume(release):
    values = {"replicas": 1, "sasl": SECURE["sasl"], "serviceAccount": {"create": True}}
    release.prepare().install(values | {"rack": {"enabled": True, "createClusterRole": False}})
    release.until_logged("needs a ClusterRole", "weir-0", "--container=rack")
    (foreign := release.volume(0) / "meta.properties").touch()
    release.upgrade({"rack": {"enabled": False}})
    release.until_logged("use an empty volume", "weir-0")
    for password in ["", "hunter2\n", 'hunter2"', "hunter2\\"]:
        release.secret("weir-sasl", PASSWORDS | {"admin-password": password})
        release.kubectl("delete", "pod/weir-0")
        foreign.unlink(missing_ok=True)
        release.until_logged("admin-password in the SASL Secret", "weir-0")
        assert "hunter2" not in release.run("kubectl", "logs", "weir-0").stdout
    assert [path.name for path in foreign.parent.iterdir()] == ["lost+found"]


SCENARIOS = [
    external_clients_survive_lost_pods_and_see_no_secret,
    nodes_with_only_tls_require_certificates_and_reload_them,
    single_pod_obeys_its_values_and_keeps_its_tail,
    pod_refuses_a_missing_role_a_wrong_password_and_a_foreign_volume,
    every_value_set_meets_the_restricted_standard,
]
