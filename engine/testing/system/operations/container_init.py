"""Starts one process in a container, as the runtime of a container engine does.

The argument is a JSON file that container.py writes. With the key `join`, the process enters a
running container. Otherwise it becomes PID 1 of a new one. This program exits with the exit code
of that process, and kills it when the descriptor `lifeline` is closed.
"""

import ctypes
import errno
import json
import os
import select
import signal
import socket
import struct
import sys
import warnings  # noqa: F401 (os.execvpe imports it, after the host's files are out of reach)
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
NAMESPACES = {"cgroup": 0x2000000, "ipc": 0x8000000, "uts": 0x4000000, "mnt": 0x20000}
CLONE_NEWPID = 0x20000000
MS_RDONLY, MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE, MNT_DETACH = 1, 32, 4096, 16384, 1 << 18, 2
PR_SET_SECCOMP, PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 24, 38, 2
# These are io_uring_setup to io_uring_register, which `cargo xtask deny-io-uring` denies too.
FIRST_IO_URING_CALL, LAST_IO_URING_CALL = 425, 427


def call(name, *args):
    args = [ctypes.c_long(a) if isinstance(a, int) else a for a in args]
    args = [os.fsencode(a) if isinstance(a, str | Path) else a for a in args]
    if getattr(LIBC, name)(*args) != 0:
        raise OSError(ctypes.get_errno(), f"{name}{args}: {os.strerror(ctypes.get_errno())}")


def enter(pid, namespace):
    with open(f"/proc/{pid}/ns/{namespace}") as file:
        call("setns", file.fileno(), 0)


def mount(kind, target, flags=0, options=None):
    target.mkdir(parents=True, exist_ok=True)
    call("mount", kind, target, kind, flags, options)


def bind(source, target, read_only=False):
    target.parent.mkdir(parents=True, exist_ok=True)
    if not target.exists():
        target.mkdir() if Path(source).is_dir() else target.touch()
    call("mount", source, target, None, MS_BIND, None)
    if read_only:
        call("mount", None, target, None, MS_BIND | MS_REMOUNT | MS_RDONLY, None)


def mount_kernel_file_systems(root, cgroup):
    mount("proc", root / "proc")
    mount("sysfs", root / "sys", MS_RDONLY)
    mount("tmpfs", root / "sys/fs/cgroup", options="mode=755")
    if cgroup:
        is_v1 = Path(cgroup, "memory.limit_in_bytes").exists()
        bind(cgroup, root / "sys/fs/cgroup" / ("memory" if is_v1 else ""), read_only=True)
    mount("tmpfs", root / "dev", options="mode=755")
    mount("tmpfs", root / "dev/shm", options="mode=1777,size=64m")
    for device in ["null", "zero", "full", "random", "urandom"]:
        bind(f"/dev/{device}", root / "dev" / device)
    for name, target in {"fd": "", "stdin": "/0", "stdout": "/1", "stderr": "/2"}.items():
        (root / "dev" / name).symlink_to(f"/proc/self/fd{target}")


def create(spec):
    root = Path(spec["root"])
    call("unshare", sum(NAMESPACES.values()))
    call("mount", None, "/", None, MS_REC | MS_PRIVATE, None)
    socket.sethostname(spec["hostname"])
    bind(root, root)
    mount_kernel_file_systems(root, spec["cgroup"])
    for path in spec["tmpfs"]:
        mount("tmpfs", root / path.lstrip("/"), options="mode=1777")
    for path, source, read_only in sorted(spec["mounts"]):
        bind(source, root / path.lstrip("/"), read_only)
    os.chdir(root)
    call("pivot_root", ".", ".")
    call("umount2", ".", MNT_DETACH)
    if spec["read_only"]:
        call("mount", None, "/", None, MS_BIND | MS_REMOUNT | MS_RDONLY, None)


def deny_io_uring():
    load_number, jump_if_at_least, jump_if_above, leave = 0x20, 0x35, 0x25, 0x06
    steps = [
        (load_number, 0, 0, 0),
        (jump_if_at_least, 0, 2, FIRST_IO_URING_CALL),
        (jump_if_above, 1, 0, LAST_IO_URING_CALL),
        (leave, 0, 0, 0x50000 | errno.EPERM),
        (leave, 0, 0, 0x7FFF0000),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    call("prctl", PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0)


def drop_privileges(uid, gid, groups):
    for capability in range(int(Path("/proc/sys/kernel/cap_last_cap").read_text()) + 1):
        call("prctl", PR_CAPBSET_DROP, capability, 0, 0, 0)
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)
    call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    deny_io_uring()


def become(spec, started):
    """Replaces this process. The descriptor `started` closes when that has happened."""
    if spec["cgroup"]:
        Path(spec["cgroup"], "cgroup.procs").write_text("0")
    os.umask(0o022)
    os.setsid()
    if "join" in spec:
        for namespace in NAMESPACES:
            enter(spec["join"], namespace)
    else:
        create(spec)
    drop_privileges(*spec["user"])
    os.chdir(spec["directory"])
    for number in [signal.SIGPIPE, signal.SIGXFSZ, signal.SIGINT, signal.SIGQUIT]:
        signal.signal(number, signal.SIG_DFL)
    os.set_inheritable(started, False)
    os.execvpe(spec["argv"][0], spec["argv"], spec["env"])


def main():
    spec = json.loads(Path(sys.argv[1]).read_text())
    lifeline, report = spec["lifeline"], spec["report"]
    os.set_inheritable(lifeline, False)
    enter(spec["network"], "net")
    enter(spec["join"], "pid") if "join" in spec else call("unshare", CLONE_NEWPID)
    if (child := os.fork()) == 0:
        try:
            become(spec, report)
        except OSError as error:
            os.write(2, f"cannot start {spec['argv'][0]}: {error}\n".encode())
        os._exit(127)
    os.write(report, str(child).encode())
    os.close(report)
    if lifeline in select.select([lifeline, os.pidfd_open(child)], [], [])[0]:
        os.kill(child, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    sys.exit(code if code >= 0 else 128 - code)


if __name__ == "__main__":
    main()
