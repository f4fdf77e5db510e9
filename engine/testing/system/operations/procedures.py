"""The procedures of the manual, and the failures that a cluster must survive unaided."""

import os
import shutil
import subprocess
from functools import partial

import examples
from dataset import Dataset, produce, settings_of
from manual import follow, follow_in_shell, start_three
from nodes import Node, free_port, until
from runner import main
from security_changes import change_security

INTERNAL = ["__consumer_offsets", "__transaction_state"]


def three_with_data(site):
    start_three(site)
    return Dataset(site.servers())


def lose_a_disk(site, data, victim):
    """The end of every procedure: the cluster must keep its promise for one lost disk."""
    site.until_replicated()
    for topic in ["orders", *INTERNAL]:
        assert settings_of(site.servers(), topic)["min.insync.replicas"] == "2", topic
    assert all(len(row["replicas"]) == 3 for row in site.table("cluster", "partitions"))
    site.weir("cluster", "restart-check", str(victim), "--wait")
    data.append(site.servers(), "orders", [(n, None, b"before the loss") for n in range(3)])
    site.nodes[victim].kill()
    site.nodes[victim].wipe()
    data.append(site.servers(), "orders", [(n, None, b"after the loss") for n in range(3)])
    data.check(site.servers())


def tls_and_scram(site):
    if not shutil.which("openssl"):
        return print("    skipped: the page on TLS and SCRAM needs openssl")
    follow_in_shell(site, "Start three nodes with TLS and SCRAM")
    # The page promises that the other procedures work with its start command.
    site.until_replicated()
    site.nodes[2].stop()
    site.nodes[2].wipe()
    site.nodes[2].start().ready()
    site.weir("cluster", "restart-check", "1", "--wait")
    site.until_replicated()
    assert all(len(row["replicas"]) == 3 for row in site.table("cluster", "partitions"))
    wrong = site.top / "wrong.properties"
    wrong.write_text((site.top / "admin.properties").read_text().replace("ADMIN_", "WRONG_"))
    assert site.run("topic", "list", "--command-config", str(wrong)).returncode != 0
    assert "orders" in site.weir("topic", "list")


def one_to_three(site):
    data = Dataset(site.nodes[1].standalone().address, open_transactions=True)
    follow(site, "From one node to three")
    data.commit_open_transactions(site.servers())
    lose_a_disk(site, data, 1)


def add_and_drain(site):
    data = three_with_data(site)
    follow(site, "Add a broker")
    assert any(4 in row["replicas"] for row in site.table("cluster", "partitions", "orders"))
    data.check(site.servers())
    follow(site, "Drain a broker")
    lose_a_disk(site, data, 2)


def add_a_broker(site):
    data = three_with_data(site)
    follow(site, "Add a broker")
    lose_a_disk(site, data, 1)


def rolling_restart(site):
    data = three_with_data(site)
    follow(site, "Rolling restart")
    lose_a_disk(site, data, 1)


def replace_a_disk(site):
    data = three_with_data(site)
    follow(site, "Replace a disk")
    lose_a_disk(site, data, 1)


def replace_a_machine(site):
    data = three_with_data(site)
    site.nodes[1].kill()
    follow(site, "Replace a machine")
    lose_a_disk(site, data, 2)


def restore_a_snapshot(site):
    data, node = three_with_data(site), site.nodes[2]
    node.stop()
    shutil.copytree(node.data, site.top / "snapshot")
    node.start().ready()
    site.until_replicated()
    data.append(site.servers(), "orders", [(n, None, b"after the snapshot") for n in range(3)])
    refused = site.run("rejoin", str(node.data), "--execute")
    assert refused.returncode == 1 and "stop it first" in refused.stderr, refused
    node.kill()
    node.wipe()
    shutil.copytree(site.top / "snapshot", node.data)
    follow(site, "Restore a node from a snapshot")
    lose_a_disk(site, data, 1)


def restore_a_backup(site):
    data = three_with_data(site)
    os.umask(0o022)
    follow(site, "Back up the volumes")
    assert (site.top / "backup-1.tar").stat().st_mode & 0o077 == 0, "others can read the archive"
    site.until_replicated()
    assert produce(site.servers(), "orders", [(0, None, b"after the backup")]) == []
    follow(site, "Restore the volumes")
    data.check(site.servers())
    lose_a_disk(site, data, 1)


def lost_majority(site):
    """Node 1 returns with records of several leader epochs that the survivor never saw."""
    data, nodes = three_with_data(site), site.nodes
    site.until_replicated()
    nodes[3].stop()
    for number in range(4):
        assert produce(site.servers(), "orders", [(n % 3, None, b"lost") for n in range(30)]) == []
        nodes[1 + number % 2].kill()
        nodes[1 + number % 2].start().ready()
    nodes[1].kill()
    nodes[2].kill()
    nodes[2].wipe()
    nodes[3].start()
    until("node 3 waits for a majority", lambda: "retrying" in nodes[3].output())
    follow(site, "Recover from a lost majority")
    data.append(site.servers(), "orders", [(n % 3, None, b"new %d" % n) for n in range(300)])
    follow(site, "Bring back a lost node")
    site.until_replicated()
    site.weir("cluster", "elect-leaders")
    data.check(site.servers())
    lose_a_disk(site, data, 3)


def all_addresses_change(site):
    data = three_with_data(site)
    for node in site.running():
        node.kill()
        node.move()
    start_three(site)
    lose_a_disk(site, data, 1)


def one_name_for_three_controllers(site):
    """Each node has a hosts file that lists its own address first."""
    if subprocess.run(["unshare", "-rm", "true"], check=False, capture_output=True).returncode:
        return print("    skipped: one DNS name for three controllers needs a mount namespace")
    port, hosts = free_port(), [f"127.0.22.{n}" for n in (1, 2, 3)]
    (site.top / "host.conf").write_text("multi on\n")
    os.environ["RESOLV_HOST_CONF"] = str(site.top / "host.conf")
    for index, host in enumerate(hosts):
        node, file = site.nodes[index + 1], site.top / f"hosts-{index}"
        file.write_text("".join(f"{one} weir\n" for one in hosts[index:] + hosts[:index]))
        bind = f'mount --bind {file} /etc/hosts && exec "$@"'
        node.launcher = ["unshare", "-rm", "sh", "-c", bind, "sh"]
        listeners = f"{node.address},CONTROLLER://{host}:{port}"
        args = ["--process.roles", "broker,controller", "--node.id", str(node.id)]
        args += ["--controller.quorum.bootstrap.servers", f"weir:{port}", "--listeners", listeners]
        node.start(*args, "--log.dirs", str(node.data))
    for node in site.running():
        rows = site.table("cluster", "describe", servers=node.ready().address)
        assert {row["name"]: row["value"] for row in rows}["controllers"] == [1, 2, 3], rows


def a_full_disk_hands_over(site):
    node = site.nodes[1]
    node.data.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=200m", "tmpfs", node.data]
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        return print("    skipped: a full disk needs the right to mount a tmpfs")
    try:
        data, filler = three_with_data(site), node.data / "filler"
        subprocess.run(
            ["dd", "if=/dev/zero", f"of={filler}", "bs=64k"], check=False, capture_output=True
        )
        data.append(
            site.servers(), "orders", [(n % 3, None, os.urandom(50_000)) for n in range(600)]
        )
        site.weir("topic", "create", "later", "--partitions", "6")

        def leaders():
            return {row["leader"] for row in site.table("cluster", "partitions")}

        until("node 1 leads nothing", lambda: leaders() == {2, 3})
        assert produce(site.servers(), "later", [(n, None, b"new") for n in range(6)]) == []
        data.check(site.servers())
        filler.unlink()
        until("node 1 leads again", lambda: site.run("cluster", "elect-leaders") and 1 in leaders())
        lose_a_disk(site, data, 2)
    finally:
        node.kill()
        subprocess.run(["umount", "-l", node.data], check=True)


def an_overridden_setting_is_reported(site):
    start_three(site)
    site.weir("config", "set", "broker", "", "min.insync.replicas=1")
    node = site.nodes[2]
    node.stop()
    node.start().ready()
    command = 'weir config set broker "" min.insync.replicas=2'
    until("the start names the command", lambda: command in node.output())
    site.weir("topic", "create", "orders")
    assert settings_of(site.servers(), "orders")["min.insync.replicas"] == "1"


def a_duplicate_node_id_can_be_corrected(site):
    def duplicate(node):
        node.start = lambda *args: Node.start(node, *(w if w != "3" else "2" for w in args))

    follow(site, "Start three nodes", before_start=duplicate, wait=False)
    until("a node refuses the duplicate", lambda: len(site.running()) < 3)
    for node in site.nodes.values():
        node.kill()
        node.start = partial(Node.start, node)
    lose_a_disk(site, three_with_data(site), 1)


def a_lost_tail_is_reported(site):
    node = site.nodes[1].standalone()
    site.weir("topic", "create", "orders")
    assert produce(node.address, "orders", [(0, None, b"record")], acks=1) == []
    node.kill()
    node.start().ready().stop()
    assert "may be lost" not in node.output(), "the tail survived"
    node.start().ready().kill()
    shutil.rmtree(node.memory)
    node.memory.mkdir()
    node.start().ready().stop()
    assert "RemoveIPC" in node.output() and "orders-0@1" in node.output()


def promote_a_shadow(site):
    source, shadow = site.nodes[1].standalone(), site.nodes[2]
    data = Dataset(source.address)
    args = ["--listen", shadow.address, "--log.dirs", str(shadow.data)]
    shadow.start(*args, "--weir.shadow.of", source.address).ready()

    def ends(node):
        rows = site.table("topic", "describe", *data.records, *INTERNAL, servers=node.address)
        return [[one["end"] for one in row["partitions"]] for row in rows]

    describe = partial(site.run, "topic", "describe", *data.records, *INTERNAL)
    until("the shadow has every topic", lambda: describe(servers=shadow.address).returncode == 0)
    until("the shadow has every record", lambda: ends(shadow) == ends(source))
    shadow.stop()
    source.stop()
    assert site.run("promote", str(source.data), "--execute").returncode == 1
    assert "Nothing was changed" in site.weir("promote", str(shadow.data))
    assert "weir promote" in site.run("serve", *args).stderr
    site.weir("promote", str(shadow.data), "--execute")
    data.append(shadow.standalone().address, "orders", [(0, None, b"promoted")])
    data.check(shadow.address)


SCENARIOS = [
    change_security,
    lost_majority,
    a_full_disk_hands_over,
    tls_and_scram,
    one_to_three,
    add_and_drain,
    add_a_broker,
    rolling_restart,
    replace_a_disk,
    replace_a_machine,
    restore_a_snapshot,
    restore_a_backup,
    all_addresses_change,
    one_name_for_three_controllers,
    an_overridden_setting_is_reported,
    a_duplicate_node_id_can_be_corrected,
    a_lost_tail_is_reported,
    promote_a_shadow,
    *examples.SCENARIOS,
]

if __name__ == "__main__":
    main({scenario.__name__: scenario for scenario in SCENARIOS})
