"""Upgrades running clusters: from the released charts and programs, and with many new values."""

from helm_chart import CHART
from kubernetes_load import Load
from kubernetes_release import PASSWORDS, SECURE, tls_secret
from nodes import TOP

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


def upgrade_from(release, commit, version, values):
    chart, image = released_chart(release, commit), {"repository": f"weir-{commit}", "tag": version}
    cluster_id = release.prepare().install(SECURE | values | {"image": image}, chart).settle()
    volumes, files = claims(release), release.get("configmap/weir")["data"]
    with Load(release).running(release.client("admin")) as load:
        assert "would lose authentication" in release.refusal({}, "-f", "small.json")
        # The earlier pods need their ConfigMap through any number of stalled upgrades.
        for hours, checks in [("7d", "auto"), ("8d", "auto"), ("9d", True)]:
            stalling = {"settings": {"log.retention.hours": hours}, "checkPods": checks}
            release.upgrade(stalling, "--no-hooks")
            release.until_logged(hours, "weir-2")
        assert release.get("configmap/weir")["data"] == files
        release.kill_container("weir-0")
        load.assert_available()
        release.kubectl("wait", "pod/weir-0", "pod/weir-1", "--for=condition=Ready")
        # The new chart first runs the earlier image, with the complete values of the earlier chart.
        release.upgrade({"settings": {"log.retention.hours": 168}}, "--wait")
        assert release.settle() == cluster_id
        release.upgrade({"image": {"repository": "weir", "tag": ""}}, "--wait")
        assert release.settle() == cluster_id
        assert release.get("configmap/weir")["data"] != files
        release.check("helm", "rollback", "weir", "1", "--wait")
        assert release.settle() == cluster_id
    assert claims(release) == volumes


def release_e4b4a877_upgrades_and_rolls_back(release):
    upgrade_from(release, "e4b4a877", "0.1.0", {})


def release_d3aeaa57_upgrades_and_rolls_back(release):
    external = {"enabled": True, "type": "NodePort", "firstNodePort": 31200}
    values = RACKS | {"balancer": {"enabled": True}, "external": external}
    upgrade_from(release, "d3aeaa57", "0.2.0", values)


def release_a0a89e1b_upgrades_and_rolls_back(release):
    """The pods of this chart carry their files, so the ConfigMap needs no check."""
    image = {"repository": "weir-a0a89e1b", "tag": "0.3.0"}
    values = SECURE | RACKS | {"balancer": {"enabled": True}, "image": image}
    cluster_id = release.prepare().install(values, released_chart(release, "a0a89e1b")).settle()
    volumes = claims(release)
    with Load(release).running(release.client("admin")):
        assert "would lose authentication" in release.refusal({}, "-f", "small.json")
        for values in [{}, {"image": {"repository": "weir", "tag": ""}}]:
            assert release.upgrade(values, "--wait").settle() == cluster_id
        release.check("helm", "rollback", "weir", "1", "--wait")
        assert release.settle() == cluster_id
    assert claims(release) == volumes


def pod_of_d3aeaa57_restarts_after_a_sync_that_prunes(release):
    """Argo CD applies the output of `helm template` in this way."""
    image = {"repository": "weir-d3aeaa57", "tag": "0.2.0"}
    base = {"replicas": 1, "image": image, "updateStrategy": "OnDelete"}

    def sync(chart, values):
        done = release.helm("template", base | values, "-f", "small.json", chart=chart)
        prune = ["--prune", "--selector=app.kubernetes.io/instance=weir"]
        prune += ["--prune-allowlist=core/v1/ConfigMap"]
        release.kubectl("apply", "--validate=false", *prune, "-f", "-", input=done.stdout)

    def wait_for_files():
        script = release.get("configmap/weir")["data"]["start.sh"]
        # A change of the pod makes the kubelet refresh its volumes at once.
        release.kubectl("annotate", "--overwrite", "pod/weir-0", f"script={len(script)}")
        read = ["exec", "weir-0", "--", "cat", "/etc/weir/config/start.sh"]
        release.until("the pod has the new files", lambda: release.kubectl(*read) == script)

    sync(released_chart(release.prepare(), "d3aeaa57"), SECURE)
    cluster_id = release.settle()
    sync(CHART, {})
    wait_for_files()
    start = release.run("kubectl", "exec", "weir-0", "--", "sh", "/etc/weir/config/start.sh")
    assert start.returncode == 2 and "the new values lack it" in start.stderr, start.stderr
    sync(CHART, SECURE)
    wait_for_files()
    release.kill_container("weir-0")
    release.kubectl("delete", "pod/weir-0")
    assert release.settle() == cluster_id


def narrow_role_of_d3aeaa57_upgrades_and_can_enable_the_pod_checks(release):
    image = {"repository": "weir-d3aeaa57", "tag": "0.2.0"}
    values = {"replicas": 1, "image": image, "serviceAccount": {"name": "brokers"}}
    kinds, user = "statefulsets,services,configmaps,secrets,pdb", "--kube-as-user=deployer"
    release.prepare().apply("ServiceAccount", "brokers")
    release.kubectl("create", "role", "chart", "--verb=*", f"--resource={kinds}")
    release.kubectl("create", "rolebinding", "chart", "--role=chart", "--user=deployer")
    chart = released_chart(release, "d3aeaa57")
    cluster_id = release.install(values, chart).settle()
    release.check("helm", "upgrade", "weir", chart, "--reuse-values", user)
    for values in [{"image": {"repository": "weir", "tag": ""}}, {"minReadySeconds": 1}]:
        assert release.upgrade(values, user).settle() == cluster_id
        assert "checkPods=true" in release.run("helm", "get", "notes", "weir").stdout
    release.kubectl("delete", "statefulset/weir", "--cascade=orphan")
    assert release.upgrade({}, user).settle() == cluster_id
    assert "forbidden" in release.refusal({"checkPods": True}, "--reuse-values", user)
    release.follow("Permissions of Helm's user", TOP / "docs/operations/kubernetes.md")
    release.upgrade({"checkPods": True}, user)
    invalid = {"checkPods": "auto", "settings": {"log.retention.hours": "7d"}}
    assert "7d" in release.refusal(invalid, "--reuse-values", user)


def store_keys_of_e4b4a877_move_into_a_secret(release):
    # No store listens at this port, and no topic is tiered.
    store = {"url": "s3://history/weir", "endpoint": "http://127.0.0.1:1"}
    store |= {"access.key.id": "hunter2", "secret.access.key": "hunter2"}
    values = {"replicas": 1, "image": {"repository": "weir-e4b4a877"}}
    values["settings"] = {f"weir.remote.storage.{name}": value for name, value in store.items()}
    release.prepare().install(values, released_chart(release, "e4b4a877")).settle()
    with Load(release).running():
        assert "upgrading.md" in release.refusal({}, "--reuse-values")
        release.shell("printf hunter2 | tee access-key-id secret-access-key")
        release.follow("Secrets in the chart's settings", TOP / "docs/operations/upgrading.md")
        release.settle()
        assert "hunter2" not in str(release.upgrade({}).objects())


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
        assert kinds == {"StatefulSet", "Service", "PodDisruptionBudget", "ConfigMap"}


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
    release_e4b4a877_upgrades_and_rolls_back,
    release_d3aeaa57_upgrades_and_rolls_back,
    release_a0a89e1b_upgrades_and_rolls_back,
    pod_of_d3aeaa57_restarts_after_a_sync_that_prunes,
    narrow_role_of_d3aeaa57_upgrades_and_can_enable_the_pod_checks,
    accepted_values_roll_out_and_back,
    update_is_refused_while_another_pod_is_down,
    store_keys_of_e4b4a877_move_into_a_secret,
]
