"""Compares the host names for which the clients of Weir and Kafka accept a broker's certificate."""

import socket
import ssl
import subprocess
from itertools import product
from pathlib import Path

from admission_chains import ROOT, leaf

HOSTS = ["kafka-0.brokers", "kafka-0.a.ns.svc", "kafka", "my_kafka.brokers"]
NAMES = [*HOSTS, "KAFKA-0.Brokers", "kafka-0.brokers.", "*", "kafka*", "*.brokers", "*.*"]
NAMES += ["kafka-*.brokers", "*-0.brokers", "k*f*0.brokers", "kafka-0*.brokers", "x*.brokers"]
NAMES += ["kafka-0.*", "*.ns.svc", "*.*.ns.svc", "kafka-0.*.ns.svc", "*.*.*.svc", "*.*.*.*.svc"]
# A private mount namespace gives the command a hosts file of its own.
WITH_HOSTS = ["unshare", "-rm", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']


def cases():
    for name, host in product(NAMES, HOSTS):
        yield f"host {host} DNS:{name}", host, leaf(f"subjectAltName=DNS:{name}")
        yield f"host {host} CN={name}", host, leaf(subject=f"/CN={name}")
    names = ["IP:127.0.0.1", "DNS:127.0.0.1", "DNS:*.0.0.1", "email:a@kafka"]
    for name, host in product(names, ["127.0.0.1", "kafka"]):
        spec = leaf(f"subjectAltName={name}", subject=f"/CN={host}")
        yield f"host {host} {name} beside its CN", host, spec


def is_accepted(files, host, connect):
    """Whether the client that `connect` starts sends a request to a server with these files."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*files)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(120)
        connect(f"{host}:{listener.getsockname()[1]}")
        connection, _ = listener.accept()
        connection.settimeout(120)
        try:
            with context.wrap_socket(connection, server_side=True) as secured:
                return bool(secured.recv(1))
        except (ssl.SSLError, ConnectionError):
            return False


def host_differences(chains, weir, java):
    hosts, config = chains.home / "hosts", chains.home / "client.properties"
    hosts.write_text("".join(f"127.0.0.1 {host}\n" for host in ["localhost", *HOSTS]))
    trust = f"ssl.truststore.type=PEM\nssl.truststore.location={chains.issue((ROOT,), False)[0]}"
    config.write_text(f"security.protocol=SSL\n{trust}\n")
    source, commands, results = Path(__file__).with_name("ConnectingClient.java"), [], {}

    def from_weir(address):
        command = [weir, "topic", "list", "-b", address, "--command-config", config]
        commands.append(subprocess.Popen([*WITH_HOSTS, hosts, *command], stderr=subprocess.DEVNULL))

    def from_kafka(address):
        print(address, file=kafka.stdin, flush=True)

    command = [*java, f"-Djdk.net.hosts.file={hosts}", source, config]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True, **quiet) as kafka:
        for name, host, spec in cases():
            files = chains.issue((ROOT, spec))
            by_weir = is_accepted(files, host, from_weir)
            with commands.pop() as started:
                started.kill()
            results[name] = by_weir, is_accepted(files, host, from_kafka)
    print(f"    {len(results)} host names: Weir accepts {sum(one for one, _ in results.values())}")
    assert set(results.values()) >= {(True, True), (False, False)}
    for name, (by_weir, by_kafka) in results.items():
        if by_weir != by_kafka:
            yield f"only {'Weir' if by_weir else 'Kafka'} admits", name
