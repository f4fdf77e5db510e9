"""Runs the programs of a benchmark script, and ensures that none of them outlives it."""

import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

HANG_TIMEOUT_S = 120


def run(*command: object, pass_fds: tuple[int, ...] = ()) -> None:
    """Runs a command to its end. A failure raises an OSError with the command's output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False, pass_fds=pass_fds)
    if done.returncode:
        raise OSError(f"{' '.join(words)} failed: {(done.stderr or done.stdout).strip()}")


def spawn(
    stack: ExitStack, log: Path, *command: object, pass_fds: tuple[int, ...] = ()
) -> subprocess.Popen[bytes]:
    """Starts a process that `stack` kills. Ctrl-C does not reach it, so it ends in its turn."""
    words = ["setpriv", "--pdeathsig=KILL", *map(str, command)]
    with log.open("w") as out:
        process = subprocess.Popen(
            words, stdout=out, stderr=out, pass_fds=pass_fds, start_new_session=True
        )
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def eventually(action: Callable[[], object]) -> None:
    """Repeats an action while it raises an OSError."""
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while True:
        try:
            action()
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
