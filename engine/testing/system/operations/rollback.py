"""A rollback after handovers and a kill: the older release reads every record, or refuses."""

import hashlib
import socket
import struct
import urllib.request

from dataset import produce, read
from kafka.record.default_records import DefaultRecordBatchBuilder
from nodes import SMALL, WEIR, free_port, until

SHARDS = 2


def digest(directory):
    files = sorted(path for path in directory.rglob("*") if path.is_file())
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}


def active_shards(metrics):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    page = opener.open(f"http://{metrics}/metrics", timeout=30).read().decode()
    (line,) = [line for line in page.splitlines() if line.startswith("weir_shards_active ")]
    return int(line.split()[1])


def saturate(node, is_done):
    """Sends small gzip batches, which the broker must decompress, until `is_done`."""
    builder = DefaultRecordBatchBuilder(2, 1, False, -1, -1, -1, batch_size=1 << 24)
    builder.append(0, None, None, bytes(6 << 20), [])
    batch = bytes(builder.build())
    request = struct.pack(">hhihhhiih3s", 0, 3, 1, -1, -1, 1, 30_000, 1, 3, b"hot")
    request += struct.pack(">iii", 1, 0, len(batch)) + batch
    frame = struct.pack(">i", len(request)) + request
    host, port = node.address.split(":")
    with socket.create_connection((host, int(port)), 60) as connection:
        responses = connection.makefile("rb")
        connection.sendall(frame * 20)
        while not is_done():
            connection.sendall(frame * 20)
            for _ in range(20):
                responses.read(*struct.unpack(">i", responses.read(4)))


def rollback(release, role, must_open, site):
    """Each scenario has its own process, so it may change the settings of all its nodes."""
    SMALL[SMALL.index("--weir.shards") + 1] = str(SHARDS)
    node, metrics, old = site.nodes[1], f"127.0.0.1:{free_port()}", str(release / "weir")
    node.extra = ["--weir.journal.bytes", "25165824", "--weir.metrics.listen", metrics]
    # Records must come back from the journal, not from the shared-memory tail cache.
    node.memory_setting = "none"
    args = ["--listeners", node.address, "--log.dirs", str(node.data)]
    if role == "member":
        args[1] += f",CONTROLLER://{node.controller}"
        args += ["--process.roles", "broker,controller", "--node.id", "1"]
        args += ["--controller.quorum.bootstrap.servers", node.controller]
    written = []

    def append(count):
        for _ in range(count):
            records = [(partition, None, b"%d" % len(written)) for partition in range(3)]
            assert produce(node.address, "orders", records) == []
            written.extend(records)

    def check():
        assert read(node.address, "orders") == sorted(written, key=lambda record: record[0])

    node.program = old
    node.start(*args).ready()
    site.weir("topic", "create", "orders", "--partitions", "3", "--replication-factor", "1")
    append(1)
    node.stop()
    node.program = WEIR
    node.start().ready()
    site.weir("topic", "create", "hot", "-r", "1", "-c", "weir.record.validation=all")
    append(5)
    saturate(node, lambda: active_shards(metrics) == SHARDS)
    append(5)
    until("the second shard is idle again", lambda: active_shards(metrics) == 1)
    append(20)
    node.kill()
    before, node.program = digest(node.data), old
    node.start()
    until("it starts or exits", lambda: "listening on" in node.output() or not node.is_running())
    if node.is_running():
        check()
        append(1)
        node.kill()
    else:
        assert not must_open and "format" in node.output(), node.output()
        after = digest(node.data)
        changed = [path for path in before if before[path] != after.get(path)]
        assert all("__cluster_metadata" in str(path) for path in changed), changed
    node.program = WEIR
    node.start().ready()
    check()
