"""Mounts a modelled gp3 volume, prints its path, and removes it when standard input ends."""

import signal
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from disk import GP3, Disk

# With the kernel's default limit, the page cache would hide the disk for longer than a round.
DIRTY_BYTES_MAX = 1 << 30


def main() -> None:
    # These signals end xtask too, which closes standard input.
    for ending in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda *_: None)
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-disks-")))
        disk = Disk(stack, home, has_cache=False)
        disk.limit(GP3)
        disk.limit_page_cache(DIRTY_BYTES_MAX)
        print(disk.path, flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
