"""The schema registries that serializers.py uses: Karapace, and a stub."""

import base64
import contextlib
import json
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from ports import free_port


@contextlib.contextmanager
def karapace(python: str, bootstrap: str, home: Path) -> Iterator[str]:
    """Runs Karapace, which stores its schemas in the broker, and yields its URL."""
    port = free_port()
    settings = {
        "KARAPACE_KARAPACE_REGISTRY": "true",
        "KARAPACE_BOOTSTRAP_URI": bootstrap,
        "KARAPACE_HOST": "127.0.0.1",
        "KARAPACE_REGISTRY_HOST": "127.0.0.1",
        "KARAPACE_PORT": str(port),
        "KARAPACE_LOG_LEVEL": "ERROR",
    }
    url = f"http://127.0.0.1:{port}"
    with subprocess.Popen([python, "-m", "karapace"], env=settings, cwd=home) as process:
        try:
            deadline = time.monotonic() + 300
            while not has_primary(url):
                assert process.poll() is None, "Karapace has exited"
                assert time.monotonic() < deadline, "Karapace has elected no primary"
                time.sleep(0.2)
            yield url
        finally:
            process.kill()


def has_primary(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/master_available", timeout=10) as response:
            return json.load(response)["master_available"]
    except OSError:
        return False


@contextlib.contextmanager
def stub(home: Path) -> Iterator[str]:
    """Yields the URL of a registry that reads the text of each Protobuf schema from `home`."""
    schemas = []

    class Handler(BaseHTTPRequestHandler):
        def steps(self) -> list[str]:
            return [urllib.parse.unquote(step) for step in self.path.split("?")[0].split("/")[1:]]

        def do_POST(self) -> None:
            schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            schemas.append(schema | {"subject": self.steps()[1], "version": 1})
            self.respond(200, schemas[-1] | {"id": len(schemas)})

        def do_GET(self) -> None:
            match self.steps():
                case ["schemas", "ids", number]:
                    schema = schemas[int(number) - 1]
                case ["subjects", subject, "versions", _]:
                    schema = next(one for one in schemas if one["subject"] == subject)
                case _:
                    return self.respond(404, {"error_code": 404, "message": "Not found"})
            if schema.get("schemaType") == "PROTOBUF" and "format=serialized" not in self.path:
                file = FileDescriptorProto.FromString(base64.b64decode(schema["schema"]))
                schema = schema | {"schema": (home / file.name).read_text()}
            return self.respond(200, schema)

        def respond(self, status: int, body: dict) -> None:
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
