"""Writes an archive with every image that the Kubernetes tests name, so that nothing is pulled."""

import hashlib
import json
import re
import shutil
import subprocess
from pathlib import Path

from nodes import LAST_RELEASE, TOP, WEIR

VERSION = re.search(r'(?m)^version = "(.+)"', (TOP / "Cargo.toml").read_text())[1]


def run(*line):
    subprocess.run(line, check=True)


def derive(stage, base, name, program=None, entrypoint=None):
    """Returns the manifest of the base image with another program in /usr/bin, or entry point."""
    stem, layers = re.sub(r"\W", "-", name), list(base["Layers"])
    config = json.loads((stage / base["Config"]).read_text())
    config["config"]["Entrypoint"] = entrypoint
    if entrypoint:
        config["config"]["Cmd"] = None
    if program:
        layer = stage / f"{stem}.tar"
        run("strip", "-o", stage / program.name, program)
        options = ["--remove-files", "--mode=755", "--transform=s,^,usr/bin/,"]
        run("tar", "-cf", layer, *options, "-C", stage, program.name)
        digest = hashlib.sha256(layer.read_bytes()).hexdigest()
        config["rootfs"]["diff_ids"].append(f"sha256:{digest}")
        layers.append(layer.name)
    (stage / f"{stem}.json").write_text(json.dumps(config))
    return {"Config": f"{stem}.json", "RepoTags": [name], "Layers": layers}


def write(image, directory):
    """`image` is an archive of `cargo xtask dist`, which is also imported as it is."""
    stage = directory / "stage"
    stage.mkdir(parents=True)
    shutil.copy(image, directory / "weir.tar")
    run("tar", "-xf", image, "-C", stage, "blobs", "manifest.json")
    (base,) = json.loads((stage / "manifest.json").read_text())
    manifests = [
        base | {"RepoTags": [f"registry.example.com/weir:{VERSION}"]},
        derive(stage, base, "localhost/pause:1", entrypoint=["sleep", "infinity"]),
        derive(stage, base, f"loadgen:{VERSION}", Path(WEIR).with_name("loadgen")),
    ]
    program = TOP / "target/releases" / LAST_RELEASE / "weir"
    manifests.append(derive(stage, base, f"weir-{LAST_RELEASE}:released", program))
    (stage / "manifest.json").write_text(json.dumps(manifests))
    run("tar", "-cf", directory / "derived.tar", "-C", stage, ".")
    shutil.rmtree(stage)
