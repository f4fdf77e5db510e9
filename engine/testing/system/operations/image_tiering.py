"""The image tiers a topic to SeaweedFS over TLS, which it verifies with its own CA bundle."""

import os
import re
import socket
import ssl
import subprocess
import threading
from contextlib import suppress

from container import Network
from container_network import GATEWAY
from image_basics import PUBLISHED, READY, consume, output, produce
from nodes import until
from seaweedfs import SeaweedFs

BUNDLE = "etc/ssl/certs/ca-certificates.crt"
PORT = 9443


def issue_certificate(directory):
    """Returns the CA's certificate, and the TLS context of a server at the gateway."""
    common = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
    names = f"-addext subjectAltName=IP:{GATEWAY}"
    for line in [
        f"{common} -subj /CN=ca -keyout ca.key -out ca.crt",
        f"{common} -subj /CN=s3 -keyout s3.key -out s3.crt {signed} {names}",
    ]:
        subprocess.run(line.split(), cwd=directory, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "s3.crt", directory / "s3.key")
    return (directory / "ca.crt").read_text(), context


def relay(source, target):
    with suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def terminate_tls(context, port):
    """Listens where containers reach it, and forwards to a server on loopback."""
    listener = socket.create_server((GATEWAY, PORT))

    def serve(client):
        with (
            suppress(OSError),
            context.wrap_socket(client, server_side=True) as secure,
            socket.create_connection(("127.0.0.1", port)) as store,
        ):
            threading.Thread(target=relay, args=(store, secure), daemon=True).start()
            relay(secure, store)

    def accept():
        with suppress(OSError):
            while client := listener.accept()[0]:
                threading.Thread(target=serve, args=[client], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return listener


def tiers_over_tls(image, site):
    bundle = (image.root / BUNDLE).read_text()
    assert bundle.count("BEGIN CERTIFICATE") > 100
    roots = ssl.create_default_context(cadata=bundle).get_ca_certs()
    assert any("Amazon Root CA 1" in str(root["subject"]) for root in roots)
    if "WEED" not in os.environ:
        print("    skipped: the store, because SeaweedFS is not installed")
        return
    ca, context = issue_certificate(site.top)
    (site.top / "bundle.crt").write_text(bundle + ca)
    with SeaweedFs(site.top) as store, Network(image) as network:
        variables = {
            "KAFKA_WEIR_REMOTE_STORAGE_URL": "s3://history/image",
            "KAFKA_WEIR_REMOTE_STORAGE_ENDPOINT": f"https://{GATEWAY}:{PORT}",
            "KAFKA_REMOTE_LOG_MANAGER_TASK_INTERVAL_MS": "200",
            "AWS_ACCESS_KEY_ID": store.key,
            "AWS_SECRET_ACCESS_KEY": store.secret,
        }
        volumes = {f"/{BUNDLE}:ro": site.top / "bundle.crt"}
        with terminate_tls(context, store.ports["s3.port"]):
            node = image.run(network, "kafka", variables, ports=PUBLISHED, volumes=volumes)
            node.wait_for_log(READY)
            tiered = ["--config", "remote.storage.enable=true", "--config", "local.retention.ms=1"]
            output(node.exec(["weir", "topic", "create", "orders", *tiered]))
            produce(network, "first")
            node.wait_for_log("Evicted tiered segments")

            def cached():
                page = output(node.exec(["wget", "-qO-", "http://kafka:9404/metrics"]))
                return int(re.search(r"(?m)^weir_remote_cache_bytes (\d+)", page)[1])

            assert consume(network) == ["first"]
            until("the record has come from the store", cached)
            assert store.secret not in node.logs()


SCENARIOS = {"tiers_over_tls": tiers_over_tls}
