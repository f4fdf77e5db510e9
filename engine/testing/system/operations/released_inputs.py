"""Replays stored command lines and settings files: what a release accepted must still work.

The release's own binary decides whether it accepted an input, so one list serves all releases.
"""

import io
import itertools
import os
import re
import shlex
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dataset import Dataset
from nodes import TOP, WEIR, until
from procedures import three_with_data

INPUTS = Path(__file__).with_name("released_inputs")
LOADGEN = Path(WEIR).with_name("loadgen")
UNREACHABLE = 5
AUTHORIZER = ["--authorizer.class.name", "StandardAuthorizer", "--super.users", "User:ANONYMOUS"]


def lines(name):
    text = (INPUTS / name).read_text()
    return [line for line in text.splitlines() if line and not line.startswith("#")]


def assert_no_break(refusals, accepted, least):
    """A refusal is allowed only if the release gave a wrong result, or ran less safely than asked."""
    allowed = re.compile("|".join(lines("allowed_refusals.txt")))
    broken = [f"{line}: {why.strip()}" for line, why in refusals if not allowed.search(why)]
    assert not broken, f"{len(broken)} inputs stopped working:\n" + "\n".join(broken[:60])
    assert accepted >= least, f"the release accepted only {accepted} inputs"


def loadgen_lines(release, site):
    """Dry runs of every pair of options, of stored lines, and of the release's scenario files."""
    archive = ["git", "-C", TOP, "archive", release.name, "benches/scenarios"]
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(archive))) as scenarios:
        scenarios.extractall(site.top)
    (site.top / "replay.csv").write_text("at_ms,key,key_bytes,value_bytes\n0,,,100\n")
    options = lines("loadgen_options.txt")
    pairs = [" ".join(pair) for pair in itertools.combinations(options, 2)]
    options += [f"--scenario {file}" for file in site.top.glob("benches/scenarios/*.toml")]
    old = release / "loadgen"
    has_dry_run = "--dry-run" in subprocess.check_output([old, "--help"], text=True)
    env = os.environ | ({} if has_dry_run else {"LOADGEN_BOOTSTRAP_SERVER": "127.0.0.1:1"})

    def run(program, line, flags=("--dry-run",), env=env):
        words = [program, *shlex.split(line), *flags]
        return subprocess.run(
            words, cwd=site.top, env=env, check=False, capture_output=True, text=True
        )

    def is_accepted(line):
        if has_dry_run:
            return run(old, line).returncode == 0
        # The release accepted a line if it got as far as connecting.
        return run(old, line, ()).returncode == UNREACHABLE

    def refusal(line):
        """A release without --dry-run is slow to accept a line, so it gets only the refused ones."""
        done = run(LOADGEN, line)
        return (line, done) if done.returncode and is_accepted(line) else None

    with ThreadPoolExecutor(4) as pool:
        accepted = sum(pool.map(is_accepted, options))
        runs = list(filter(None, pool.map(refusal, options + pairs)))
    # The first releases start their experiments despite --dry-run, so these are not tried on them.
    runs += [(line, run(LOADGEN, line, env=None)) for line in lines("loadgen_experiments.txt")]
    refusals = [(line, done.stderr) for line, done in runs if done.returncode]
    assert_no_break(refusals, accepted, 45)


def weir_lines(release, site):
    """Each program runs all lines in order, against a broker of its own version."""
    (site.top / "password").write_text("secret")
    runs = []
    for node, program in ((site.nodes[1], str(release / "weir")), (site.nodes[2], WEIR)):
        node.program = program
        node.extra = [] if release.name == "7b6f476" else AUTHORIZER
        Dataset(node.standalone().address)
        commands = [shlex.split(line.format(top=site.top)) for line in lines("weir_commands.txt")]
        runs.append([site.run(*one, program=program, servers=node.address) for one in commands])
    accepted = [new for old, new in zip(*runs, strict=True) if old.returncode == 0]
    refusals = [(shlex.join(new.args[1:]), new.stderr) for new in accepted if new.returncode]
    assert_no_break(refusals, len(accepted), 25)


def weir_cluster_lines(release, site):
    """The release's commands and this version's plan changes to the same cluster."""
    three_with_data(site)
    commands = [shlex.split(line) for line in lines("weir_cluster_commands.txt")]
    old = str(release / "weir")
    accepted = [site.run(*one) for one in commands if site.run(*one, program=old).returncode == 0]
    refusals = [(shlex.join(new.args[1:]), new.stderr) for new in accepted if new.returncode]
    assert_no_break(refusals, len(accepted), len(commands))


def settings_files(release, site):
    """A file that started the release starts this version, which finds the release's topic."""
    node, refusals, accepted = site.nodes[1], [], 0
    node.extra = ["--weir.journal.bytes", "0"]

    def starts(program, file):
        node.program = str(program)
        node.start("--config", str(file))
        until("a start or exit", lambda: "listening on" in node.output() or not node.is_running())
        return node.is_running()

    is_toml = release.name == "7b6f476"
    common = "listeners=PLAINTEXT://{address};log.dirs={data};"
    if is_toml:
        common = 'listeners="{address}";"log.dirs"="{data}";'
    for number, line in enumerate(lines("settings_toml.txt" if is_toml else "settings.txt")):
        values = {"address": node.address, "controller": node.controller}
        file = site.top / f"{number}.{'toml' if is_toml else 'properties'}"
        text = (common + line).format(data=site.top / f"logs-{number}", **values)
        file.write_text(text.replace(";", "\n") + "\n", encoding="utf-8")
        if not starts(release / "weir", file):
            continue
        accepted += 1
        site.weir("topic", "create", "kept", "--partitions", "1", "--replication-factor", "1")
        node.stop()
        if starts(WEIR, file):
            assert "kept" in site.weir("topic", "list"), f"{line}: the topic is gone"
            node.stop()
        else:
            refusals.append((line, node.output()))
    assert_no_break(refusals, accepted, 4 if is_toml else 15)


REPLAYS = [loadgen_lines, weir_lines, settings_files]
