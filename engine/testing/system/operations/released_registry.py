"""A schema registry that a release reached directly stays reachable beside a proxy variable."""

import json
import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from dataset import produce
from nodes import WEIR, free_port

# The Avro string "hi" under the schema IDs 1 and 2.
VALUES = [b"\0\0\0\0\1\4hi", b"\0\0\0\0\2\4hi"]


class Stub(BaseHTTPRequestHandler):
    """Serves as a registry or as a proxy. Without a status, it never responds."""

    def do_GET(self):
        self.server.requests += 1
        if not self.server.status:
            self.rfile.read()
            return
        self.rfile.read(int(self.headers.get("content-length", 0)))
        body = json.dumps({"id": 1, "schema": '"string"'}).encode()
        self.send_response(self.server.status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


def serve(status):
    server = ThreadingHTTPServer(("127.0.0.1", 0), Stub)
    server.status, server.requests = status, 0
    server.url = f"http://127.0.0.1:{server.server_port}"
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def registry_beside_a_proxy(release, knows_proxies, site):
    """A program that knows proxies tries the proxy first, and warns once when it bypasses it."""
    node, registry, current = site.nodes[1].standalone(), serve(200), Path(WEIR).parent
    site.weir("topic", "create", "orders", "--partitions", "1")
    produce(node.address, "orders", [(0, None, value) for value in VALUES])
    env = {name: value for name, value in os.environ.items() if name.lower() != "no_proxy"}

    def run(proxy, *line):
        line += ("--bootstrap-server", node.address, "--schema-registry", registry.url)
        variables = env | {"http_proxy": proxy}
        return subprocess.run(line, env=variables, check=False, capture_output=True, text=True)

    def consume(programs, proxy, *flags):
        line = ["consume", "orders", "--from-beginning", "--max-messages", "2", "--format", "json"]
        done = run(proxy, programs / "weir", *line, *flags)
        values = [json.loads(record).get("value_decoded") for record in done.stdout.splitlines()]
        return values, done.stderr

    closed = f"http://127.0.0.1:{free_port()}"
    (site.top / "client").write_text(f"weir.http.proxy={closed}")
    assert consume(current, "", "--command-config", site.top / "client")[0] == [None, None]
    assert consume(current, serve(200).url)[0] == ["hi", "hi"]
    assert registry.requests == 0, "the setting, or a proxy that works, was bypassed"
    load = ["--payload", "avro", "--rate", "10", "--duration", "1s", "--warmup", "0s"]
    for programs in (release, current):
        tries = int(knows_proxies or programs == current)
        failing = [serve(403), serve(503), serve(None)]
        for proxy in [closed, *(one.url for one in failing)]:
            values, errors = consume(programs, proxy)
            assert values == ["hi", "hi"], errors
            assert errors.count("no_proxy") == tries, errors
        output = site.top / programs.name
        done = run(closed, programs / "loadgen", *load, "--output", output)
        assert (output / "result.json").exists(), done.stderr
        assert [one.requests for one in failing] == [tries] * 3, "the client remembers the route"
