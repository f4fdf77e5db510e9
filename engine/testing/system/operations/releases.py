"""The data of every release opens whole, tested with the binaries in $RELEASES/COMMIT/."""

import os
import subprocess
from functools import partial
from pathlib import Path

import last_manual
from dataset import Dataset, committed
from manual import follow, start_three
from nodes import LAST_RELEASE, TOP, WEIR, until
from procedures import lose_a_disk
from released_buckets import bucket_of
from runner import main

RELEASES = Path(os.environ.get("RELEASES", TOP / "target/releases"))
FIRST, WITH_CLUSTERS, WITH_BUCKETS = "7b6f476", "919a7f9", "e4b4a877"
COMMITS = [FIRST, WITH_CLUSTERS, WITH_BUCKETS, "d3aeaa57", "a0a89e1b", LAST_RELEASE]
AUTHORIZER = ["--authorizer.class.name", "StandardAuthorizer", "--super.users", "User:ANONYMOUS"]


def since(commit):
    return COMMITS[COMMITS.index(commit) :]


def use(site, release):
    for node in site.nodes.values():
        node.program = str(RELEASES / release / "weir")
        node.extra = [] if release == FIRST else AUTHORIZER


def upgrade(node):
    node.program = WEIR


def add_security(site, release):
    """Stores an ACL and a SCRAM user if the release has them, and returns a check for both."""
    if release == FIRST:
        return lambda: None
    (site.top / "password").write_text("secret")
    site.weir("user", "set", "alice", "--password-file", str(site.top / "password"))
    site.weir("acl", "allow", "User:alice", "write", "--topic", "orders")

    def listed():
        return site.table("acl", "list"), site.table("user", "list")

    before = until("the ACL and the user are listed", lambda: all(listed()) and listed())

    def check():
        assert listed() == before

    return check


def standalone(release, ending, site):
    """After a clean stop the broker first runs standalone; after a kill it forms a cluster at once."""
    use(site, release)
    node = site.nodes[1].standalone()
    data, check_security = (
        Dataset(node.address, open_transactions=True),
        add_security(site, release),
    )
    if ending == "kill":
        node.kill()
        # The procedure starts by stopping the node.
        node.stop = lambda: delattr(node, "stop")
    else:
        # Earlier releases derived the placement of groups from this setting.
        size = "104857600" if release == FIRST else "16777216"
        site.weir("config", "set", "topic", "__consumer_offsets", f"segment.bytes={size}")
        node.stop()
        upgrade(node)
        data.check(node.standalone().address)
        check_security()
    follow(site, "From one node to three", before_start=upgrade)
    data.check(site.servers())
    data.commit_open_transactions(site.servers())
    check_security()
    lose_a_disk(site, data, 1)


def rolling_upgrade(release, site):
    use(site, release)
    start_three(site)
    data = Dataset(site.servers(), open_transactions=True)
    check_security = add_security(site, release)

    def upgrade_under_load(node):
        data.append(site.servers(), "orders", [(n, None, b"mixed releases") for n in range(3)])
        upgrade(node)

    follow(site, "Rolling restart", before_start=upgrade_under_load)
    data.commit_open_transactions(site.servers())
    check_security()
    lose_a_disk(site, data, 2)


def stranded_offsets_return(site):
    use(site, FIRST)
    data = Dataset(site.nodes[1].standalone().address)
    use_next = str(RELEASES / WITH_CLUSTERS / "weir")
    follow(
        site, "From one node to three", before_start=lambda node: setattr(node, "program", use_next)
    )
    assert committed(site.servers()) != data.offsets, "that release strands offsets"
    follow(site, "Rolling restart", before_start=upgrade)
    until("the offsets are restored", lambda: committed(site.servers()) == data.offsets)
    assert "min.insync.replicas=2" in site.nodes[1].output(), "the start names the command"
    site.weir("config", "set", "broker", "", "min.insync.replicas=2")
    lose_a_disk(site, data, 1)


def write_fixture(release, site):
    """Stores the directory of a killed broker for the simulator's upgrade test."""
    use(site, release)
    node = site.nodes[1]
    node.extra = ["--weir.journal.bytes", "0"]
    data = Dataset(node.standalone().address, open_transactions=True)
    node.kill()
    fixture = TOP / f"engine/testing/sim_cluster/tests/releases/{release}.tar.gz"
    tar = ["tar", "-czf", fixture, "--owner=0", "--group=0", "--numeric-owner", "--sparse"]
    subprocess.run(
        [*tar, "--exclude=reserve", "--exclude=memory*", "-C", node.data, "."], check=True
    )
    assert data.open


SCENARIOS = {"stranded_offsets": stranded_offsets_return} | last_manual.SCENARIOS
for commit in since(WITH_CLUSTERS):
    SCENARIOS[f"rolling_upgrade_{commit}"] = partial(rolling_upgrade, commit)
for commit in since(WITH_BUCKETS):
    SCENARIOS[f"bucket_of_{commit}"] = partial(bucket_of, RELEASES / commit)
for commit in COMMITS:
    SCENARIOS[f"stopped_{commit}"] = partial(standalone, commit, "stop")
    SCENARIOS[f"killed_{commit}"] = partial(standalone, commit, "kill")
    if os.environ.get("WRITE_FIXTURES"):
        SCENARIOS[f"fixture_{commit}"] = partial(write_fixture, commit)

if __name__ == "__main__":
    main(SCENARIOS)
