"""The bucket of a release opens whole and gains descriptions."""

import subprocess

from dataset import produce, read
from nodes import WEIR, until


def bucket_of(release, site):
    node, bucket, written = site.nodes[1], site.top / "bucket", []
    store = ["--weir.remote.storage.url", f"file://{bucket}"]
    node.extra = [*store, "--remote.log.manager.task.interval.ms", "100"]

    def remote(*args):
        subprocess.run([WEIR, "remote", *args, *store], check=True, stdout=subprocess.DEVNULL)

    def check_records():
        assert [record[-1] for record in read(node.address, "history")] == written

    for program in [str(release / "weir"), WEIR]:
        node.program = program
        node.standalone()
        if not written:
            tiered = ["-c", "remote.storage.enable=true", "-c", "local.retention.ms=500"]
            site.weir("topic", "create", "history", "--partitions", "3", *tiered)
        values = [str(len(written) + n).encode() for n in range(100)]
        produce(node.address, "history", [(0, None, value) for value in values])
        written.extend(values)
        until("the eviction", lambda: f"local_log_start_offset={len(written)}" in node.output())
        until("the snapshot", lambda: list(bucket.glob("*/state/metadata")))
        check_records()
        if program == WEIR:
            [head] = bucket.glob("*/*/0/head")
            until("the description", (head.parent.parent / "topic").exists)
            assert "paused" not in node.output()
        node.stop()
        remote("check", "--deep")
    for index in [*bucket.glob("*/*/0/head"), *bucket.glob("*/state/metadata")]:
        index.unlink()
    node.wipe()
    remote("repair", "--execute", "--skip-lost")
    remote("restore", "--force", "--log.dirs", str(node.data))
    node.standalone()
    check_records()
