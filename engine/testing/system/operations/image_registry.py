"""Publishes the image with deploy/image/publish.sh to Debian's docker-registry, and pulls it.

Only the native image exists on one machine. The archive of the other architecture is a stand-in
with the same layer, and nothing runs it.
"""

import base64
import functools
import hashlib
import io
import json
import os
import shutil
import ssl
import subprocess
import tarfile
import tempfile
import urllib.error
import urllib.request
from http import HTTPStatus
from pathlib import Path

from container import Network
from image_basics import PUBLISHED, READY, passes_a_record
from nodes import TOP, free_port, until

USER, PASSWORD = "publisher", "test-password"
# The registry accepts only bcrypt, which Python's library lacks.
PASSWORD_HASH = "$2b$04$abcdefghijklmnopqrstuuobFaEJANklW4I6zZpcLRbXjrME4Qa2m"
SOURCE = "https://example.com/Owner/weir"
OCI = "org.opencontainers.image"
INDEX_TYPE = "application/vnd.oci.image.index.v1+json"
ARCHITECTURES = ["amd64", "arm64"]
NATIVE = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
MOVING_TAGS = ["8.0.0", "latest"]


def digest_of(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


class Archive:
    """An OCI archive in memory. `digest` is that of its manifest."""

    def __init__(self, path):
        self.path = Path(path)
        with tarfile.open(path) as tar:
            self.files = {one.name: tar.extractfile(one).read() for one in tar if one.isfile()}
        self.index = json.loads(self.files["index.json"])
        self.digest = self.index["manifests"][0]["digest"]
        self.manifest = json.loads(self.files[self.blob(self.digest)])
        self.config = json.loads(self.files[self.blob(self.manifest["config"]["digest"])])
        self.labels = self.config["config"]["Labels"]

    @staticmethod
    def blob(digest):
        return "blobs/" + digest.replace(":", "/")

    def add(self, content):
        data = json.dumps(content).encode()
        self.files[self.blob(digest_of(data))] = data
        return {"digest": digest_of(data), "size": len(data)}

    def save(self, directory):
        handle, path = tempfile.mkstemp(suffix=".oci.tar", dir=directory)
        with os.fdopen(handle, "wb") as file, tarfile.open(fileobj=file, mode="w") as tar:
            for name, data in self.files.items():
                member = tarfile.TarInfo(name)
                member.size = len(data)
                tar.addfile(member, io.BytesIO(data))
        return Archive(path)


class Registry:
    """A registry on loopback with TLS and a password. It ends with the scenario's PID namespace."""

    def __init__(self, top):
        self.top, self.address = top / "registry", f"127.0.0.1:{free_port()}"
        self.repository = f"{self.address}/owner/weir"
        self.top.mkdir()
        certificate, key, users = (str(self.top / name) for name in ["crt", "key", "users"])
        line = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=registry"]
        line += ["-addext", "subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key]
        subprocess.run(line, check=True, capture_output=True)
        os.environ["SSL_CERT_FILE"] = certificate
        self.tls = ssl.create_default_context(cafile=certificate)
        Path(users).write_text(f"{USER}:{PASSWORD_HASH}\n")
        settings = {
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": str(self.top / "data")}},
            "http": {"addr": self.address, "tls": {"certificate": certificate, "key": key}},
            "auth": {"htpasswd": {"realm": "test", "path": users}},
        }
        (file := self.top / "config.yml").write_text(json.dumps(settings))
        with (log := self.top / "log").open("wb") as output:
            line = ["docker-registry", "serve", file]
            process = subprocess.Popen(line, stdout=output, stderr=output)

        def listens():
            assert process.poll() is None, log.read_text()
            return "listening on" in log.read_text()

        until("the registry listens", listens)

    def get(self, path):
        """Returns a resource of the repository, or None if it does not exist."""
        credentials = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {credentials}", "Accept": INDEX_TYPE}
        url = f"https://{self.address}/v2/owner/weir/{path}"
        request = urllib.request.Request(url, headers=headers)
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=60) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            if error.code != HTTPStatus.NOT_FOUND:
                raise
            return None

    def tags(self):
        """Returns the digest of each tag."""
        names = json.loads(self.get("tags/list") or "{}").get("tags") or []
        return {name: digest_of(self.get(f"manifests/{name}")) for name in names}

    def archive(self, architecture, **labels):
        """Returns the image under test with another architecture or other labels."""
        archive = Archive(os.environ["WEIR_IMAGE"])
        if architecture == NATIVE and not labels:
            return archive
        archive.config["architecture"] = architecture
        archive.labels.update({f"{OCI}.{name}": value for name, value in labels.items()})
        archive.manifest["config"] |= archive.add(archive.config)
        for entry in archive.index["manifests"]:
            entry.update(archive.add(archive.manifest))
            entry["platform"]["architecture"] = architecture
        version = archive.labels[f"{OCI}.version"]
        archive.index["manifests"][0]["annotations"][f"{OCI}.ref.name"] = version
        archive.files["index.json"] = json.dumps(archive.index).encode()
        return archive.save(self.top)

    def archives(self, **labels):
        return [self.archive(architecture, **labels) for architecture in ARCHITECTURES]

    def run_script(self, archives, password=PASSWORD, name=None):
        line = [TOP / "deploy/image/publish.sh", name or f"{self.address}/Owner/weir", USER, SOURCE]
        line += [archive.path for archive in archives]
        done = subprocess.run(line, input=password, capture_output=True, text=True, check=False)
        assert not password or password not in done.stdout + done.stderr, "the password was printed"
        return done

    def publish(self, archives):
        """Returns the tags afterwards."""
        done = self.run_script(archives)
        assert done.returncode == 0, done.stdout + done.stderr
        return self.tags()

    def assert_refused(self, reason, archives, **options):
        before, done = self.tags(), self.run_script(archives, **options)
        assert done.returncode != 0 and reason in done.stderr, (reason, done.stdout, done.stderr)
        assert self.tags() == before, f"a tag changed in spite of: {done.stderr}"


def with_registry(scenario):
    @functools.wraps(scenario)
    def run(image, site):
        tools = ["docker-registry", "skopeo", "jq"]
        if missing := [tool for tool in tools if not shutil.which(tool)]:
            print(f"    skipped: the image's publication, which needs {', '.join(missing)}")
        else:
            scenario(image, Registry(site.top))

    return run


@with_registry
def published_image_is_pulled_for_each_platform_and_serves(image, registry):
    archives = registry.archives()
    version = archives[0].labels[f"{OCI}.version"]
    tags = registry.publish(reversed(archives))
    assert tags == dict.fromkeys([version, *MOVING_TAGS * ("-" not in version)], tags[version])
    index = json.loads(registry.get(f"manifests/{version}"))
    assert index["annotations"][f"{OCI}.source"] == SOURCE
    assert [(entry["digest"], entry["platform"]) for entry in index["manifests"]] == [
        (archive.digest, {"architecture": architecture, "os": "linux"})
        for architecture, archive in zip(ARCHITECTURES, archives, strict=True)
    ]

    # Without the loaded image, the engine must download the layer.
    engine, image.name = image.engine, f"{registry.repository}:{version}"
    engine("rmi", "--force", *set(engine("images", "--quiet").split()))
    os.environ["REGISTRY_AUTH_FILE"] = str(registry.top / "engine-auth.json")
    assert engine.run("pull", image.name).returncode != 0, "the registry needs no password"
    login = ["login", "--username", USER, "--password-stdin", registry.address]
    assert (done := engine.run(*login, input=PASSWORD)).returncode == 0, done.stderr
    for architecture, archive in zip(ARCHITECTURES, archives, strict=True):
        engine("pull", "--platform", f"linux/{architecture}", image.name)
        pulled = engine.inspect(image.name)
        assert pulled["Architecture"] == architecture
        assert archive.manifest["config"]["digest"].endswith(pulled["Id"])
        assert f"{registry.repository}@{tags[version]}" in pulled["RepoDigests"]
        engine("rmi", image.name)

    engine("pull", image.name)
    assert engine.inspect(image.name)["Architecture"] == NATIVE
    with Network(image) as network:
        node = image.run(network, "kafka", ports=PUBLISHED)
        node.wait_for_log(READY)
        passes_a_record(network)
        assert node.is_healthy()


@with_registry
def moving_tags_follow_the_highest_release(_, registry):
    assert list(registry.publish(registry.archives(version="0.9.0-rc.1"))) == ["0.9.0-rc.1"]
    for version, highest in [
        ("0.9.0", "0.9.0"),
        ("0.10.0", "0.10.0"),
        ("0.9.1", "0.10.0"),
        ("0.11.0-rc.1", "0.10.0"),
        ("0.9.0", "0.10.0"),
    ]:
        tags = registry.publish(registry.archives(version=version))
        assert version in tags
        assert {tags[tag] for tag in MOVING_TAGS} == {tags[highest]}, (version, tags)
    assert len(set(tags.values())) == len(tags) - len(MOVING_TAGS)


@with_registry
def second_run_adds_missing_tags_and_replaces_no_version(_, registry):
    archives = registry.archives(version="1.0.0")
    tags = registry.publish(archives)
    assert registry.publish(archives) == tags
    # This is the state after a run that failed before its last tag.
    stored = registry.top / "data/docker/registry/v2/repositories/owner/weir/_manifests/tags"
    shutil.rmtree(stored / "latest")
    assert "latest" not in registry.tags()
    assert registry.publish(registry.archives(version="1.0.0", title="A second build")) == tags
    other_commit = registry.archives(version="1.0.0", revision="0123abc")
    registry.assert_refused("release a new version", other_commit)


@with_registry
def refused_publication_sets_no_tag(_, registry):
    amd64, arm64 = registry.archives()
    registry.assert_refused("invalid username/password", [amd64, arm64], password="wrong-password")
    registry.assert_refused("the archives are for amd64\n", [amd64])
    registry.assert_refused("the archives are for arm64, arm64\n", [arm64, arm64])
    registry.assert_refused("the archives are for amd64, amd64, arm64\n", [amd64, arm64, amd64])
    other_version = registry.archive("arm64", version="0.0.1")
    registry.assert_refused("different versions", [amd64, other_version])
    other_commit = registry.archive("arm64", revision="0123abc")
    registry.assert_refused("different commits", [amd64, other_commit])
    registry.assert_refused("cannot be a tag", registry.archives(version="1.0.0+build"))
    # With one archive, the script stops before it connects even if it accepts the name.
    for name in ["weir", "owner/weir", registry.address]:
        registry.assert_refused("names no registry", [amd64], name=name)
    registry.assert_refused("without a tag", [amd64], name=f"{registry.address}/weir:1.0.0")
    registry.assert_refused("on standard input", [amd64, arm64], password="")
    registry.assert_refused("name no commit", registry.archives(revision=""))
    assert not (registry.top / "data/docker").exists(), "a refused run uploaded something"

    corrupt = registry.archive("arm64")
    layer = corrupt.blob(corrupt.manifest["layers"][0]["digest"])
    corrupt.files[layer] = corrupt.files[layer][:-1] + b"?"
    registry.assert_refused("Digest did not match", [amd64, corrupt.save(registry.top)])
    arm64.path = registry.top / "config.yml"
    registry.assert_refused("is not an OCI archive", [amd64, arm64])
    assert registry.tags() == {}


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in [
        published_image_is_pulled_for_each_platform_and_serves,
        moving_tags_follow_the_highest_release,
        second_run_adds_missing_tags_and_replaces_no_version,
        refused_publication_sets_no_tag,
    ]
}
ON_PODMAN = [published_image_is_pulled_for_each_platform_and_serves]
