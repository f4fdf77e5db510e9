"""Three racks replicate through SeaweedFS under real clients, while the store stops and returns."""

import re
import signal

from confluent_kafka.admin import AdminClient, NewTopic
from dataset import client, read
from nodes import until
from runner import main
from seaweedfs import BUCKET, HTTP, SeaweedFs
from tiered_storage import TOPICS, Writers, configure, metric


def objects_in_transit(store):
    url = f"http://127.0.0.1:{store.ports['filer.port']}/buckets/{BUCKET}/weir"

    def below(path):
        request = HTTP.open(f"{url}{path}/?limit=100000", timeout=30)
        return set(
            re.findall(rf'href="/buckets/{BUCKET}/weir({path}/[^/"?]+)', request.read().decode())
        )

    clusters = [path for path in below("") if f"{path}/transit" in below(path)]
    return [key for one in clusters for broker in below(f"{one}/transit") for key in below(broker)]


def store_stops_under_load(site):
    nodes = [site.nodes[number] for number in (1, 2, 3)]
    with SeaweedFs(site.top) as store:
        for node in nodes:
            flags = [f"--broker.rack={node.id}", "--weir.remote.replication.min.bytes=20000"]
            node.start("--config", configure(site, node, store, nodes), *flags)
        for node in nodes:
            node.ready()
        settings = {"weir.remote.replication.enable": "true"}
        admin = AdminClient(client(site.servers()))
        for created in admin.create_topics(
            [NewTopic(t, 3, 3, config=settings) for t in TOPICS]
        ).values():
            created.result()
        writers = Writers(site.servers())

        def advance(path):
            series = f'weir_remote_replication_bytes_total{{path="{path}"'
            before = metric(nodes, series)
            until(f"records travel the {path} path", lambda: metric(nodes, series) > before + 3e6)
            writers.advance()

        advance("bucket")
        assert objects_in_transit(store)
        isr_changes = metric(nodes, "weir_in_sync_changes_total")
        store.process.send_signal(signal.SIGSTOP)
        advance("direct")
        store.process.send_signal(signal.SIGCONT)
        advance("bucket")
        store.kill()
        advance("direct")
        store.start()
        advance("bucket")
        assert metric(nodes, "weir_in_sync_changes_total") == isr_changes
        # The others must delete the objects of a broker that never returns.
        nodes[2].kill()
        writers.advance()
        writers.stop()
        for topic, written in writers.records.items():
            assert read(site.servers(), topic) == sorted(written, key=lambda record: record[0])
        until("every object in transit is deleted", lambda: not objects_in_transit(store), 180)


if __name__ == "__main__":
    main({"store_stops_under_load": store_stops_under_load})
