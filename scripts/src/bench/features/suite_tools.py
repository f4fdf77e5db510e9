"""The command line, the web console, the metrics pages and loadgen."""

import json
import shutil
import threading
import time
from collections.abc import Callable
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import cycle, islice
from pathlib import Path

from brokers import free_port, http_get, process_cpu_s
from catalog import Figure, Suite, Trial, execute
from client import LATEST, batch, commit, values
from meter import Meter
from processes import eventually, spawn
from protocol import require

TOOLS = Suite("tools", peer=None)
CLIENTS = Suite("clients", peer=None)
KCAT = "kcat"
CODECS = ("none", "lz4", "zstd", "gzip")
RESULT = "loadgen-result"
AVRO_FIELDS = [{"name": "user", "type": "long"}, {"name": "event", "type": "string"}]
AVRO_SCHEMA = json.dumps({"type": "record", "name": "Event", "fields": AVRO_FIELDS})
# The magic byte and the schema id 1, then the user 21 and a string of 9 bytes.
AVRO_VALUE = b"\0\0\0\0\1" + b"\x2a\x12page_view"
of_partitions = TOOLS.feature(10_000, "{} partitions")


def weir(t: Trial, *words: object) -> list[object]:
    return [t.weir, *words, "-b", t.brokers.address]


def kcat(t: Trial, *words: object) -> list[object]:
    return [KCAT, *words, "-b", t.brokers.address]


def has_lines(count: int) -> Callable[[bytes], bool]:
    return lambda output: output.count(b"\n") >= count


@TOOLS.feature(10_000, "{} partitions", peer=KCAT)
def cli_cluster_partitions(t: Trial) -> None:
    command = kcat(t, "-L") if t.is_peer else weir(t, "cluster", "partitions")
    t.time_command(*command, is_right=has_lines(10 * len(t.wide_topics(t.n))))


@TOOLS.feature(10_000, "{} partitions", ("topic list", "cluster health"))
def cli(t: Trial) -> None:
    t.wide_topics(t.n)
    t.time_command(*weir(t, *t.variant.split()))


@of_partitions
def cli_doctor(t: Trial) -> None:
    t.wide_topics(t.n)
    t.time_command(*weir(t, "doctor"))


def commit_everywhere(t: Trial) -> str:
    """Returns a group that has an offset in each partition."""
    group = t.groups(1, "everywhere")[0]
    t.send(commit(group, t.wide_topics(t.n), 10))
    return group


@of_partitions
def metrics(t: Trial) -> None:
    t.wide_topics(t.n)
    t.meter.repeat(lambda: t.brokers.nodes[0].metric("weir_partitions_led"))


@of_partitions
def metrics_groups(t: Trial) -> None:
    group = commit_everywhere(t)
    get = partial(http_get, t.brokers.nodes[0].ports["metrics"], "/metrics/groups")
    t.meter.repeat(lambda: require(group in get(), "the page lacks the group"))


@TOOLS.feature(10_000, "the dearest page, {} partitions")
def console(t: Trial) -> Figure:
    group, port, token = commit_everywhere(t), free_port(), "a-token-for-the-benchmark-only"
    (t.home / "token").write_text(token)
    flags = [f"--listen=127.0.0.1:{port}", f"--token-file={t.home}/token", "--interval=1h"]
    process = spawn(t.stack, t.home / "console.log", *weir(t, "ui", *flags))
    eventually(lambda: require(group in http_get(port, "/api/groups", token), "no sample"))

    def cost_s(page: str) -> float:
        meter = Meter(partial(process_cpu_s, process.pid))
        meter.repeat(lambda: http_get(port, f"/api/{page}", token))
        return meter.cost_s()

    return Figure(max(map(cost_s, ("cluster", "topics", "broker?id=0", f"group?name={group}"))))


def loadgen(t: Trial, *flags: object) -> list[object]:
    """The command of a load without consumers."""
    shutil.rmtree(t.home / RESULT, ignore_errors=True)
    return [t.loadgen, "--quiet", "--consumers=0", "--output", t.home / RESULT, *flags]


@of_partitions
def loadgen_report(t: Trial) -> None:
    topics = ["--topic=wide", f"--topics={len(t.wide_topics(t.n))}", "--partitions=10"]
    execute(*loadgen(t, "-b", t.brokers.address, *topics, "--rate=5k", f"--num-records={t.n}"))
    t.time_command(t.loadgen, "report", t.home / RESULT)


@TOOLS.feature(500, "{} MB/s")
def loadgen_plan(t: Trial) -> None:
    # The shell gives each run a new output directory.
    plan = f'exec "$0" plan --target-rate={t.n}MB --output="$1/plans/$$"'
    t.stack.callback(shutil.rmtree, t.home / "plans", ignore_errors=True)
    t.time_command("sh", "-c", plan, t.loadgen, t.home)


@CLIENTS.feature(300, "{} groups")
def cli_group_lag(t: Trial) -> None:
    t.groups(t.n)
    t.time_command(*weir(t, "group", "lag"), is_right=has_lines(t.n))


@CLIENTS.feature(300, "{} groups", peer="Kafka's tool")
def cli_group_lag_requests(t: Trial) -> Figure:
    def requests() -> float:
        # The shards publish their counters once a second.
        time.sleep(1.5)
        return t.brokers.nodes[0].metric("weir_requests_total")

    tool = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{t.brokers.paths.kafka_jars}/*"]
    tool += ["org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", "--describe"]
    tool += ["--all-groups", "--bootstrap-server", t.brokers.address]
    groups, before = t.groups(t.n), requests()
    output = execute(*(tool if t.is_peer else weir(t, "group", "lag"))).decode()
    require(set(groups) <= set(output.split()), "the output lacks groups")
    return Figure(requests() - before, "requests")


def lines_file(t: Trial, count: int, form: Callable[[bytes], bytes] = bytes) -> Path:
    file = t.home / "lines"
    t.stack.callback(file.unlink)
    with file.open("wb") as lines:
        lines.writelines(islice(cycle([form(value) + b"\n" for value in values()]), count))
    return file


def time_producer(t: Trial, command: Callable[[str], list[object]], count: int) -> None:
    """Measures a command that writes `count` records to a topic."""
    topic = t.topic(f"written-{time.monotonic_ns()}")
    t.stack.callback(t.delete_topics, [topic])
    t.time_command(*command(topic), is_right=lambda _: t.offsets(topic, LATEST) == [count])


@CLIENTS.feature(1_000_000, "{} lines", CODECS, KCAT)
def cli_produce(t: Trial) -> None:
    file, codec = lines_file(t, t.n), ("-z", t.variant)
    if t.is_peer:
        time_producer(t, lambda topic: kcat(t, "-P", "-t", topic, "-l", file, *codec), t.n)
    else:
        time_producer(t, lambda topic: weir(t, "produce", topic, "--file", file, *codec), t.n)


@CLIENTS.feature(1_000_000, "{} lines")
def cli_produce_json(t: Trial) -> None:
    file = lines_file(t, t.n, lambda v: json.dumps({"key": "k", "value": v.decode()}).encode())
    time_producer(t, lambda topic: weir(t, "produce", topic, "--file", file, "--format=json"), t.n)


def filled(t: Trial, name: str, records: Callable[[int], bytes]) -> tuple[str, int]:
    """Returns a topic of about `n` records in batches of at most 1,000, and their number."""
    size = min(t.n, 1000)
    return t.topic(name, 1, records(size), t.n // size), t.n // size * size


@CLIENTS.feature(1_000_000, "{} lines", (*CODECS, "json"), KCAT)
def cli_consume(t: Trial) -> None:
    is_json = t.variant == "json"
    codec = "none" if is_json else t.variant
    topic, count = filled(t, f"read-{codec}", lambda size: batch(size, codec))
    own = weir(t, "consume", topic, f"--format={'json' if is_json else 'text'}")
    peer = kcat(t, "-C", "-t", topic, "-q", "-c", count)
    command = [*peer, *["-J"] * is_json] if t.is_peer else own
    t.time_command(*command, is_right=has_lines(count))


class Registry(BaseHTTPRequestHandler):
    """A schema registry that has one schema under every id."""

    def do_GET(self) -> None:
        body = json.dumps({"schema": AVRO_SCHEMA}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@CLIENTS.feature(300_000, "{} records")
def cli_consume_avro(t: Trial) -> None:
    registry = t.stack.enter_context(HTTPServer(("127.0.0.1", 0), Registry))
    threading.Thread(target=registry.serve_forever, daemon=True).start()
    t.stack.callback(registry.shutdown)
    topic, count = filled(t, "avro", lambda size: batch([AVRO_VALUE] * size))
    command = weir(
        t, "consume", topic, f"--schema-registry=http://127.0.0.1:{registry.server_port}"
    )
    t.time_command(*command, is_right=lambda output: output.count(b'"user"') == count)


@CLIENTS.feature(20_000, "one second of {} records/s", (*CODECS, "snappy", "tls"), KCAT)
def loadgen_produce(t: Trial) -> Figure:
    """kcat cannot pace its records, so it sends those of ten seconds at once."""
    is_tls, file, config = t.variant == "tls", lines_file(t, 10 * t.n), t.home / "client.properties"
    codec, ports = "none" if is_tls else t.variant, t.brokers.nodes[0].ports
    address = f"127.0.0.1:{ports['SSL' if is_tls else 'PLAINTEXT']}"
    config.write_text(f"security.protocol=SSL\nssl.ca.location={t.home}/ca.pem\n" if is_tls else "")
    if t.is_peer:
        flags = ["-P", "-b", address, "-F", config, "-z", codec, "-l", file]
        time_producer(t, lambda topic: [KCAT, *flags, "-t", topic], 10 * t.n)
        return Figure(t.meter.cost_s() / 10)
    topic = t.topic(f"paced-{t.variant}")
    load = [f"--topic={topic}", f"--rate={t.n}", f"--payload-file={file}", "--warmup=0s"]
    load += ["-b", address, f"--command-config={config}", f"--compression-type={codec}"]
    # These are librdkafka's defaults.
    load += ["--linger-ms=5", "--batch-size=1000000"]
    process = spawn(t.stack, t.home / "loadgen.log", *loadgen(t, *load))
    eventually(lambda: require(t.offsets(topic, LATEST)[0], "loadgen sends nothing"))
    first, before = t.offsets(topic, LATEST)[0], process_cpu_s(process.pid)
    time.sleep(2)
    sent, spent = t.offsets(topic, LATEST)[0] - first, process_cpu_s(process.pid) - before
    require(sent > t.n and process.poll() is None, "loadgen did not keep its rate")
    return Figure(spent / sent * t.n)
