"""A real S3 server on loopback, without telemetry. The variable WEED names its program."""

import os
import secrets
import subprocess
import urllib.request
from pathlib import Path

from nodes import free_port, until

BUCKET = "history"
# A proxy in the environment must not receive requests for loopback.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class SeaweedFs:
    """Entering the context starts the server and creates the bucket, and leaving it kills it."""

    def __init__(self, top):
        self.home, self.log, self.process = top / "seaweedfs", top / "seaweedfs.log", None
        self.key, self.secret = "weir-test", secrets.token_hex(16)
        services = ("master", "volume", "filer", "s3")
        self.ports = {
            f"{name}.port{kind}": free_port() for name in services for kind in ("", ".grpc")
        }

    def __enter__(self):
        self.home.mkdir()
        self.start()
        return self

    def __exit__(self, failure, *_):
        self.kill()
        for name, port in self.ports.items():
            Path(f"/tmp/seaweedfs-{name.split('.')[0]}-grpc-{port}.sock").unlink(missing_ok=True)
        if failure:
            print("--- SeaweedFS", *self.log.read_text().splitlines()[-10:], sep="\n")

    def start(self):
        line = ["setpriv", "--pdeathsig", "KILL", os.environ["WEED"], "server", f"-dir={self.home}"]
        line += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]
        # Without peers, the master does not wait for an election.
        line += ["-master.peers=none"]
        line += ["-master.volumeSizeLimitMB=64", "-volume.max=100", "-s3", "-s3.port.iceberg=0"]
        line += [f"-{name}.localSocket={self.home}/{name}.sock" for name in ("filer", "s3")]
        line += [f"-{name}={port}" for name, port in self.ports.items()]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), "TMPDIR": str(self.home)}
        environment |= {"AWS_ACCESS_KEY_ID": self.key, "AWS_SECRET_ACCESS_KEY": self.secret}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                line, env=environment, cwd=self.home, stdout=log, stderr=log
            )
        until("SeaweedFS accepts writes", self.is_ready)

    def is_ready(self):
        """A write through the filer, which needs no signature, also creates the bucket."""
        assert self.process.poll() is None, self.log.read_text()[-2000:]
        url = f"http://127.0.0.1:{self.ports['filer.port']}/buckets/{BUCKET}/ready"
        try:
            HTTP.open(urllib.request.Request(url, b"ready", method="PUT"), timeout=10).close()
            HTTP.open(f"{self.endpoint()}/status", timeout=10).close()
        except OSError:
            return False
        return True

    def kill(self):
        self.process.kill()
        self.process.wait()

    def endpoint(self):
        return f"http://127.0.0.1:{self.ports['s3.port']}"

    def settings(self):
        """The broker settings for this store."""
        own = {"url": f"s3://{BUCKET}/weir", "endpoint": self.endpoint(), "path.style": "true"}
        own |= {"region": "us-east-1", "credentials": "settings"}
        own |= {"access.key.id": self.key, "secret.access.key": self.secret}
        return {f"weir.remote.storage.{name}": value for name, value in own.items()}
