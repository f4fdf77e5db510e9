"""Runs the shell blocks of docs/procedures.md on a Site."""

import re
import shlex

from nodes import TOP


def blocks(title):
    text = (TOP / "docs/procedures.md").read_text()
    section = text.split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def follow(site, title, only=None, before_start=lambda node: None, wait=True):
    """Runs each command once, as an operator would. `only` selects one block of the section."""
    if not site.variables:
        run_block(site, blocks("Start three nodes")[0], before_start, wait)
    for index, block in enumerate(blocks(title)):
        if only in (None, index):
            run_block(site, block, before_start, wait)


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
