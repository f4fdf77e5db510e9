"""The examples of the manual that need one broker. Their pages hold the expected output.

procedures.py runs SCENARIOS. As a script, this file runs the clients that need Java or Go.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Producer, ShareConsumer
from dataset import client, produce
from manual import follow_in_shell
from nodes import until
from pages import PAGES, blocks, matches, sections
from runner import main

HERE = Path(__file__).resolve().parent


def every_example_has_a_test(_site):
    """Headings are unique, and a test names each feature's section and each one with output."""
    tests = "".join(path.read_text() for path in HERE.glob("*.py"))
    for page in PAGES:
        for title, _ in sections(page):
            if any(block.output for block in blocks(title)) or page.parent.name == "features":
                assert f'"{title}"' in tests, f"{page.name}: no test follows: {title}"


def outdated_output_is_rejected(_site):
    assert matches("A  B\n\n1  ... s\n", "A B\n1 25 s\n")
    for printed in ["", "A B C\n1 2 s\n", "A B\n2 2 s\n", "A B\n1 2 s\n1 3 s\n"]:
        assert not matches("A B\n1 ... s\n", printed), printed


def readme(site):
    """The README's broker has the default port, so it gets a network namespace of its own."""
    isolated = ["unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*isolated, "true"], check=False, capture_output=True).returncode:
        return print("    skipped: the README's commands need a network namespace")
    subprocess.run([*isolated, sys.executable, "-B", HERE / "readme.py", site.top], check=True)


def getting_started(site):
    """Also follows the sections that continue this example."""
    follow_in_shell(site, "Getting started")
    assert produce(site.servers(), "orders", [(0, None, b"unread")] * 500) == []
    for title in [
        "Find the cause of rising consumer lag",
        "Consumer groups",
        "Select a cluster",
        "Produce records",
        "Consume records",
        "JSON records",
        "Check cluster health",
        "Dynamic configuration",
        "Quotas",
    ]:
        follow_in_shell(site, title)
    assert "alice:paid" in site.weir("consume", "orders-copy", "--key-separator", ":")


def features(site):
    servers = site.nodes[1].standalone().address
    site.weir("topic", "create", "orders")
    assert produce(servers, "orders", [(0, None, b"hello")]) == []
    follow_in_shell(site, "Share groups")
    with ShareConsumer(
        {"bootstrap.servers": servers, "group.id": "workers", "log_level": 0}
    ) as worker:
        worker.subscribe(["orders"])
        until("the worker has the record", lambda: len(worker.poll(0.2)))
        worker.commit_sync()
        follow_in_shell(site, "Show the deliveries")

    hanging = Producer(client(servers, transactional_id="billing-7"))
    hanging.init_transactions(60)
    hanging.begin_transaction()
    hanging.produce("orders", b"uncommitted")
    assert hanging.flush(60) == 0
    follow_in_shell(site, "Transactions")
    is_open = ["transaction", "producers", "orders", "--open"]
    until("the transaction is aborted", lambda: site.table(*is_open) == [])

    for title in ["Dead letter queue", "Streams groups", "Retention and compaction"]:
        follow_in_shell(site, title)


def json_backup(site):
    """The restore has the committed records with their partitions, timestamps and tombstones."""
    servers = site.nodes[1].standalone().address
    site.weir("topic", "create", "orders", "--partitions", "3", "--config", "retention.ms=-1")
    producer = Producer(client(servers, transactional_id="shop"))
    producer.init_transactions(60)
    for value, finish in [
        (b"aborted", producer.abort_transaction),
        (b"\xff", producer.commit_transaction),
        (None, producer.commit_transaction),
    ]:
        producer.begin_transaction()
        for partition in range(3):
            producer.produce("orders", value, b"key", partition, timestamp=1000, headers={"h": "1"})
        assert producer.flush(60) == 0
        finish(60)
    until("the markers are written", lambda: not site.table("transaction", "producers", "orders", "--open"))
    os.umask(0o022)
    follow_in_shell(site, "Back up a topic as JSON")
    assert (site.top / "orders.jsonl").stat().st_mode & 0o077 == 0, "others can read the backup"
    follow_in_shell(site, "Restore a topic from JSON")

    def records(topic):
        lines = site.weir("consume", topic, "--read-committed", "--format", "json").splitlines()
        found = [json.loads(line) | {"topic": None, "offset": None} for line in lines]
        return sorted(found, key=lambda record: record["partition"])

    assert len(records("orders")) == 6 and records("orders-restored") == records("orders")
    again = site.run("produce", "orders-restored", "--format", "json", "--file", str(site.top / "orders.jsonl"))
    assert (again.returncode, again.stderr) == (0, ""), again


def run_client(site, language):
    """Saves the page's program under the name in its first line, and runs it."""
    address = site.nodes[1].standalone().address
    (program,) = blocks(language, [language.lower()])
    (site.top / program.text.split()[1]).write_text(program.text.replace("127.0.0.1:9092", address))
    follow_in_shell(site, "Produce and consume from a program")
    follow_in_shell(site, language)
    assert site.weir("consume", "payments", "--group", "billing") == "", "no offset was committed"


def python_client(site):
    run_client(site, "Python")


def java_client(site):
    (site.top / "libs").mkdir()
    for name in ["kafka-clients", "slf4j-api"]:
        (jar,) = Path(os.environ["CLIENT_LIBRARY"]).glob(f"{name}-*.jar")
        shutil.copy(jar, site.top / "libs")
    run_client(site, "Java")


def go_client(site):
    for name in ["go.mod", "go.sum"]:
        shutil.copy(Path(os.environ["CLIENT_LIBRARY"]) / name, site.top)
    os.environ["GOPROXY"] = "off"
    # A cold build can outlast the time limit of the page's command.
    subprocess.run(["go", "build", "github.com/twmb/franz-go/pkg/kgo"], cwd=site.top, check=True)
    run_client(site, "Go")


SCENARIOS = [
    getting_started,
    features,
    json_backup,
    python_client,
    readme,
    every_example_has_a_test,
    outdated_output_is_rejected,
]

if __name__ == "__main__":
    main({"java": java_client, "go": go_client}, limit="900")
