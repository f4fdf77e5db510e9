"""Changes and omits each value of an installed release in turn, against the real API server.

The claims name a StorageClass that does not exist, so the pods are created but never start.
"""

import copy
import json
import re

from helm_chart import CHART
from kubernetes_release import PASSWORDS, SECURE, tls_secret
from nodes import TOP

ACCEPTED, CONFIRMED, REFUSED = "accepted", "needs a confirmation", "refused"
OMITTED = None
BASE = SECURE | {
    "fullnameOverride": "weir",
    "replicas": 5,
    "persistence": {"size": "1.5Gi", "storageClass": "absent"},
    "rack": {"enabled": True},
    "serviceAccount": {"create": True, "annotations": {"role": "brokers"}},
    "balancer": {"enabled": True},
    "objectStore": {"caSecret": "weir-tls"},
    "external": {
        "enabled": True,
        "domain": "example.com",
        "sourceRanges": ["192.0.2.0/24", "198.51.100.0/24"],
        "annotations": {"scheme": "internal"},
    },
    "env": [{"name": "KAFKA_OPTS", "value": "-Djdk.tls.namedGroups=x25519"}],
    "secretMounts": ["extra"],
    "secretSettings": {"sasl.oauthbearer.expected.issuer": {"name": "extra", "key": "issuer"}},
    "settings": {
        "weir.remote.storage.url": "s3://history/weir",
        "weir.remote.storage.endpoint": "http://127.0.0.1:1",
        "weir.remote.storage.server.side.encryption": "AES256",
        "weir.audit.log.file": "stdout",
        "listener.name.external.ssl.client.auth": "required",
        "ssl.crl.location": "/etc/weir/secrets/extra/crl",
        "ssl.enabled.protocols": "TLSv1.3",
        "connections.max.reauth.ms": 60000,
        "log.retention.ms": -1,
        "log.cleanup.policy": "compact",
        "num.partitions": 3,
    },
}
# Each row has a value's name, its new content, the outcome, and the values that must change with it.
VALUES = [
    ("global", {"a": 1}, ACCEPTED),
    ("replicas", 6, ACCEPTED),
    ("replicas", OMITTED, REFUSED),
    ("replicas", 1, REFUSED, ("brokersAreDrained", True)),
    ("brokersAreDrained", True, ACCEPTED, ("replicas", 4)),
    ("controllers", 3, ACCEPTED),
    ("controllers", 5, REFUSED),
    ("confirmChanges", ["env.KAFKA_OPTS@1"], CONFIRMED, ("env", OMITTED)),
    ("checkPods", False, ACCEPTED),
    ("controllers", 5, REFUSED, ("checkPods", False)),
    ("fullnameOverride", "other", REFUSED, ("checkPods", False)),
    ("image.repository", "other", ACCEPTED),
    ("image.tag", "other", ACCEPTED),
    ("image.pullPolicy", "Never", ACCEPTED),
    ("image.pullSecrets", ["extra"], ACCEPTED),
    ("secretSettings", {"broker.heartbeat.interval.ms": {"name": "x", "key": "y"}}, CONFIRMED),
    ("secretMounts", OMITTED, REFUSED),
    ("secretMounts", ["weir-tls", "extra"], ACCEPTED),
    ("secretMounts", ["extra", "absent"], CONFIRMED),
    ("env", OMITTED, CONFIRMED),
    ("env", [*BASE["env"], {"name": "TZ", "value": "UTC"}], ACCEPTED),
    ("external.enabled", OMITTED, CONFIRMED),
    ("external.type", "NodePort", CONFIRMED, ("external.sourceRanges", OMITTED)),
    ("external.domain", "example.org", CONFIRMED),
    ("external.port", 443, CONFIRMED),
    ("external.firstNodePort", 31500, ACCEPTED),
    ("external.annotations", OMITTED, CONFIRMED),
    ("external.annotations", {"scheme": "internal", "team": "data"}, ACCEPTED),
    ("external.sourceRanges", OMITTED, CONFIRMED),
    ("external.sourceRanges", ["192.0.0.0/8"], CONFIRMED),
    ("external.sourceRanges", ["192.0.2.0/24"], ACCEPTED),
    ("external.allowInsecure", True, ACCEPTED),
    ("rack.enabled", OMITTED, ACCEPTED),
    ("rack.topologyKey", "kubernetes.io/hostname", ACCEPTED),
    ("rack.createClusterRole", False, CONFIRMED),
    (
        "tls.existingSecret",
        OMITTED,
        REFUSED,
        ("settings", {}),
        ("objectStore", {}),
        ("external", {}),
    ),
    ("tls.existingSecret", "both-cas", ACCEPTED),
    ("tls.existingSecret", "other-ca", REFUSED),
    ("tls.existingSecret", "absent", CONFIRMED),
    ("sasl.existingSecret", OMITTED, REFUSED),
    ("sasl.existingSecret", "other-admin", ACCEPTED),
    ("sasl.existingSecret", "other-node", REFUSED),
    ("sasl.existingSecret", "weir-sasl", CONFIRMED, ("sasl.plainUsers", ["absent"])),
    ("sasl.plainUsers", ["app"], ACCEPTED),
    ("sasl.superUsers", ["app"], ACCEPTED),
    ("objectStore.existingSecret", "keys", ACCEPTED),
    ("objectStore.existingSecret", "extra", CONFIRMED),
    ("objectStore.caSecret", OMITTED, CONFIRMED),
    ("serviceAccount", OMITTED, CONFIRMED, ("rack", OMITTED)),
    ("serviceAccount", {"create": True}, CONFIRMED),
    ("serviceAccount.create", False, REFUSED),
    ("serviceAccount", {}, ACCEPTED, ("rack", {}), ("objectStore.existingSecret", "keys")),
    ("serviceAccount", {"name": "absent"}, CONFIRMED, ("objectStore.existingSecret", "keys")),
    ("serviceAccount.name", "other", ACCEPTED, ("objectStore.existingSecret", "keys")),
    ("serviceAccount.annotations", {"role": "brokers", "team": "data"}, ACCEPTED),
    ("persistence.size", "1536Mi", ACCEPTED),
    ("persistence.size", OMITTED, REFUSED),
    ("persistence.storageClass", OMITTED, REFUSED),
    ("resources.requests", {"cpu": 1}, ACCEPTED),
    ("resources.requests", {"memory": "2Gi"}, REFUSED),
    ("resources.limits", {"cpu": 0.5, "memory": "2Gi"}, ACCEPTED),
    ("antiAffinity.mode", "preferred", ACCEPTED),
    ("antiAffinity.topologyKey", "topology.kubernetes.io/zone", ACCEPTED),
    ("nodeSelector", {"disk": "nvme"}, ACCEPTED),
    ("tolerations", [{"key": "brokers", "operator": "Exists"}], ACCEPTED),
    ("priorityClassName", "system-cluster-critical", ACCEPTED),
    ("updateStrategy", "OnDelete", ACCEPTED),
    ("minReadySeconds", 60, ACCEPTED),
    ("terminationGracePeriodSeconds", 60, ACCEPTED),
    ("podSecurityContext.runAsUser", 2000, CONFIRMED),
    ("podSecurityContext.runAsGroup", 2000, ACCEPTED),
    ("podSecurityContext.fsGroup", 2000, ACCEPTED, ("podSecurityContext.runAsUser", 2000)),
    ("podSecurityContext.seccompProfile", {"type": "Localhost", "localhostProfile": "a"}, ACCEPTED),
    ("podLabels", {"team": "data"}, ACCEPTED),
    ("podAnnotations", {"owner": "data"}, ACCEPTED),
    ("fullnameOverride", OMITTED, ACCEPTED),
    ("fullnameOverride", "kafka", REFUSED),
    ("clusterDomain", "example.org", REFUSED),
    ("balancer.enabled", OMITTED, ACCEPTED),
    ("balancer.replaceAfter", "1h", ACCEPTED),
    ("balancer.throttle", "80MB", ACCEPTED),
    ("networkPolicy.enabled", False, ACCEPTED),
    ("networkPolicy.clientPeers", [{"podSelector": {}}], ACCEPTED),
    ("networkPolicy.metricsPeers", [{"ipBlock": {"cidr": "192.0.2.0/24"}}], ACCEPTED),
    ("networkPolicy.extraIngress", [{"ports": [{"port": 15090}]}], ACCEPTED),
    ("metrics.exposeNames", True, ACCEPTED),
    ("podMonitor.enabled", True, REFUSED),
    ("podMonitor.labels", {"team": "data"}, ACCEPTED),
    ("prometheusRule.enabled", True, REFUSED),
    ("prometheusRule.labels", {"team": "data"}, ACCEPTED),
    ("prometheusRule.runbookBaseUrl", "https://a.example", ACCEPTED),
]
SETTINGS = [
    ("num.partitions", OMITTED, ACCEPTED),
    ("weir.cluster.id", "sxLkxLLURRq8Be4p-Ov_0A", CONFIRMED),
    ("weir.replica.mode", "shadow", REFUSED),
    ("weir.remote.storage.url", "s3://history/other", CONFIRMED),
    ("weir.remote.storage.endpoint", "http://127.0.0.1:2", CONFIRMED),
    ("weir.remote.storage.server.side.encryption", OMITTED, CONFIRMED),
    ("weir.remote.snapshot.scram.credentials", True, CONFIRMED),
    ("weir.audit.log.file", OMITTED, CONFIRMED),
    ("weir.close.connections.of.deleted.users", False, CONFIRMED),
    ("allow.everyone.if.no.acl.found", " TRUE", CONFIRMED),
    ("allow.everyone.if.no.acl.found", False, ACCEPTED),
    ("listener.name.external.ssl.client.auth", "requested", CONFIRMED),
    ("listener.name.external.ssl.client.auth", OMITTED, CONFIRMED),
    ("listener.name.client.ssl.client.auth", "required", ACCEPTED),
    ("listener.name.client.ssl.crl.location", "", CONFIRMED),
    ("listener.name.client.oauthbearer.sasl.oauthbearer.expected.issuer", "other", CONFIRMED),
    ("sasl.oauthbearer.expected.issuer", OMITTED, CONFIRMED, ("secretSettings", OMITTED)),
    ("sasl.oauthbearer.expected.issuer", "hunter2", ACCEPTED, ("secretSettings", OMITTED)),
    ("sasl.oauthbearer.expected.audience", "weir", ACCEPTED),
    ("sasl.oauthbearer.allow.unverified.audience", True, CONFIRMED),
    ("ssl.crl.location", OMITTED, CONFIRMED),
    ("ssl.enabled.protocols", OMITTED, CONFIRMED),
    ("ssl.enabled.protocols", "TLSv1.2", REFUSED),
    ("ssl.endpoint.identification.algorithm", "", CONFIRMED),
    ("ssl.principal.mapping.rules", "RULE:.*/admin/", CONFIRMED),
    ("connections.max.reauth.ms", 0, CONFIRMED),
    ("log.retention.ms", OMITTED, REFUSED),
    ("log.retention.ms", 1000, ACCEPTED),
    ("log.retention.hours", -1, ACCEPTED, ("settings.log.retention.ms", OMITTED)),
    ("log.cleanup.policy", OMITTED, REFUSED),
    ("min.insync.replicas", 3, CONFIRMED),
    ("min.insync.replicas", 1, ACCEPTED),
    ("broker.heartbeat.interval.ms", 9000, REFUSED, ("settings.broker.session.timeout.ms", 30000)),
    ("broker.session.timeout.ms", 30000, ACCEPTED),
]
# Security settings that `settings` refuses, or whose change admits no further client.
NOT_PROTECTIONS = r"""(?x) password | jaas | login\.config | scram\.users | mechanism | super\.users
    | authorizer | ssl\.(keystore|certificate|truststore\.type) | max\.receive | delay\.ms
    | jwks\.endpoint\.(refresh|retry) | oauthbearer\.(scope|token|client|header)"""


def every_value_and_protection_is_covered(_release):
    schema = json.loads((CHART / "values.schema.json").read_text())["properties"]
    names = set()
    for name, entry in schema.items():
        names |= {f"{name}.{inner}" for inner in entry.get("properties", [])} or {name}
    assert names - {row[0] for row in VALUES} == {"settings"}
    reference = (TOP / "docs/reference/broker-settings.md").read_text()
    security = reference[reference.index("## TLS") : reference.index("## Topics")]
    protections = (CHART / "templates/_upgrade_security.tpl").read_text()
    for name in re.findall(r"(?m)^\| `([\w.]+)`", security):
        assert f"\n{name}: [" in protections or re.search(NOT_PROTECTIONS, name), name


def changed(base, changes):
    values = copy.deepcopy(base)
    for name, content in changes:
        *outer, last = name.split(".", 1)
        parent = values.setdefault(outer[0], {}) if outer else values
        parent[last] = content
        if content is OMITTED:
            del parent[last]
    return values


def assert_both_revisions_can_start(release, before):
    """Kubernetes can recreate a pod of either revision, and the earlier one finds the same files."""
    after = release.objects()
    for objects in [before, after]:
        spec = objects["StatefulSet", "weir"]["spec"]["template"]["spec"]
        release.assert_admitted(spec)
        for key in [
            ("ConfigMap", v["configMap"]["name"]) for v in spec["volumes"] if "configMap" in v
        ]:
            assert after[key]["data"] == objects[key]["data"], "the pods' files have changed"
        if "initContainers" in spec:
            account = f"system:serviceaccount:{release.namespace}:{spec['serviceAccountName']}"
            release.kubectl("auth", "can-i", "get", "nodes", "--as", account)


def outcome_of(release, name, values):
    before, done = release.objects(), release.helm("upgrade", values)
    if done.returncode == 0:
        try:
            assert_both_revisions_can_start(release, before)
        finally:
            release.check("helm", "rollback", "weir")
        return ACCEPTED
    assert release.objects() == before, "the refused upgrade changed an object"
    assert name in done.stderr and "hunter2" not in done.stderr, done.stderr
    confirmation = re.search(r"--set '(confirmChanges=.*)'", done.stderr)
    flags = confirmation and ["--dry-run=server", "--set", confirmation[1]]
    return (
        CONFIRMED if flags and not release.helm("upgrade", values, *flags).returncode else REFUSED
    )


def try_each(release, rows, base=BASE):
    other = tls_secret(release.top / "other", release.names)
    bundle = {"ca.crt": other["ca.crt"] + release.certificates["ca.crt"]}
    release.prepare()
    for name, data in {
        "extra": {"issuer": "hunter2"},
        "keys": {"access-key-id": "a", "secret-access-key": "hunter2"},
        "other-ca": other,
        "both-cas": release.certificates | bundle,
        "other-admin": PASSWORDS | {"admin-password": "hunter2"},
        "other-node": PASSWORDS | {"node-password": "hunter2"},
    }.items():
        release.secret(name, data)
    # No node has this label, so the balancer's pod does not start either.
    base = base | {"nodeSelector": {"disk": "absent"}}
    assert release.helm("install", base).returncode == 0
    failures = []
    for name, content, expected, *others in rows:
        try:
            outcome = outcome_of(release, name, changed(base, [(name, content), *others]))
        except AssertionError as error:
            outcome = str(error)
        if outcome != expected:
            failures.append(f"{name}={content}: expected '{expected}', but: {outcome}")
    assert not failures, "\n".join([f"{len(failures)} of {len(rows)} changes:", *failures])


def each_value_changes_safely_or_not_at_all(release):
    try_each(release, VALUES)


def each_setting_changes_safely_or_not_at_all(release):
    try_each(release, [(f"settings.{name}", *rest) for name, *rest in SETTINGS])


def checks_hold_for_node_ports_and_without_pods_or_statefulset(release):
    base = BASE | {"external": {"enabled": True, "type": "NodePort", "firstNodePort": 31400}}
    ports = [(31395, CONFIRMED), (31396, REFUSED), (31404, REFUSED), (31405, CONFIRMED)]
    try_each(release, [("external.firstNodePort", *row) for row in ports], base)
    for command, outcome in [
        ("kubectl wait pod/weir-4 --for=create; kubectl delete sts/weir --cascade=orphan", REFUSED),
        (
            "kubectl scale sts/weir --replicas=0; kubectl wait pod/weir-{0..4} --for=delete",
            CONFIRMED,
        ),
    ]:
        release.shell(command)
        for name, expected in [("replicas", REFUSED), ("sasl", outcome)]:
            assert outcome_of(release, name, changed(base, [(name, OMITTED)])) == expected, name
        if outcome == CONFIRMED:
            drained = base | {"replicas": 4, "brokersAreDrained": True}
            assert outcome_of(release, "replicas", drained) == CONFIRMED
        release.upgrade({})


SCENARIOS = [
    each_value_changes_safely_or_not_at_all,
    each_setting_changes_safely_or_not_at_all,
    checks_hold_for_node_ports_and_without_pods_or_statefulset,
    every_value_and_protection_is_covered,
]
