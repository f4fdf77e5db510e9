"""A network for containers: a bridge in a network namespace of its own, with no route out."""

import contextlib
import shutil
import socket
import subprocess
import tempfile
import threading
from pathlib import Path

from container_init import enter

SUBNET = "10.89.0"


class Namespace:
    """A network namespace, which lasts until `close` or until this process ends."""

    def __init__(self):
        line = ["unshare", "--net", "sh", "-c", "echo && exec cat"]
        self.holder = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout.readline(), "no network namespace can be created"
        self.pid = self.holder.pid
        self.launcher = ["nsenter", f"--net=/proc/{self.pid}/ns/net"]
        self.ip("link set lo up")

    def ip(self, *commands):
        line = [*self.launcher, "ip", "-batch", "-"]
        subprocess.run(line, input="\n".join(commands) + "\n", text=True, check=True)

    def close(self):
        self.holder.communicate()


def relay(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def forward(client, address):
    with client, contextlib.suppress(OSError), socket.create_connection(address) as server:
        responses = threading.Thread(target=relay, args=(server, client), daemon=True)
        responses.start()
        relay(client, server)
        responses.join()


class Network:
    """Plays the host of its containers. Leaving the context removes them, and prints their logs
    after a failure. A name keeps its address, and resolves from its first start on."""

    def __enter__(self):
        self.top = Path(tempfile.mkdtemp(prefix="weir-network-"))
        self.hosts, self.resolver = self.top / "hosts", self.top / "resolv.conf"
        self.hosts.write_text("127.0.0.1 localhost\n::1 localhost\n")
        self.resolver.write_text("nameserver 127.0.0.1\n")
        self.containers, self.members, self.published = [], {}, {}
        self.host, self.lock = Namespace(), threading.Lock()
        self.host.ip(
            "link add name bridge0 type bridge",
            f"address add {SUBNET}.1/24 dev bridge0",
            "link set bridge0 up",
        )
        return self

    def __exit__(self, failure, *_):
        for container in self.containers:
            if failure:
                tail = container.logs().splitlines()[-25:]
                print(f"--- container {container.name}", *(line[:400] for line in tail), sep="\n")
            container.remove()
        for listener, _ in self.published.values():
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        for namespace, _ in self.members.values():
            namespace.close()
        self.host.close()
        shutil.rmtree(self.top)

    def attach(self, name, aliases=()):
        """Returns the namespace and the address of this name."""
        with self.lock:
            if name not in self.members:
                number, namespace = len(self.members) + 2, Namespace()
                self.host.ip(
                    f"link add name veth{number} type veth peer name eth0 netns {namespace.pid}",
                    f"link set veth{number} master bridge0 up",
                )
                namespace.ip(f"address add {SUBNET}.{number}/24 dev eth0", "link set eth0 up")
                self.members[name] = namespace, f"{SUBNET}.{number}"
            names = " ".join(dict.fromkeys([name, *aliases]))
            if (line := f"{self.members[name][1]} {names}\n") not in self.hosts.read_text():
                with self.hosts.open("a") as hosts:
                    hosts.write(line)
            return self.members[name]

    def publish(self, port, address):
        """Forwards localhost:`port` of this network's host to `address`."""
        listening = threading.Event()

        def serve():
            enter(self.host.pid, "net")
            listener = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=1)
            self.published[port] = listener, address
            listening.set()
            with contextlib.suppress(OSError):
                while client := listener.accept()[0]:
                    target = self.published[port][1]
                    threading.Thread(target=forward, args=(client, target), daemon=True).start()

        if port in self.published:
            self.published[port] = self.published[port][0], address
            return
        threading.Thread(target=serve, daemon=True).start()
        assert listening.wait(60), f"port {port} cannot be published"

    def run(self, argv, input=None, timeout=120, namespace=None):
        """Runs a program of this machine in the network. Returns a CompletedProcess with text."""
        script = 'mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/resolv.conf'
        line = [*(namespace or self.host).launcher, "unshare", "--mount", "sh", "-c"]
        line += [f'{script} && shift 2 && exec "$@"', "sh", self.hosts, self.resolver, *argv]
        return subprocess.run(
            line, input=input or "", capture_output=True, text=True, timeout=timeout, check=False
        )
