"""Follows the manual on a Site, with node processes in the place of the systemd service."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

from nodes import WEIR
from pages import blocks

DATA = "/var/lib/weir/data"
LOG_LINE = r"(?m)^\d{4}-.*"


def follow(site, title, before_start=lambda node: None, wait=True):
    """Runs each command of a procedure once, as an operator would, and checks its output."""
    for block in blocks(title, ("sh", "properties")):
        if block.text.startswith("# server.properties"):
            edit_files(site, block.text)
        else:
            block.check(run_block(site, block.text, before_start, wait))


def machines(site, line):
    """The nodes that a comment names: with `on weir-N` and further names, or `on every node`."""
    comment = line.partition("#")[2]
    numbers = "123" if "every node" in comment else re.findall(r"weir-(\d)", comment)
    return [site.nodes[int(number)] for number in numbers]


def settings_in(block):
    """The nodes of a site share one machine, so they cannot share a metrics port."""
    settings = dict(re.findall(r"^([\w.]+)=(.*)", block, re.MULTILINE))
    return {name: value for name, value in settings.items() if name != "weir.metrics.listen"}


def usual_settings(node):
    """The file of cluster setup, with the node's own number and name."""
    (block,) = blocks("Start three nodes", ["properties"])
    settings = settings_in(block.text)
    advertised = settings["advertised.listeners"].replace("weir-1", f"weir-{node.id}")
    return settings | {"node.id": str(node.id), "advertised.listeners": advertised}


def edit_files(site, block):
    for node in machines(site, block.splitlines()[0].split(". ")[0]):
        node.settings = (node.settings or usual_settings(node)) | settings_in(block)


def start_service(site, node, before_start):
    before_start(node)
    settings = (node.settings or usual_settings(node)).items()
    words = [site.localize(word) for name, value in settings for word in [f"--{name}", value]]
    node.start(*(str(node.data) if word == DATA else node.bind(word) for word in words))


def follow_in_shell(site, title):
    """Runs a section whose commands need a real shell, and checks their output.

    The site's directory stands for /etc/weir, and node 1 for the default address. Exported
    variables stay set, which is safe because each scenario has its own process.
    """
    first = site.nodes[1]
    os.environ["WEIR_BOOTSTRAP_SERVER"] = first.address
    os.environ["XDG_CONFIG_HOME"] = str(site.top)
    programs = {"weir": str(Path(WEIR).absolute()), "python3": sys.executable}
    prelude = "".join(f'{name}() {{ {shlex.quote(at)} "$@"; }}\n' for name, at in programs.items())
    for written in blocks(title):
        assert "systemctl" not in written.text, "only `follow` can stop a node"
        block = site.localize(written.text).replace("127.0.0.1:9092", first.address)
        block = block.replace("/etc/weir", str(site.top)).replace("DNS:$host", "IP:127.0.0.1")
        if block == "weir serve\n":
            printed = re.sub(LOG_LINE, "", first.standalone().output())
        elif block.startswith("weir serve"):
            printed = run_block(site, block, lambda node: None, wait=False)
            for node in site.nodes.values():
                if node.process:
                    node.ready()
        else:
            os.environ.update(re.findall(r"^export (\w+)=(.*)", block, re.MULTILINE))
            line = ["bash", "-eo", "pipefail", "-c", prelude + block]
            done = subprocess.run(
                line, cwd=site.top, check=False, capture_output=True, text=True, timeout=180
            )
            assert done.returncode == 0, f"{block}{done.stdout}{done.stderr}"
            printed = done.stdout
        written.check(printed.replace(first.address, "127.0.0.1:9092"))


def start_three(site):
    follow(site, "Start three nodes", wait=False)
    for node in site.running():
        node.ready()


def run_block(site, block, before_start, wait):
    """Returns what the client commands of the block print."""
    printed = ""
    for line in block.splitlines():
        words = shlex.split(site.localize(line), comments=True)
        if line.startswith("# Mount an empty disk"):
            machines(site, line)[0].wipe()
        elif words[:2] == ["sudo", "systemctl"]:
            run_systemctl(site, words[2], machines(site, line), before_start)
            for node in (
                machines(site, line) if wait and words[2] not in ("stop", "disable") else []
            ):
                node.ready()
        elif words[:2] == ["weir", "serve"]:
            node = site.nodes[int(words[words.index("--node.id") + 1])]
            node.start(*(str(node.data) if at == "/data" else node.bind(at) for at in words[2:]))
        elif words[0] == "sudo":
            for node in machines(site, line):
                run_on_machine(site, node, words[3:] if words[1] == "-u" else words[1:])
        elif words[0] != "export":
            assert words[0] == "weir", f"the test cannot run: {line}"
            printed += site.weir(*words[1:])
    return printed


def run_systemctl(site, verb, nodes, before_start):
    assert nodes and verb in ("start", "stop", "restart", "enable", "disable"), verb
    for node in nodes:
        if verb in ("stop", "restart", "disable"):
            node.stop()
        if verb in ("start", "restart", "enable"):
            start_service(site, node, before_start)


def run_on_machine(site, node, words):
    """Runs a command with the node's own log directory, and its own backup file."""
    paths = {DATA: node.data, "/backup/weir.tar": site.top / f"backup-{node.id}.tar"}
    paths[f"{DATA}.old"] = f"{node.data}.old"
    words = [str(paths.get(word, word)) for word in words]
    if words[0] == "weir":
        site.weir(*words[1:])
    else:
        assert words[0] in ("tar", "mv", "install"), f"the test cannot run: {words}"
        words = [word for word in words if not word.startswith(("--owner=", "--group="))]
        subprocess.run(words, check=True)
