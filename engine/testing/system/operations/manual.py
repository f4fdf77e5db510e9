"""Runs the shell blocks of the manual on a Site."""

import os
import re
import shlex
import subprocess
import sys
import textwrap
from pathlib import Path

from nodes import TOP, WEIR


def blocks(title):
    """The shell blocks between the heading `title` and the next heading."""
    pages = [TOP / "docs/getting-started.md", *(TOP / "docs/operations").glob("*.md")]
    found, heading = [], None
    for page in pages:
        pattern = r"^#+ ([^\n]+)|^ *```(\w*)\n(.*?)^ *```"
        for name, language, body in re.findall(pattern, page.read_text(), re.DOTALL | re.MULTILINE):
            heading = name or heading
            if heading == title and language == "sh":
                found.append(textwrap.dedent(body).replace("\\\n", ""))
    assert found, f"the manual has no commands under the heading: {title}"
    return found


def follow(site, title, before_start=lambda node: None, wait=True):
    """Runs each command of a cluster procedure once, as an operator would."""
    if not site.variables:
        run_block(site, blocks("Start three nodes")[0], before_start, wait)
    for block in blocks(title):
        run_block(site, block, before_start, wait)


def follow_in_shell(site, title):
    """Runs a page whose commands need a real shell, and returns the output of each block.

    The site's directory stands for /etc/weir, and node 1 for the default address. Exported
    variables stay set, which is safe because each scenario has its own process.
    """
    first, outputs = site.nodes[1], []
    os.environ["WEIR_BOOTSTRAP_SERVER"] = first.address
    programs = {"weir": str(Path(WEIR).absolute()), "python3": sys.executable}
    prelude = "".join(f'{name}() {{ {shlex.quote(at)} "$@"; }}\n' for name, at in programs.items())
    for written in blocks(title):
        assert "pkill" not in written, "only `follow` can stop a node"
        block = site.localize(written).replace("127.0.0.1:9092", first.address)
        block = block.replace("/etc/weir", str(site.top)).replace("DNS:$host", "IP:127.0.0.1")
        if block == "weir serve\n":
            first.standalone()
        elif block.startswith("weir serve"):
            run_block(site, block, lambda node: None, wait=False)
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
            outputs.append(done.stdout)
    return outputs


def start_three(site):
    follow(site, "Start three nodes", wait=False)
    for node in site.running():
        node.ready()


def run_block(site, block, before_start, wait):
    for line in block.splitlines():
        machine = re.search(r"#.* on weir-(\d)", line) or re.search(r"--node\.id (\d)", line)
        node = machine and site.nodes[int(machine[1])]
        line = re.sub(r"\$(\w+)", lambda name: site.variables[name[1]], line)
        if assignment := re.fullmatch(r"(?:export )?([A-Z_]+)=\"?(.*?)\"?", line):
            site.variables[assignment[1]] = assignment[2]
            continue
        words = shlex.split(site.localize(line), comments=True)
        words = [str(node.data) if word == "/data" else word for word in words]
        if line.startswith("# Mount an empty disk"):
            node.wipe()
        elif words == ["pkill", "-TERM", "-x", "weir"]:
            node.stop()
        elif words[:2] == ["weir", "serve"]:
            before_start(node)
            node.start(*words[2:])
            if wait:
                node.ready()
        else:
            assert words[0] == "weir", f"the test cannot run: {line}"
            site.weir(*words[1:], servers=site.localize(site.variables["WEIR_BOOTSTRAP_SERVER"]))
