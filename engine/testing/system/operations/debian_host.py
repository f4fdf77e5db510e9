"""A disposable copy of this machine, in which a test can install a package and run systemd.

The copy is an overlay over the root file system. It has its own mount, PID, network, IPC, UTS and
cgroup namespaces, its own /dev, /run and /tmp, and only a loopback interface. The kernel's settings
are read-only in it.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from nodes import until

SYSTEMD = "/lib/systemd/systemd"
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8", "HOME": "/root"}
NAMESPACES = ["--mount", "--pid", "--net", "--ipc", "--uts", "--cgroup"]
PATIENCE_S = 300

# The arguments are the scratch directory and the command line of the first process.
BOOT = r"""
set -eu
cd "$1"
shift
mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
cd root
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev; done
mkdir dev/shm dev/pts ../tmp ../var-tmp
chmod 1777 ../tmp ../var-tmp
mount --bind ../tmp tmp
mount --bind ../var-tmp var/tmp
mount -t tmpfs tmpfs dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
ip link set lo up
mkdir .old
pivot_root . .old
cd /
umount --lazy /.old
# None of the machine's services starts in the copy, and dpkg has its default behavior.
rm -rf /etc/systemd/system/* /lib/systemd/system/*.wants /lib/systemd/system-generators
rm -f /lib/systemd/system/systemd-journald-audit.socket
rm -f /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/*
echo 0123456789abcdef0123456789abcdef >/etc/machine-id
mount --make-rshared /
touch /run/booted
denied=-sys_boot,-sys_module,-sys_time,-sys_rawio,-audit_control,-audit_read
exec setpriv --bounding-set=$denied env container=test "$@"
"""


def own_cgroup():
    """The directory of this process's cgroup in the version 2 hierarchy, if that is mounted."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    top = next((mount[1] for mount in mounts if mount[2] == "cgroup2"), None)
    own = Path("/proc/self/cgroup").read_text().partition("0::")[2].strip()
    return top and Path(top + own)


def obstacle():
    """The reason why this machine cannot run a Host, or None."""
    if os.geteuid() != 0:
        return "it needs root"
    for program in ["dpkg", "unshare", "nsenter", "setpriv", "pgrep", "ip", "ss"]:
        if not shutil.which(program, path=ENVIRONMENT["PATH"]):
            return f"{program} is missing"
    if not own_cgroup() or not os.access(own_cgroup(), os.W_OK):
        return "it needs a writable cgroup of version 2"
    if subprocess.run(["unshare", *NAMESPACES, "true"], check=False).returncode:
        return "it needs the permission to create namespaces"
    return None


class Host:
    """A context manager. Its first process is systemd, or else one that only sleeps."""

    def __init__(self, with_systemd):
        self.with_systemd = with_systemd
        self.pid = None

    def __enter__(self):
        self.scratch = Path(tempfile.mkdtemp(prefix="weir-debian-"))
        self.cgroup = own_cgroup() / self.scratch.name
        self.cgroup.mkdir()
        init = [SYSTEMD, "--unit=basic.target"] if self.with_systemd else ["sleep", "infinity"]
        join = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self.cgroup]
        unshare = ["unshare", "--kill-child", *NAMESPACES]
        self.unshare = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *join, *unshare, "sh", "-c", BOOT, "boot"]
            + [self.scratch, *init],
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
        )
        try:
            until("the copy of the machine has booted", self._has_booted, PATIENCE_S)
            if self.with_systemd:
                is_up = "systemctl is-active basic.target"
                until("systemd is up", lambda: self.succeeds(is_up), PATIENCE_S)
                self.run("systemctl start systemd-journald.service")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        # This kills the first process. Its end ends every other one, and with them all mounts.
        self.unshare.kill()
        self.unshare.wait()
        events = self.cgroup / "cgroup.events"
        until("all processes have ended", lambda: "populated 0" in events.read_text(), PATIENCE_S)
        for directory, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(directory)
        shutil.rmtree(self.scratch)

    def _has_booted(self):
        assert self.unshare.poll() is None, "the copy of the machine did not start"
        children = subprocess.run(
            ["pgrep", "--parent", str(self.unshare.pid)], check=False, stdout=subprocess.PIPE
        ).stdout.split()
        self.pid = int(children[0]) if children else None
        return self.pid and self._has_own_root() and self.path("/run/booted").exists()

    def _has_own_root(self):
        return self.path("/").stat().st_dev != Path("/").stat().st_dev

    def path(self, inside):
        """The path through which this process reaches a file of the copy."""
        return Path(f"/proc/{self.pid}/root{inside}")

    def spawn(self, script, **options):
        """Starts a shell script as root in the copy."""
        line = ["nsenter", f"--target={self.pid}", "--all", "--root", "--wd", "sh", "-ec", script]
        return subprocess.Popen(line, env=ENVIRONMENT, text=True, **options)

    def attempt(self, script, stdin=""):
        """Returns the exit code of a shell script, and all of its output."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = self.spawn(script, **pipes)
        output, _ = process.communicate(stdin, timeout=PATIENCE_S)
        return process.returncode, output.strip()

    def succeeds(self, script):
        return self.attempt(script)[0] == 0

    def run(self, script, stdin=""):
        """Returns the output of a shell script, which must succeed."""
        code, output = self.attempt(script, stdin)
        assert code == 0, f"`{script}` exited with code {code}:\n{output}"
        return output
