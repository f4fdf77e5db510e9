"""Starts the image with the Kafka modules of Testcontainers, and passes a record through each.

The variables TESTCONTAINERS_FOR_* name the libraries that xtask has installed.
"""

import json
import os
import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from container import Network
from image_basics import output, passes_a_record

DRIVERS = Path(__file__).with_name("testcontainers_drivers")
# The modules for Node and Python read the tag as a version of Confluent Platform.
KRAFT_IMAGE, ZOOKEEPER_IMAGE = "weir:8.0.0", "weir:7.0.0"
# These keep the libraries from pulling their helper images.
VARIABLES = {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    "TESTCONTAINERS_CHECKS_DISABLE": "true",
    "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
}

# Weir rejects the SCRAM of librdkafka before 2.6.1, which Debian's kcat uses.
PRODUCER = """
import json, os, sys
from confluent_kafka import Producer

def finish(error, *_):
    print(error.name() if error else "delivered", flush=True)
    os._exit(0)

producer = Producer(json.load(sys.stdin) | {"error_cb": finish})
producer.produce("orders", b"first", on_delivery=finish)
producer.flush()
"""


def command(language, library):
    # Debian's Docker is older than the default API version of the Java library.
    java = ["java", "-XX:TieredStopAtLevel=1", "-Dapi.version=1.41", "-cp", f"{library}/*"]
    return {
        "PYTHON": [library, "-B", DRIVERS / "driver.py"],
        "NODE": ["env", f"NODE_PATH={library}", "node", DRIVERS / "driver.cjs"],
        "JAVA": [*java, DRIVERS / "Driver.java"],
        "GO": [library],
    }[language]


@contextmanager
def started(image, language, *args):
    """Yields the bootstrap server that the module reports."""
    image.engine("tag", image.name, ZOOKEEPER_IMAGE)
    line = [*command(language, os.environ[f"TESTCONTAINERS_FOR_{language}"]), *args]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(line, env=os.environ | VARIABLES, text=True, **pipes) as driver:
        said = ""
        while not (last := driver.stdout.readline()).startswith("ready "):
            assert last, f"the module did not start the container:\n{said}"
            said += last
        yield last.split()[1].removeprefix("PLAINTEXT://")
        said = driver.communicate("", 120)[0]
    assert driver.returncode == 0, said


def serves(language, args, image, _):
    with started(image, language, *args) as server:
        passes_a_record(Network(image), server=server)


def create_keystore(directory, password):
    key, certificate, store = (directory / name for name in ["key.pem", "ca.pem", "store.pfx"])
    request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"]
    request += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate]
    export = ["pkcs12", "-export", "-inkey", key, "-in", certificate, "-out", store]
    for line in [request, [*export, "-passout", f"pass:{password}"]]:
        output(subprocess.run(["openssl", *line], capture_output=True, text=True, check=False))
    return store, certificate


def node_with_sasl(image, site):
    keystore, certificate = create_keystore(site.top, "store-secret")
    with started(image, "NODE", KRAFT_IMAGE, keystore) as server:
        for password, outcome in [("wrong", "_AUTHENTICATION"), ("app-secret", "delivered")]:
            settings = {
                "bootstrap.servers": server,
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": str(certificate),
                "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.username": "app",
                "sasl.password": password,
            }
            done = Network(image).run([sys.executable, "-c", PRODUCER], json.dumps(settings))
            assert output(done) == f"{outcome}\n"


def needing(language, scenario):
    def skip(*_):
        print(f"    skipped: Testcontainers for {language.title()} is not installed")

    return scenario if f"TESTCONTAINERS_FOR_{language}" in os.environ else skip


SCENARIOS = {"node_with_sasl": needing("NODE", node_with_sasl)} | {
    name: needing(language, partial(serves, language, args))
    for name, language, *args in [
        ("java_apache", "JAVA", KRAFT_IMAGE, "apache/kafka"),
        ("java_confluent", "JAVA", KRAFT_IMAGE, "confluentinc/cp-kafka"),
        ("go", "GO", KRAFT_IMAGE),
        ("python_with_zookeeper", "PYTHON", KRAFT_IMAGE, "zookeeper"),
        ("python_with_kraft", "PYTHON", KRAFT_IMAGE, "kraft"),
        ("node_with_zookeeper", "NODE", ZOOKEEPER_IMAGE),
        ("node_with_kraft", "NODE", KRAFT_IMAGE),
    ]
}
