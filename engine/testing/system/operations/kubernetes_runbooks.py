"""Runs the commands of docs/operations/kubernetes.md as they are written, under load."""

from pathlib import Path

from kubernetes_load import Load, assert_rejected
from kubernetes_release import MANUAL, SECURE, is_ready, sections
from nodes import TOP


def every_section_with_commands_has_a_scenario(_release):
    source = "".join(path.read_text() for path in Path(__file__).parent.glob("kubernetes_*.py"))
    assert [heading for heading in sections(MANUAL) if f'"{heading}"' not in source] == []


def replicas_on(release, broker):
    return sum(broker in row["replicas"] for row in release.table("cluster", "partitions"))


def drain(release):
    """The only node is cordoned, so the evicted pod stays pending, and the budget keeps the others."""
    evict, uncordon = sections(MANUAL)["Drain a Kubernetes node"][0].splitlines()
    done = release.run(*evict.split(), f"--pod-selector=test={release.namespace}", "--timeout=10s")
    ready = list(map(is_ready, release.get("pods")["items"]))
    release.shell(uncordon)
    assert "disruption budget" in done.stderr and sum(ready) == 2, (done, ready)


def maintenance_keeps_every_record(release):
    release.follow("Install")
    cluster_id = release.settle()
    with Load(release).running() as load:
        for heading in [
            "Change values",
            "Restart the pods",
            "Replace a volume",
            "Resize the volumes",
            "Stop the cluster for a backup",
            "Work on the volume of a stopped node",
            "Add a pod",
        ]:
            release.follow(heading)
            assert release.settle() == cluster_id, heading
            load.assert_available()
        assert replicas_on(release, 3)
        undrained = release.refusal({"replicas": 3, "brokersAreDrained": True}, "--reuse-values")
        assert "broker 3 still has replicas" in undrained, undrained
        release.follow("Remove the last broker")
        assert release.settle() == cluster_id
        assert [row["broker"] for row in release.table("cluster", "brokers")] == [0, 1, 2]
        drain(release)
        release.settle()


def balancer_follows_a_new_admin_password(release):
    def balancer():
        (pod,) = release.get("pods", "--selector=app.kubernetes.io/name=weir-balancer")["items"]
        return pod

    (release.top / "alice-password").write_text("alice's")
    release.follow("TLS and SASL")
    release.weir("acl", "allow", "User:alice", "read", "--topic", "orders", "--group", "reader")
    with Load(release).running(release.client("alice")):
        release.upgrade({"balancer": {"enabled": True}}, "--wait")
        *in_cluster, pipe, patch = sections(MANUAL)["Change the admin password"][0].splitlines()
        release.shell("\n".join(in_cluster))
        # New pods end the connections that authenticated with the earlier password.
        release.upgrade({"replicas": 4, "settings": {"num.partitions": 2}})
        release.until("the balancer's probe fails", lambda: not is_ready(balancer()))
        release.shell(pipe + patch)
        release.until("the balancer's probe passes", lambda: is_ready(balancer()))
        for pod in range(4):
            line = ["kubectl", "exec", f"weir-{pod}", "--", "weir", "topic", "list"]
            release.until("the file changes", lambda line=line: not release.run(*line).returncode)
        release.settle()
        release.until("the balancer fills the new broker", lambda: replicas_on(release, 3))
        release.weir("config", "set", "broker", "3", "cordoned.log.dirs=*")
        release.until("the balancer drains the broker", lambda: not replicas_on(release, 3))
        release.shell(sections(MANUAL)["Remove the last broker"][0].partition("\n")[2])
        assert balancer()["status"]["containerStatuses"][0]["restartCount"] == 0


def cluster_recovers_from_two_lost_volumes(release):
    cluster_id = release.prepare().install(SECURE).settle()
    load = Load(release)
    with load.running(release.client("admin")):
        release.shell(sections(MANUAL)["Recover from two lost volumes"][0].splitlines()[0])
        assert "Probe" not in str(release.get("pod/repair")["spec"])
        release.kubectl("delete", "pod/repair", "--now")
    release.settle()
    release.kubectl("delete", "pvc", "data-weir-0", "data-weir-1", "--wait=false")
    release.kubectl("delete", "pod", "weir-0", "weir-1", "--now")
    for pod in ["weir-0", "weir-1"]:
        release.until_logged("not registered yet", pod)
    release.follow("Recover from two lost volumes")
    assert release.settle() == cluster_id
    with load.running(release.client("admin")):
        release.kubectl("delete", "pod", "weir-2")
        assert release.settle() == cluster_id


def secured_cluster_opens_only_after_a_confirmation(release):
    cluster_id = release.prepare().install({}).settle()
    load = Load(release)
    with load.running():
        assert "Stop the cluster" in release.refusal(SECURE, "--reuse-values")
    release.follow("Secure an existing cluster")
    with load.running(release.client("admin")):
        assert "would lose encryption" in release.refusal({}, "-f", "small.json")
        release.kill_container("weir-0")
        wrong = release.client("admin") | {"sasl.password": "x"}
        assert_rejected(f"weir-0.weir-headless.{release.domain}:9092", wrong, "wrong user")
    release.check("helm", "uninstall", "weir", "--wait", "--cascade=foreground")
    release.install({})
    for pod in range(3):
        release.until_logged("belongs to a cluster with tls.existingSecret", f"weir-{pod}")
    release.upgrade({"confirmChanges": ["tls.existingSecret@2", "sasl.existingSecret@2"]})
    release.shell("helm get notes weir | grep 'kubectl delete' | sh")
    assert release.settle() == cluster_id
    with load.running():
        pass


def stalled_update_leaves_the_other_pods_working(release):
    cluster_id = release.prepare().install({}).settle()
    mistyped = {"settings": {"log.retention.hours": "7d"}}
    with Load(release).running() as load:
        assert "log.retention.hours" in release.refusal(mistyped, "--reuse-values")
        missing = {"image": {"tag": "missing", "pullPolicy": "Never"}}
        assert "weir-check" in release.refusal(missing, "--reuse-values", "--timeout=10s")
        release.upgrade(mistyped, "--no-hooks")
        release.until_logged("is not a whole number", "weir-2")
        release.kill_container("weir-0")
        load.assert_available()
        release.follow("Roll back a stalled update")
        assert release.settle() == cluster_id


def loadgen_job_measures_the_cluster(release):
    release.prepare().install({}).settle()
    job = (TOP / "deploy/loadgen/job.yaml").read_text().replace('cpu: "2"', "cpu: 50m")
    (release.top / "job.yaml").write_text(job.replace('"100000"', '"300", --duration, 5s'))
    blocks = [one for some in sections(TOP / "docs/loadgen/usage.md").values() for one in some]
    (block,) = (one.replace("deploy/loadgen/", "") for one in blocks if "kubectl" in one)
    *steps, removal = block.splitlines()
    report = release.shell("\n".join(steps))
    done = release.run("kubectl", "wait", "job/loadgen", "--for=condition=Complete")
    assert done.returncode == 0 and "p99" in report, report
    release.shell(removal)


SCENARIOS = [
    maintenance_keeps_every_record,
    balancer_follows_a_new_admin_password,
    cluster_recovers_from_two_lost_volumes,
    secured_cluster_opens_only_after_a_confirmation,
    stalled_update_leaves_the_other_pods_working,
    loadgen_job_measures_the_cluster,
    every_section_with_commands_has_a_scenario,
]
