"""Runs the README's commands with the built programs, in the directory that the argument names.

examples.py starts this script in a network namespace. `cargo xtask install-test` runs the
commands that need a release build.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from nodes import TOP, WEIR
from pages import Block, sections

MAIN_JOB = "cargo run --release -p loadgen -- "
# A busy machine can make a run overloaded or invalid, which this test does not judge.
EXIT_INVALID_RUN = 4


def commands(block):
    lines = (re.sub(r"(^|\s)#.*", "", line).strip() for line in block.text.splitlines())
    return [line for line in lines if line]


def shape(report):
    """Masks what differs between runs of loadgen: figures, their bounds, and verdicts."""
    report = re.sub(r"\nreport: .*\n", "", report).replace(" record (", " records (")
    report = re.sub(r"(?ms)^verdict: .*?(?=^throughput)", "verdict: V\n", report)
    report = re.sub(r"trend \w+", "trend T", report)
    return re.sub(r"[<>]=[\d,.]+|(?<![\w.])\d[\d,.]*|(?<= )-(?=\s)", " N ", report)


def run_main_job(command, shown):
    flags = shlex.split(command.removeprefix(MAIN_JOB))
    flags[flags.index("--rate") + 1] = "500"
    line = ["loadgen", *flags, "--warmup", "0", "--duration", "2s"]
    done = subprocess.run(line, check=False, capture_output=True, text=True)
    assert done.returncode in (0, EXIT_INVALID_RUN), done.stdout + done.stderr
    assert shown, "the README does not show the output of its main job"
    expected, printed = shape(shown), shape(done.stdout)
    if done.returncode == EXIT_INVALID_RUN:
        # A slow run ends with its limit and the next command, in this order.
        printed = re.sub(r"(?m)^limit: .+\nnext: loadgen .+\n\Z", "", printed)
    if "warm-up:" not in shown:
        expected += shape("warm-up: 0 s\n")
    end = printed.splitlines(keepends=True)[-len(expected.splitlines()) :]
    Block("sh", f"{command}\n", expected).check("".join(end))


def run_step_to_plan(command):
    """The README's broker stands in for the production cluster, after a short load."""
    line = shlex.split(command.replace("prod:9092", "127.0.0.1:9092"))
    short = ["--warmup", "0", "--duration", "2s"]
    allowed = (0,) if line[1] in ("record", "plan") else (0, EXIT_INVALID_RUN)
    if line[1] == "record":
        load = ["-b", "127.0.0.1:9092", "--topic", "orders", "--rate", "50", "--consumers", "0"]
        subprocess.run(["loadgen", *load, *short], check=False, capture_output=True)
    elif line[1] != "plan":
        line += short
    done = subprocess.run(line, check=False, capture_output=True, text=True)
    assert done.returncode in allowed, done.stdout + done.stderr
    shown = Path(line[-1]).read_text() if line[1] == "record" else done.stdout
    assert "orders" in shown, f"`{command}` omits the recorded topic: {shown}"
    return ""


def serve(cleanup):
    """Returns the broker's first line."""
    line = ["setpriv", "--pdeathsig", "TERM", "weir", "serve"]
    broker = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    cleanup.enter_context(broker)
    cleanup.callback(broker.terminate)
    return broker.stdout.readline()


def run(command, cleanup):
    """Returns the output of a command, or nothing if another check runs it."""
    if command.removesuffix(" &") == "weir serve":
        return serve(cleanup)
    if re.match(r"((echo|printf) [^|]*\| *)?weir (topic|produce|consume|group) ", command):
        return subprocess.check_output(["bash", "-eo", "pipefail", "-c", command], text=True)
    if command.startswith("loadgen "):
        return run_step_to_plan(command)
    if command.startswith("cargo test"):
        call = f'run_shown("cargo", &{json.dumps(command.split()[1:])},'
        gate = (TOP / "scripts/src/check/gate.rs").read_text()
        assert call in gate, f"the gate does not run the README's `{command}`"
    else:
        assert command.startswith("cargo install "), f"no test runs the README's `{command}`"
    return ""


def follow_readme(cleanup):
    blocks = [block for _, own in sections(TOP / "README.md") for block in own]
    blocks = [block for block in blocks if block.language == "sh"]
    fences = re.findall(r"^ *```(\w*)", (TOP / "README.md").read_text(), re.MULTILINE)
    assert set(fences[::2]) <= {"sh", "text"}, "no test runs a README block in another language"
    for needed in [MAIN_JOB, "cargo test", "weir serve", "weir produce", "weir consume"]:
        assert any(needed in block.text for block in blocks), f"the README lacks `{needed}`"
    for block in blocks:
        jobs = [command for command in commands(block) if command.startswith(MAIN_JOB)]
        printed = [run(command, cleanup) for command in commands(block) if command not in jobs]
        for job in jobs:
            run_main_job(job, block.output)
        if not jobs:
            block.check("".join(printed))


if __name__ == "__main__":
    os.environ["PATH"] = f"{Path(WEIR).absolute().parent}:{os.environ['PATH']}"
    os.chdir(sys.argv[1])
    with ExitStack() as stack:
        follow_readme(stack)
