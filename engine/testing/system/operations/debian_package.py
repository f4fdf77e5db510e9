"""Installs, runs, crashes, upgrades, removes and purges the Debian package.

The arguments are the package and a part of a scenario's name. Each scenario runs in a disposable
copy of this machine.
"""

import json
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from debian_host import PATIENCE_S, SYSTEMD, Host, obstacle
from nodes import until

CONFIG = "/etc/weir/server.properties"
UNIT = "/usr/lib/systemd/system/weir.service"
ENABLED = "/etc/systemd/system/multi-user.target.wants/weir.service"
AS_WEIR = "setpriv --reuid=weir --regid=weir --init-groups"
# The README's command, with a shorter measurement.
MAIN_JOB = "loadgen --rate 100000 --partitions 12 --warmup 5s --duration 5s --quiet --output result"
# The highest exposure that `systemd-analyze security` may report, on its scale of 100.
EXPOSURE_MAX = 20


class WithoutSystemd:
    """Runs the unit's ExecStart as its user, and receives its notification."""

    def __init__(self, host):
        self.host = host
        self.process = None

    def start(self):
        unit = self.host.path(UNIT).read_text()
        command = re.search(r"^ExecStart=(.*)$", unit, re.MULTILINE)[1]
        address = self.host.path("/run/notify")
        address.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            notify.bind(str(address))
            address.chmod(0o666)
            notify.setblocking(False)
            self.process = self.host.spawn(
                "echo $$ >/run/weir.pid; cd /var/lib/weir; export NOTIFY_SOCKET=/run/notify; "
                f"exec {AS_WEIR} {command} >>/run/weir.log 2>&1"
            )
            until("Weir is ready", lambda: self._is_ready(notify), PATIENCE_S)

    def _is_ready(self, notify):
        assert self.process.poll() is None, "the broker exited before it was ready"
        try:
            return b"READY=1" in notify.recv(4096).split(b"\n")
        except BlockingIOError:
            return False

    def pid(self):
        return int(self.host.run("cat /run/weir.pid"))

    def stop(self):
        self.host.run(f"kill -s TERM {self.pid()}")
        assert self.process.wait() == 0

    def crash_after(self, script, stdin):
        self.host.run(f"{script}; kill -s KILL {self.pid()}", stdin)
        self.process.wait()

    def log(self):
        return self.host.attempt("cat /run/weir.log")[1]


class UnderSystemd:
    """Controls the service with systemctl."""

    def __init__(self, host):
        self.host = host

    def show(self, name):
        return self.host.run(f"systemctl show --value --property={name} weir")

    def start(self):
        self.host.run("systemctl reset-failed; systemctl enable --now weir")

    def pid(self):
        return int(self.show("MainPID"))

    def stop(self):
        self.host.run("systemctl stop weir")
        assert self.show("Result") == "success"

    def crash_after(self, script, stdin):
        """The stop cancels the automatic restart, and lets systemd clean up after the service."""
        self.host.run(f"{script}; kill -s KILL {self.pid()}; systemctl stop weir", stdin)

    def log(self):
        return self.host.attempt("journalctl --sync; journalctl --output=cat --unit=weir")[1]


class Topic:
    """A topic with one partition, and the records that the broker has acknowledged."""

    PRODUCE = "weir produce --acks 1 orders"

    def __init__(self, host):
        self.host = host
        self.records = []
        host.run("weir topic create orders --partitions 1")

    def next_input(self):
        self.records += [f"order-{len(self.records) + n}" for n in range(100)]
        return "\n".join(self.records[-100:]) + "\n"

    def check(self):
        assert self.host.run("weir consume orders 2>/dev/null").split() == self.records


def install(host):
    host.run("dpkg --install /tmp/weir.deb")
    assert host.run("dpkg --verify weir") == ""
    assert host.run(f"stat -c '%U:%G %a' {CONFIG}") == "root:weir 640"
    assert host.run("stat -c '%U:%G %a' /var/lib/weir") == "weir:weir 750"
    assert int(host.run("id -u weir")) < 1000, "logind spares only a system user's shared memory"
    assert listening(host) == [], "the installation started the broker"
    for program in ["weir", "loadgen"]:
        assert ".TH" in host.run(f"zcat /usr/share/man/man1/{program}.1.gz")
        host.run(
            f"bash -ec '. /usr/share/bash-completion/completions/{program}; complete -p {program}'"
        )
        host.run(f"test -s /usr/share/zsh/vendor-completions/_{program}")
        host.run(f"test -s /usr/share/fish/vendor_completions.d/{program}.fish")
    host.run("test -s /usr/share/man/man1/weir-serve.1.gz")
    assert "rustls" in host.run("cat /usr/share/doc/weir/THIRD-PARTY-LICENSES")


def listening(host):
    sockets = host.run("ss --no-header --listening --numeric --tcp --udp").splitlines()
    return sorted({line.split()[4] for line in sockets})


def run_main_job(host):
    """One run loads the service in its sandbox, and the other one loadgen's embedded broker."""
    target = "--bootstrap-server 127.0.0.1:9092" if host.with_systemd else ""
    _, output = host.attempt(f"cd /tmp; {MAIN_JOB} {target}")
    assert host.path("/tmp/result/result.json").exists(), output
    result = json.loads(host.path("/tmp/result/result.json").read_text())
    counts = result["throughput"]
    print(f"      the main job: {result['outcome']}, {counts['consumed_records']} records")
    # A slow machine or an unoptimised build may miss the rate, but may not lose a record.
    assert result["outcome"] in ("passed", "overloaded", "invalid"), output
    assert counts["consumed_records"] == counts["acknowledged_records"] > 0, output


def crash_with_records_only_in_memory(host, service, topic):
    """The broker writes the tail cache to disk within half a second, so this can take attempts."""
    for _ in range(20):
        service.crash_after(topic.PRODUCE, topic.next_input())
        _, report = host.attempt(f"{AS_WEIR} weir repair /var/lib/weir/data")
        service.start()
        topic.check()
        if "bytes are in the shared-memory tail cache" in report:
            return
    raise AssertionError(f"no crash left records in the tail cache:\n{report}")


def upgrade(host, service, topic):
    """The next version has another configuration file, and the operator has edited this one."""
    host.run(f"echo num.partitions=7 >>{CONFIG}")
    edited = host.run(f"cat {CONFIG}")
    host.run(
        "cd /tmp; dpkg-deb --raw-extract weir.deb next;"
        "sed -i 's/^Version: .*/&+next/' next/DEBIAN/control;"
        f"echo '# A new comment.' >>next{CONFIG};"
        "dpkg-deb -Znone --build next next.deb"
    )
    before = service.pid()
    host.run("dpkg --force-confold --install /tmp/next.deb")
    assert host.run("dpkg-query --show weir").endswith("+next")
    assert host.run(f"cat {CONFIG}") == edited
    assert host.run(f"stat -c '%U:%G %a' {CONFIG}") == "root:weir 640"
    assert service.pid() == before, "the upgrade restarted the broker"
    topic.check()
    service.stop()
    service.start()
    topic.check()
    assert re.search(r"num\.partitions\s+7\b", host.run("weir config describe broker 1"))


def remove_and_purge(host, service, topic):
    checksums = "find /var/lib/weir -type f -exec cksum {} + | sort"
    if not host.with_systemd:
        service.stop()
    host.run("dpkg --remove weir")
    assert listening(host) == [], "the removal left the broker running"
    host.run(f"test ! -e /usr/bin/weir; test -e {CONFIG}")
    data = host.run(checksums)
    assert "/var/lib/weir" in host.run("dpkg --purge weir")
    host.run(f"test ! -e /etc/weir; test ! -L {ENABLED}")
    assert host.run(checksums) == data
    install(host)
    service.start()
    topic.check()


def life_cycle(host, service):
    install(host)
    service.start()
    assert listening(host) == ["127.0.0.1:9092", "127.0.0.1:9404"], listening(host)
    assert host.run(f"stat -c %U /proc/{service.pid()}") == "weir"
    topic = Topic(host)
    crash_with_records_only_in_memory(host, service, topic)
    run_main_job(host)
    upgrade(host, service, topic)
    remove_and_purge(host, service, topic)
    assert "wait for the disk" not in service.log()


def sandbox(host, service):
    """The sandbox is in force, and takes nothing from the broker that it has outside."""
    install(host)
    for unit in [UNIT, UNIT.replace("weir.", "weir-balancer.")]:
        assert host.run(f"systemd-analyze verify --man=no {unit}") == ""
        host.run(f"systemd-analyze security --offline=yes --threshold={EXPOSURE_MAX} {unit}")
    host.run(f"echo weir.pin.threads=true >>{CONFIG}")
    outside = WithoutSystemd(host)
    outside.start()
    io = re.search(r"\bio=(\w+)", outside.log())[1]
    cpus = host.run(f"grep Cpus_allowed_list /proc/{outside.pid()}/status")
    outside.stop()
    service.start()
    assert f"io={io}" in service.log()
    print(f"      the I/O back end in the sandbox: {io}")
    status = host.run(f"cat /proc/{service.pid()}/status")
    for line in [cpus, "Seccomp:\t2", "NoNewPrivs:\t1", "CapBnd:\t0000000000000000"]:
        assert line in status, status
    topic = Topic(host)
    host.run(topic.PRODUCE, topic.next_input())
    assert "/dev/shm/" in host.run(f"cat /proc/{service.pid()}/maps")
    assert "weir-tail-" in host.run("ls /dev/shm"), "the sandbox has a /dev/shm of its own"
    assert "WARN" not in service.log()

    host.run(f"install -d -o weir /srv/weir; echo log.dirs=/srv/weir >>{CONFIG}")
    assert not host.succeeds("systemctl restart weir")
    assert "read-only" in service.log()
    host.run(
        "mkdir /etc/systemd/system/weir.service.d;"
        "cat >/etc/systemd/system/weir.service.d/override.conf;"
        "systemctl daemon-reload; systemctl reset-failed; systemctl restart weir",
        "[Service]\nReadWritePaths=/srv/weir\n",
    )
    assert host.run("ls /srv/weir")


def supervision(host, service):
    """systemd reloads the broker, restarts it after a crash, and accepts a refusal as final."""
    install(host)
    service.start()
    topic, first = Topic(host), service.pid()
    host.run("systemctl reload weir")
    until("Weir reloads", lambda: "SIGHUP" in service.log(), PATIENCE_S)
    assert service.pid() == first

    host.run(f"{topic.PRODUCE}; kill -s KILL {first}", topic.next_input())
    until("Weir restarts", lambda: service.pid() not in (0, first), PATIENCE_S)
    until("Weir is ready", lambda: service.show("ActiveState") == "active", PATIENCE_S)
    topic.check()

    host.run(f"echo num.partitions=many >>{CONFIG}")
    assert not host.succeeds("systemctl restart weir")
    assert (service.show("SubState"), service.show("ExecMainStatus")) == ("failed", "2")
    assert "num.partitions" in service.log()


def quorum(host, service):
    """The start of a node lasts until a second voter exists, and a stop can cancel it."""
    install(host)
    cluster = (
        "process.roles=broker,controller\n"
        "controller.quorum.voters=1@127.0.0.1:9093,2@127.0.0.2:9093\n"
        "node.id={0}\nlisteners=PLAINTEXT://127.0.0.{0}:9092,CONTROLLER://127.0.0.{0}:9093\n"
    )
    host.run(f"cat >>{CONFIG}", cluster.format(1))
    for cancels in [True, False]:
        host.run("systemctl start --no-block weir")
        until("the controller listens", lambda: "127.0.0.1:9093" in listening(host), PATIENCE_S)
        assert service.show("ActiveState") == "activating"
        if cancels:
            service.stop()
    host.run("cat >/tmp/second.properties", cluster.format(2) + "log.dirs=/tmp/second\n")
    host.spawn("weir serve /tmp/second.properties >/tmp/second.log 2>&1", stdin=subprocess.DEVNULL)
    until("Weir is ready", lambda: service.show("ActiveState") == "active", PATIENCE_S)
    assert service.show("NRestarts") == "0"
    host.run("weir topic list")


SCENARIOS = {
    "life_cycle_without_systemd": (life_cycle, WithoutSystemd),
    "life_cycle_under_systemd": (life_cycle, UnderSystemd),
    "sandbox": (sandbox, UnderSystemd),
    "supervision": (supervision, UnderSystemd),
    "quorum": (quorum, UnderSystemd),
}


def main(package, only=""):
    names = [name for name in SCENARIOS if only in name]
    assert names, f"the scenarios are: {', '.join(SCENARIOS)}"
    reason = obstacle()
    if not reason and Path(UNIT).exists():
        reason = "the package is installed on this machine"
    if reason:
        print(f"    skipped: the Debian package: {reason}")
        return
    for name in names:
        scenario, manager = SCENARIOS[name]
        if manager is UnderSystemd and not Path(SYSTEMD).exists():
            print(f"    skipped: the Debian package, {name}: systemd is missing")
            continue
        with Host(with_systemd=manager is UnderSystemd) as host:
            shutil.copy(package, host.path("/tmp/weir.deb"))
            service = manager(host)
            try:
                scenario(host, service)
            except Exception:
                print(f"    {name}: FAILED. The broker's log:\n{service.log()}", flush=True)
                raise
        print(f"    {name}: ok", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
