"""The two release promises, tested against the binaries in $RELEASES/COMMIT/."""

import os
import re
import resource
import subprocess
from functools import partial
from pathlib import Path

import interfaces
import released_inputs
import released_plans
import released_values
from dataset import Dataset, committed
from manual import follow, start_three
from nodes import TOP, WEIR, free_port, until
from procedures import lose_a_disk
from released_buckets import bucket_of
from released_registry import registry_beside_a_proxy
from rollback import rollback
from runner import main

RELEASES = Path(os.environ.get("RELEASES", TOP / "target/releases"))
LOADGEN = str(Path(WEIR).with_name("loadgen"))
FIRST, WITH_CLUSTERS, WITH_HANDOVERS = "7b6f476", "919a7f9", "e4b4a877"
WITH_BALANCER, WITH_PROXIES = "d3aeaa57", "a0a89e1b"
COMMITS = [FIRST, WITH_CLUSTERS, WITH_HANDOVERS, WITH_BALANCER, WITH_PROXIES]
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


def names_remain(release, site):
    use(site, release)
    node, metrics = site.nodes[1], f"127.0.0.1:{free_port()}"
    node.extra = ["--weir.metrics.listen", metrics]
    data = Dataset(node.standalone().address)

    def names(loadgen, out, stored_plan=None):
        data.append(node.address, "orders", [(0, None, b"for the metrics")])
        found = interfaces.flags(node.program) | interfaces.admin_fields(site, node.program)
        found |= {f"loadgen {flag}" for flag in interfaces.flags(loadgen)}
        found |= interfaces.metrics(metrics) | interfaces.api_versions(node.address)
        return found | interfaces.result_fields(loadgen, site.top / out, stored_plan)

    # The first release writes no plan on a busy machine, so the one that it published stands in.
    show = ["git", "-C", TOP, "show", f"{FIRST}:results/2026-11-21-plan/plan.json"]
    stored_plan = subprocess.check_output(show) if release == FIRST else None
    old = names(str(RELEASES / release / "loadgen"), "old", stored_plan)
    assert len(old) > 500, f"only {len(old)} names were found"
    node.stop()
    upgrade(node)
    node.standalone()

    def is_hidden_flag(name):
        return re.match("loadgen .*--", name) and interfaces.accepts(LOADGEN, name.split()[1:])

    assert not is_hidden_flag("loadgen compare --no-such-flag")
    new = names(LOADGEN, "new") | interfaces.timed_fields(LOADGEN)
    missing = [name for name in old - new if not interfaces.is_left_empty(name, new)]
    missing = [name for name in missing if not is_hidden_flag(name)]
    assert not missing, sorted(missing)


def mixed_agents(release, site):
    """A run with an agent of another release either works or names the version as the cause."""
    node, old = site.nodes[1].standalone(), str(RELEASES / release / "loadgen")
    for program, coordinator in ((old, LOADGEN), (LOADGEN, old)):
        address = f"127.0.0.1:{free_port()}"
        line = [coordinator, "--bootstrap-server", node.address, "--agents", address]
        line += ["--rate", "100", "--duration", "2s", "--output", site.top / address]
        serve = [program, "agent", "--listen", address]
        with subprocess.Popen(serve, stdout=subprocess.PIPE, text=True) as agent:
            try:
                assert "listening" in agent.stdout.readline()
                done = subprocess.run(line, check=False, capture_output=True, text=True, timeout=90)
            finally:
                agent.kill()
        assert done.returncode == 0 or "use the same version" in done.stderr, done.stderr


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


SCENARIOS = {"stranded_offsets": stranded_offsets_return}
for commit in since(WITH_CLUSTERS):
    SCENARIOS[f"rolling_upgrade_{commit}"] = partial(rolling_upgrade, commit)
    for role in ("standalone", "member"):
        SCENARIOS[f"rollback_of_{role}_to_{commit}"] = partial(
            rollback, RELEASES / commit, role, commit != WITH_CLUSTERS
        )
for commit in since(WITH_BALANCER):
    SCENARIOS[f"mixed_agents_of_{commit}"] = partial(mixed_agents, commit)
    SCENARIOS[f"registry_beside_a_proxy_of_{commit}"] = partial(
        registry_beside_a_proxy, RELEASES / commit, commit in since(WITH_PROXIES)
    )
SCENARIOS["values_of_changed_units"] = released_values.changed_units_are_found
SCENARIOS["values_of_reused_plan_fields"] = partial(
    released_plans.reused_plan_fields_are_found, RELEASES / WITH_BALANCER, RELEASES / WITH_PROXIES
)
for commit in since(WITH_HANDOVERS):
    for case in released_plans.CASES:
        # 0.1.0 does not plan replication through the bucket.
        if (commit, case) != (WITH_HANDOVERS, "bucket"):
            SCENARIOS[f"{case}_plan_values_of_{commit}"] = partial(
                released_plans.plan_values, RELEASES / commit, case
            )
    # 0.2.0 refused these lines without --lower-internal.
    if commit != WITH_BALANCER:
        SCENARIOS[f"weir_cluster_lines_of_{commit}"] = partial(
            released_inputs.weir_cluster_lines, RELEASES / commit
        )
    SCENARIOS[f"bucket_of_{commit}"] = partial(bucket_of, RELEASES / commit)
for commit in COMMITS:
    for replay in released_inputs.REPLAYS + released_values.COMPARISONS:
        SCENARIOS[f"{replay.__name__}_of_{commit}"] = partial(replay, RELEASES / commit)
    SCENARIOS[f"stopped_{commit}"] = partial(standalone, commit, "stop")
    SCENARIOS[f"killed_{commit}"] = partial(standalone, commit, "kill")
    SCENARIOS[f"names_of_{commit}"] = partial(names_remain, commit)
    if os.environ.get("WRITE_FIXTURES"):
        SCENARIOS[f"fixture_{commit}"] = partial(write_fixture, commit)

if __name__ == "__main__":
    # The releases are built without optimization. In such a build, `loadgen plan` of d3aeaa57
    # needs more than the usual 8 MiB of stack.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_STACK)
    resource.setrlimit(resource.RLIMIT_STACK, (64 << 20, hard_limit))
    # The comparison of names measures two plans, which takes five minutes on a busy machine.
    main(SCENARIOS, limit="900")
