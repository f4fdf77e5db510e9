"""Runs the image's versions of Kafka's tools, and compares their output with Kafka's formats."""

import base64
import json
import re
import shlex
from contextlib import contextmanager

from container import Network
from nodes import until

SERVER = "--bootstrap-server localhost:9092"
SETTINGS = {"KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": 0, "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": 2}
FROM_START = f"kafka-console-consumer {SERVER} --topic t --from-beginning"


class Shell:
    """Runs command lines in a broker's container, whose root file system is read-only."""

    def __init__(self, container):
        self.container = container

    def run(self, line, code=0, input=None):
        done = self.container.exec(["bash", "-o", "pipefail", "-c", line], input)
        assert done.returncode == code, f"{line}: {done.returncode}\n{done.stdout}{done.stderr}"
        return done

    def write(self, path, content):
        data = content if isinstance(content, bytes) else content.encode()
        self.run(f"base64 -d > {path}", input=base64.b64encode(data).decode())

    def __call__(self, line, code=0, input=None):
        return self.run(line, code, input).stdout


@contextmanager
def broker(image, settings=None):
    with Network(image) as network:
        container = image.run(network, "kafka", SETTINGS | (settings or {}))
        until("the broker is ready", container.is_healthy)
        yield Shell(container)


def topics(image, _site):
    with broker(image) as sh:
        tool = f"kafka-topics {SERVER}"
        assert sh(f"{tool} --list") == ""
        create = f"{tool} --create --topic a.1 --partitions=2 --replication-factor 1"
        configs = "--config cleanup.policy=compact,delete --config=retention.ms=-1"
        assert sh(f"{create} {configs}") == "Created topic a.1.\n"
        assert "Topic 'a.1' already exists." in sh(create, 1)
        assert sh(f"{create} --if-not-exists") == ""
        assert "INVALID_REPLICATION_FACTOR" in sh(
            f"{tool} --create --topic b --replication-factor 2", 1
        )
        for name in ("a.2", "b"):
            sh(f"/opt/kafka/bin/kafka-topics.sh {SERVER} -create -topic {name}")
        assert sh(f"{tool} --list") == "a.1\na.2\nb\n"
        assert sh(f"{tool} --alter --topic a.1 --partitions 3") == ""
        sh(f"{tool} --alter --topic a.1 --partitions 1", 1)
        head, *partitions = sh(f"{tool} --describe --topic a.1").splitlines()
        assert re.sub(r"TopicId: [\w-]{22}", "ID", head) == (
            "Topic: a.1\tID\tPartitionCount: 3\tReplicationFactor: 1"
            "\tConfigs: cleanup.policy=compact,delete,retention.ms=-1"
        )
        row = "\tTopic: a.1\tPartition: {}\tLeader: 1\tReplicas: 1\tIsr: 1"
        assert partitions == [row.format(number) for number in range(3)]
        assert sh(f"{tool} --describe --under-replicated-partitions") == ""
        for action in ("--describe", "--delete", "--alter --partitions 9"):
            assert "does not exist" in sh(f"{tool} {action} --topic a", 1)
            assert sh(f"{tool} {action} --topic a --if-exists") == ""
        sh(f"{tool} --delete --topic '\\w'", 1)
        assert sh(f"{tool} --delete --topic 'a.*'") == ""
        assert sh(f"{tool} --list") == "b\n"


def health_checks(image, _site):
    with broker(image, {"CLUSTER_ID": "q1Sh-9_ISia_zwGINzRvyQ"}) as sh:
        assert sh(f"kafka-cluster cluster-id {SERVER}") == "Cluster ID: q1Sh-9_ISia_zwGINzRvyQ\n"
        status = sh(f"kafka-metadata-quorum {SERVER} describe --status")
        assert re.search(r"^LeaderId: +1\n(.*\n)*CurrentVoters: +\[1\]$", status, re.MULTILINE)
        versions = sh(f"kafka-broker-api-versions {SERVER}")
        assert versions.startswith("localhost:9092 (id: 1 rack: null isFenced: false) -> (\n")
        assert re.search(
            r"^\tApiVersions\(18\): 0 to \d+ \[usable: \d+\],$", versions, re.MULTILINE
        )
        assert "UNKNOWN" not in versions
        assert sh("kafka-topics --version") == sh("weir version")
        sh("cub kafka-ready -b localhost:9092 1 60")
        assert "found only 1" in sh.run("cub kafka-ready -b localhost:9092 2 1", 1).stderr
        closed = "--bootstrap-server localhost:9099"
        impatient = f"{closed} --command-config <(echo default.api.timeout.ms=0)"
        for line in (
            f"kafka-broker-api-versions {closed}",
            f"kafka-topics --list {impatient}",
            f"kafka-cluster cluster-id {impatient}",
            f"kafka-metadata-quorum {impatient} describe --status",
            "cub kafka-ready -b localhost:9099 1 0",
        ):
            assert "cannot reach" in sh.run(line, 1).stderr


def records(image, _site):
    with broker(image) as sh:
        produce = f"kafka-console-producer {SERVER} --topic t"
        sh(f"{produce} --property parse.key=true --property key.separator=:", input="k:v:w\n")
        sh(f"{produce} --compression-codec --producer-property acks=1", input="no key\n")
        tombstone = {"key": "", "value": None, "headers": [{"key": "h", "value": "1"}]}
        sh("weir produce t --format json", input=json.dumps(tombstone))
        done = sh.run(f"{FROM_START} --max-messages 3")
        assert (done.stdout, done.stderr) == (
            "v:w\nno key\nnull\n",
            "Processed a total of 3 messages\n",
        )
        shown = " ".join(f"--property print.{name}=true" for name in ("key", "offset", "headers"))
        assert sh(f"{FROM_START} --max-messages 3 {shown} --property 'key.separator=|'") == (
            "Offset:0|NO_HEADERS|k|v:w\nOffset:1|NO_HEADERS|null|no key\nOffset:2|h:1||null\n"
        )
        consume = f"kafka-console-consumer {SERVER} --topic t"
        assert sh(f"{consume} --partition 0 --offset 1 --max-messages 1") == "no key\n"
        done = sh.run(f"{consume} --timeout-ms 500")
        assert done.stdout == "" and done.stderr.endswith("Processed a total of 0 messages\n")
        sh(f"{consume} --partition 7", 1)

        assert sh(f"{FROM_START} --group 'g 1' --max-messages 1") == "v:w\n"
        assert sh(f"{FROM_START} --consumer-property 'group.id=g 1' --max-messages 1") == "no key\n"
        groups = f"kafka-consumer-groups {SERVER}"
        assert sh(f"{groups} --list") == "g 1\n"
        *_, head, row = sh(f"{groups} --describe --all-groups").splitlines()
        assert head.split()[3:6] == ["CURRENT-OFFSET", "LOG-END-OFFSET", "LAG"]
        assert row.split() == ["g", "1", "t", "0", "2", "3", "1", "-", "-", "-"]
        assert "successful" in sh(f"{groups} --delete --group 'g 1'")
        assert sh(f"{groups} --list") == ""
        assert sh(f"kafka-topics {SERVER} --list") == "__consumer_offsets\nt\n"
        sh(f"kafka-topics {SERVER} --delete --topic '.*'")
        assert sh(f"kafka-topics {SERVER} --list") == "__consumer_offsets\n"


def exact_bytes(image, _site):
    """Every value reaches the output unchanged, although it passes through JSON, awk and bash."""
    text = 'a"b\\"c\\\\u0041\\n\\c %s \0\x01\x7f\x85\u2028 größe\\'
    values = [text.encode(), bytes(range(256)), b"\xff", b"\xff\xfe", b"null", b"x" * 200_000]
    with broker(image) as sh:
        for number, value in enumerate(values):
            sh.write(f"/dev/shm/value-{number}", value)
            sh(f"weir produce t --whole --file /dev/shm/value-{number}")
        printed = f"{FROM_START} --max-messages {len(values)} --property line.separator="
        assert sh(f"{printed} | sha256sum") == sh("cat /dev/shm/value-* | sha256sum")


def waiting(image, _site):
    """The tools start before the broker, and the consumer follows a topic that appears later."""
    server = "--bootstrap-server kafka:9092"
    with Network(image) as network:

        def job(name, line):
            return image.run(network, name, command=shlex.split(line))

        consumer = job("consumer", f"kafka-console-consumer {server} --topic t --group g")
        consumer.wait_for_log("waiting")
        lister = job("lister", f"kafka-topics {server} --list")
        listeners = {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092"}
        sh = Shell(image.run(network, "kafka", SETTINGS | listeners))
        assert lister.wait() == 0
        # Without --from-beginning, the consumer may miss the records from before its first fetch.
        sent = []

        def is_following():
            sent.append(f"record-{len(sent)}")
            sh(f"kafka-console-producer {server} --topic t", input=sent[-1])
            return "record-" in consumer.logs()

        until("the consumer prints a record", is_following)
        sh(f"kafka-console-producer {server} --topic t", input="last")
        consumer.wait_for_log("^last$")
        assert consumer.stop() == 143
        consumer.wait_for_log(r"^Processed a total of \d+ messages$")
        row = sh(f"kafka-consumer-groups {server} --describe --group g").splitlines()[-1]
        assert row.split()[3:6] == [str(len(sent) + 1), str(len(sent) + 1), "0"]


def check_quotas(sh):
    tool = f"kafka-configs {SERVER}"
    both = "--entity-type users --entity-name bo --entity-type clients --entity-default"
    done = sh(f"{tool} --alter {both} --add-config producer_byte_rate=10485760")
    assert done == "Completed updating config for user bo.\n"
    sh(f"{tool} --alter --user bo --add-config consumer_byte_rate=1024,request_percentage=12.5")
    sh(f"{tool} --alter --user bo --add-config consumer_byte_rate=-1", 1)
    done = sh(f"{tool} --alter --ip-defaults --add-config connection_creation_rate=900")
    assert done == "Completed updating default config for ips in the cluster.\n"
    for flags, expected in {
        both: "user-principal 'bo', the default client-id are producer_byte_rate=1.048576E7",
        "--user bo": "user-principal 'bo' are consumer_byte_rate=1024.0, request_percentage=12.5",
        "--entity-type ips": "the default ip are connection_creation_rate=900.0",
    }.items():
        assert sh(f"{tool} --describe {flags}") == f"Quota configs for {expected}\n"
    sh(f"{tool} --alter --user bo --delete-config consumer_byte_rate,request_percentage")
    assert sh(f"{tool} --describe --user bo") == ""


def configs(image, _site):
    listeners = {
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092,SASL_PLAINTEXT://localhost:9094",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
    }
    with broker(image, listeners) as sh:
        tool = f"kafka-configs {SERVER}"
        sh(f"kafka-topics {SERVER} --create --topic t --config retention.ms=1000000")
        alter = f"{tool} --alter --entity-type topics --entity-name t"
        change = "--add-config 'cleanup.policy=[compact,delete],segment.ms=600000'"
        done = sh(f"{alter} {change} --delete-config retention.ms")
        assert done == "Completed updating config for topic t.\n"
        sh(f"{alter} --add-config no.such.setting=1", 1)
        head, *rows = sh(f"{tool} --describe --topic t").splitlines()
        assert head == "Dynamic configs for topic t are:"
        assert [row.split()[0] for row in rows] == [
            "cleanup.policy=compact,delete",
            "segment.ms=600000",
        ]

        check_quotas(sh)

        user = "--entity-type users --entity-name ann"
        scram = "SCRAM-SHA-512=[iterations=8192,password=ann-secret]"
        sh(f"{tool} --alter {user} --add-config '{scram}'")
        module = "org.apache.kafka.common.security.scram.ScramLoginModule required"
        for password, code in (("ann-secret", 0), ("other-secret", 1)):
            sh.write(
                "/dev/shm/client.properties",
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
                f'sasl.jaas.config={module} \\\n username="ann" password="{password}";\n',
            )
            secure, file = "--bootstrap-server localhost:9094", "/dev/shm/client.properties"
            produce = f"echo k | kafka-console-producer {secure} --topic u --producer.config {file}"
            for line in (
                f"kafka-topics {secure} --list --command-config {file}",
                f"{produce} --producer-property acks=all",
            ):
                done = sh.run(line, code)
                assert password not in done.stdout + done.stderr


def refusals(image, _site):
    """An unsupported flag changes nothing, and its one line names the remedy but no value."""
    consume = f"kafka-console-consumer {SERVER} --topic t"
    cases = {
        f"kafka-topics {SERVER} --create --topic t --replica-assignment=hidden": "`weir topic`",
        f"kafka-topics {SERVER} --create --topic t --if-exists": "`weir topic`",
        f"kafka-topics {SERVER} --create --topic t hidden": "--help",
        f"kafka-topics {SERVER} --create --list": "cannot be combined",
        f"kafka-topics {SERVER} --create --topic": "needs a value",
        f"kafka-topics {SERVER} --create --topic t --command-config /missing": "/missing",
        "kafka-topics --zookeeper zookeeper:2181 --list": "--bootstrap-server",
        "kafka-topics --list": "--bootstrap-server",
        f"{consume} --formatter hidden": "`weir consume`",
        f"{consume} --property print.epoch=hidden": "`weir consume`",
        f"{consume} --value-deserializer hidden": "`weir consume`",
        f"{consume} --timeout-ms hidden": "whole number",
        f"kafka-console-producer {SERVER} --topic t --batch-size 1": "`weir produce`",
        f"kafka-consumer-groups {SERVER} --delete-offsets": "`weir group`",
        f"kafka-acls {SERVER} --remove --topic t": "`weir acl`",
        "kafka-configs --zookeeper z:2181 --alter --user u --add-config hidden": "--bootstrap-server",
        f"kafka-configs {SERVER} --alter --user u --add-config rate=hidden": "`weir user`",
        f"kafka-configs {SERVER} --describe --entity-type brokers": "`weir config`",
        f"kafka-cluster unregister {SERVER}": "`weir cluster`",
        f"kafka-metadata-quorum {SERVER} describe --replication": "`weir cluster controllers`",
        "cub kafka-ready -z zookeeper:2181 1 20": "`weir cluster health`",
    }
    with broker(image) as sh:
        for line, remedy in cases.items():
            done = sh.run(line, 1)
            (message,) = done.stderr.splitlines()
            assert remedy in message and "hidden" not in message and not done.stdout, message
        assert sh(f"kafka-topics {SERVER} --list") == ""


def acls(image, _site):
    secured = {"KAFKA_AUTHORIZER_CLASS_NAME": "StandardAuthorizer"}
    with broker(image, secured | {"KAFKA_SUPER_USERS": "User:ANONYMOUS"}) as sh:
        add = f"kafka-acls.sh {SERVER} --add"
        sh(f"{add} --allow-principal User:a --consumer --topic t --group g")
        sh(f"{add} --allow-principal User:b --producer --topic p --resource-pattern-type prefixed")
        denial = "--deny-principal User:c --deny-host 127.0.0.9 --operation DescribeConfigs"
        sh(f"{add} {denial} --cluster")
        rows = json.loads(sh("weir acl list --format json"))
        fields = ["principal", "permission", "operation", "name", "pattern", "host"]
        assert sorted(" ".join(row[field] for field in fields) for row in rows) == [
            "User:a allow describe t name *",
            "User:a allow read g name *",
            "User:a allow read t name *",
            "User:b allow create p prefix *",
            "User:b allow describe p prefix *",
            "User:b allow write p prefix *",
            "User:c deny describe-configs kafka-cluster name 127.0.0.9",
        ]
        listing = f"kafka-acls {SERVER} --list --topic pay"
        assert sh(listing) == "" and "User:b" in sh(f"{listing} --resource-pattern-type match")
        assert sh(f"kafka-acls {SERVER} --list --group g") == (
            "Current ACLs for resource `ResourcePattern(resourceType=GROUP, name=g, "
            "patternType=LITERAL)`:\n"
            "\t(principal=User:a, host=*, operation=READ, permissionType=ALLOW)\n"
        )
        useless = f"{add} --allow-principal User:d --operation Read --topic 'hr-*'"
        assert "add --force" in sh.run(useless, 1).stderr and "User:d" not in sh("weir acl list")
        sh(f"{useless} --force")
        sh("weir topic create t")
        alter = f"kafka-configs {SERVER} --alter --topic t --add-config segment.ms=700000"
        assert "add --force" in sh.run(f"{alter} --delete-config retension.ms", 1).stderr
        assert "700000" not in sh("weir config describe topic t")
        sh(f"{alter} --delete-config retension.ms --force")


def reset_offsets(image, _site):
    with broker(image) as sh:
        sh("seq 5 | weir produce t && weir consume t --group g")
        reset = f"kafka-consumer-groups {SERVER} --reset-offsets --group g"
        for flags, unread in [
            ("--topic t --to-earliest --dry-run", ""),
            ("--topic t:0 --shift-by -2 --execute", "4\n5\n"),
            ("--all-topics --by-duration PT1H --execute", "1\n2\n3\n4\n5\n"),
            ("--topic t --to-datetime 2020-01-01T00:00:00.000 --execute", "1\n2\n3\n4\n5\n"),
        ]:
            sh(f"{reset} {flags}")
            assert sh("weir consume t --group g") == unread, flags


SCENARIOS = {
    "acls": acls,
    "reset-offsets": reset_offsets,
    "topics": topics,
    "health-checks": health_checks,
    "records": records,
    "exact-bytes": exact_bytes,
    "waiting": waiting,
    "configs": configs,
    "refusals": refusals,
}
