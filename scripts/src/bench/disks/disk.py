"""A modelled disk: XFS on a loop device, whose blocks device.c serves from memory."""

import fcntl
import mmap
import os
import struct
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from processes import eventually, run, spawn

DEVICE_BYTES = 64 << 30
LOOP_CTL_ADD, LOOP_CTL_REMOVE = 0x4C80, 0x4C81
LIMITS, COUNTS = struct.Struct("5d"), struct.Struct("4d")


class Limits(NamedTuple):
    """A rate of 0 is unlimited, and a disk whose flush takes no time has no volatile cache."""

    latency_s: float = 0
    iops: float = 0
    bytes_per_s: float = 0
    flush_s: float = 0
    burst_s: float = 0.02

    def slowed(self, scale: int) -> Limits:
        rates = self.iops / scale, self.bytes_per_s / scale
        return Limits(self.latency_s * scale, *rates, self.flush_s * scale, self.burst_s * scale)


GP3 = Limits(latency_s=0.001, iops=3000, bytes_per_s=125 << 20)
CONSUMER_SSD = Limits(latency_s=0.0001, iops=50_000, bytes_per_s=500e6, flush_s=0.005)


class Counts(NamedTuple):
    """The device's totals. `late_s` sums the time by which its responses missed the model."""

    operations: float
    written_bytes: float
    requests: float
    late_s: float

    def since(self, earlier: Counts) -> Counts:
        return Counts(*(now - before for now, before in zip(self, earlier)))


class Disk:
    """A file system at `path`, which `stack` removes. It has no limits at first."""

    def __init__(self, stack: ExitStack, home: Path, has_cache: bool) -> None:
        self.path, control = home / "mount", home / "control"
        control.write_bytes(bytes(LIMITS.size + COUNTS.size))
        with control.open("r+b") as file:
            self.control = stack.enter_context(mmap.mmap(file.fileno(), 0))
        device = attach_loop_device(stack, serve_image(stack, home, control), has_cache)
        self.path.mkdir()
        run("mkfs.xfs", "-q", "-K", device)
        run("mount", device, self.path)
        # The kernel closes the files of a killed broker's io_uring after the process has ended.
        stack.callback(eventually, lambda: run("umount", self.path))
        stack.callback(self.limit, Limits())

    def limit(self, limits: Limits) -> None:
        LIMITS.pack_into(self.control, 0, *limits)

    def limit_page_cache(self, dirty_bytes: int) -> None:
        """Delays buffered writes so that at most these bytes wait for the device."""
        device = self.path.stat().st_dev
        settings = Path(f"/sys/class/bdi/{os.major(device)}:{os.minor(device)}")
        for name in ("max_bytes", "min_bytes"):
            (settings / name).write_text(str(dirty_bytes))
        (settings / "strict_limit").write_text("1")

    def counts(self) -> Counts:
        return Counts(*COUNTS.unpack_from(self.control, LIMITS.size))

    def sync(self) -> None:
        run("sync", "--file-system", self.path)


def serve_image(stack: ExitStack, home: Path, control: Path) -> Path:
    program, image = home / "device", home / "image"
    run("cc", "-std=gnu23", "-O2", "-o", program, Path(__file__).with_name("device.c"), "-lm")
    image.touch()
    with open("/dev/fuse", "r+b", buffering=0) as fuse:
        fd = fuse.fileno()
        options = f"fd={fd},rootmode=100000,user_id=0,group_id=0,allow_other"
        run("mount", "-nic", "-t", "fuse", "-o", options, "weir-device", image, pass_fds=(fd,))
        stack.callback(run, "umount", "-nic", "--lazy", image)
        spawn(stack, home / "device.log", program, fd, control, DEVICE_BYTES, pass_fds=(fd,))
    return image


def attach_loop_device(stack: ExitStack, image: Path, has_cache: bool) -> str:
    """Creates a new device, because the settings of a loop device's queue outlast its use."""
    loops = os.open("/dev/loop-control", os.O_RDWR)
    stack.callback(os.close, loops)
    number = fcntl.ioctl(loops, LOOP_CTL_ADD, -1)
    stack.callback(eventually, lambda: fcntl.ioctl(loops, LOOP_CTL_REMOVE, number))
    device = f"/dev/loop{number}"
    run("losetup", "--direct-io=on", device, image)
    stack.callback(run, "losetup", "--detach", device)
    queue = {
        "max_sectors_kb": "256",
        "read_ahead_kb": "128",
        "rotational": "0",
        "scheduler": "none",
        "write_cache": "write back" if has_cache else "write through",
    }
    for name, value in queue.items():
        Path(f"/sys/block/loop{number}/queue/{name}").write_text(value)
    return device
