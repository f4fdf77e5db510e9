"""Upgrades running clusters: from the chart and the program of the last release, and with many new values."""

from kubernetes_load import Load
from kubernetes_release import PASSWORDS, SECURE, tls_secret
from nodes import LAST_RELEASE, TOP

RSA_SUITE = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
RACKS = {"rack": {"enabled": True}, "serviceAccount": {"create": True}}


def released_chart(release, commit):
    archive = release.top / "chart.tar"
    git = ["git", "-c", "safe.directory=*", "-C", TOP]
    release.check(*git, "archive", "--prefix=old/", "-o", archive, f"{commit}:deploy/helm/weir")
    release.check("tar", "-xf", archive)
    return release.top / "old"


def claims(release):
    return [claim["metadata"]["uid"] for claim in release.get("pvc")["items"]]


def last_release_upgrades_and_rolls_back(release):
    image = {"repository": f"weir-{LAST_RELEASE}", "tag": "released"}
    values = SECURE | RACKS | {"balancer": {"enabled": True}, "image": image}
    cluster_id = release.prepare().install(values, released_chart(release, LAST_RELEASE)).settle()
    volumes = claims(release)
    with Load(release).running(release.client("admin")):
        assert "would lose authentication" in release.refusal({}, "-f", "small.json")
        for values in [{}, {"image": {"repository": "weir", "tag": ""}}]:
            assert release.upgrade(values, "--wait").settle() == cluster_id
        release.check("helm", "rollback", "weir", "1", "--wait")
        assert release.settle() == cluster_id
    assert claims(release) == volumes


def narrow_role_upgrades_without_the_pod_checks_and_can_enable_them(release):
    values = {"replicas": 1, "checkPods": False, "serviceAccount": {"name": "brokers"}}
    kinds, user = "statefulsets,services,secrets,pdb,netpol", "--kube-as-user=deployer"
    release.prepare().apply("ServiceAccount", "brokers")
    release.kubectl("create", "role", "chart", "--verb=*", f"--resource={kinds}")
    release.kubectl("create", "rolebinding", "chart", "--role=chart", "--user=deployer")
    cluster_id = release.install(values).settle()
    assert release.upgrade({"minReadySeconds": 1}, user).settle() == cluster_id
    assert "checkPods=true" in release.run("helm", "get", "notes", "weir").stdout
    release.kubectl("delete", "statefulset/weir", "--cascade=orphan")
    assert release.upgrade({}, user).settle() == cluster_id
    assert "forbidden" in release.refusal({"checkPods": True}, "--reuse-values", user)
    release.follow("Permissions of Helm's user", TOP / "docs/operations/kubernetes.md")
    release.upgrade({"checkPods": True}, user)
    invalid = {"settings": {"log.retention.hours": "7d"}}
    assert "7d" in release.refusal(invalid, "--reuse-values", user)


def accepted_values_roll_out_and_back(release):
    cluster_id = release.prepare().install(SECURE).settle()
    release.secret("extra", {"count": "7"})
    values = RACKS | {
        "external": {"enabled": True, "type": "NodePort", "firstNodePort": 31300},
        "sasl": {"plainUsers": ["app"], "superUsers": ["app"]},
        "podSecurityContext": {"runAsUser": 2000, "runAsGroup": 2000, "fsGroup": 2000},
        "secretSettings": {"num.partitions": {"name": "extra", "key": "count"}},
        "settings": {"ssl.enabled.protocols": "TLSv1.3", "offsets.topic.num.partitions": 5},
    }
    with Load(release).running(release.client("admin")):
        assert release.upgrade(values).settle() == cluster_id
        assert [row["rack"] for row in release.table("cluster", "brokers")] == ["zone-a"] * 3
        assert release.run("kubectl", "exec", "weir-0", "--", "ls", "/var/run/secrets").returncode
        values = {"rack": {"enabled": False}, "serviceAccount": {"create": False}}
        assert release.upgrade(values).settle() == cluster_id
        kinds = {kind for kind, _ in release.upgrade({}).objects()}
        assert kinds == {"StatefulSet", "Service", "PodDisruptionBudget"}


def update_is_refused_while_another_pod_is_down(release):
    release.prepare().install({}).settle()
    values, stray = {"settings": {"num.partitions": 2}}, release.volume(0) / "quorum-of-5"
    with Load(release).running() as load:
        stray.mkdir()
        release.kubectl("delete", "pod/weir-0")
        release.until_logged("belongs to a cluster with controllers=5", "weir-0")
        assert "weir-0 is not ready" in release.refusal(values, "--reuse-values")
        release.upgrade(values | {"updateStrategy": "OnDelete"})
        rolling = {"updateStrategy": "RollingUpdate"}
        assert "weir-0 is not ready" in release.refusal(rolling, "--reuse-values")
        load.assert_available()
        stray.rmdir()
        release.kubectl("delete", "pod/weir-0")
        release.kubectl(
            "wait", "sts/weir", "--for=jsonpath={.status.readyReplicas}=3", "--timeout=4m"
        )
        release.upgrade(rolling).settle()


def credentials_change_only_in_steps_that_the_nodes_survive(release):
    def with_secret(value, name, data):
        release.secret(name, data)
        return {value: {"existingSecret": name}}

    release.prepare().install(SECURE).settle()
    old, new = release.certificates, tls_secret(release.top / "new", release.names)
    unnamed = tls_secret(release.top / "unnamed", [release.names[0].replace("*", "weir-0")])
    bundle = {"ca.crt": old["ca.crt"] + new["ca.crt"] + unnamed["ca.crt"]}
    (release.top / "ca.crt").write_text(bundle["ca.crt"])
    with Load(release).running(release.client("admin")):
        for values, reason in [
            (with_secret("tls", "a", new | {"ca.crt": old["ca.crt"]}), "could not connect"),
            (with_secret("tls", "b", old | {"ca.crt": new["ca.crt"]}), "would not trust"),
            (with_secret("sasl", "c", PASSWORDS | {"admin-password": "x"}), "rejects admin-"),
            ({"settings": {"ssl.cipher.suites": RSA_SUITE}}, "could not connect"),
        ]:
            message = release.refusal(values, "--reuse-values")
            assert reason in message, message
        release.upgrade(with_secret("tls", "both", old | bundle)).settle()
        values = with_secret("tls", "d", unnamed | bundle)
        assert "could not connect to weir-1" in release.refusal(values, "--reuse-values")
        release.upgrade(with_secret("tls", "renewed", new | bundle)).settle()
        release.upgrade(with_secret("tls", "new", new)).settle()
        values = {"settings": {"num.partitions": 2}}
        release.weir("cluster", "remove-controller", "2")
        assert "a quorum of 2" in release.refusal(values, "--reuse-values")
        release.secret("weir-sasl", PASSWORDS | {"node-password": "x"})
        assert "rejects node-password" in release.refusal(values, "--reuse-values")


SCENARIOS = [
    credentials_change_only_in_steps_that_the_nodes_survive,
    last_release_upgrades_and_rolls_back,
    narrow_role_upgrades_without_the_pod_checks_and_can_enable_them,
    accepted_values_roll_out_and_back,
    update_is_refused_while_another_pod_is_down,
]
