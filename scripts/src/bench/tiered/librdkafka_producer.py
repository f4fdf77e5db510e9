"""Sends 3.6 MB/s with librdkafka, and prints the p50 and the p99 of the acknowledgement in ms.

Arguments: SERVERS SECONDS TOPICS PARTITIONS PRODUCERS keys|none [SETTING=VALUE ...]
Each partition belongs to one of the producers.
"""

import functools
import importlib
import os
import sys
import time

RECORDS_PER_S = 1000
RECORD_BYTES = 3600
WARMUP_S = 10
SETTINGS = {"enable.idempotence": "true", "linger.ms": "100", "batch.size": "1000000"}


def main() -> None:
    # The type checker's environment does not have the client.
    kafka = importlib.import_module("confluent_kafka")
    admin = importlib.import_module("confluent_kafka.admin")
    servers = {"bootstrap.servers": sys.argv[1], "log_level": "0"}
    seconds, topics, partitions, count = map(int, sys.argv[2:6])
    has_keys = sys.argv[6] == "keys"
    settings = servers | SETTINGS | dict(pair.split("=") for pair in sys.argv[7:])
    client, config = admin.AdminClient(servers), {"weir.remote.replication.enable": "true"}
    wanted = [admin.NewTopic(f"t{n}", partitions, 3, config=config) for n in range(topics)]
    for created in client.create_topics(wanted, operation_timeout=60).values():
        created.result()
    producers = [kafka.Producer(settings) for _ in range(count)]
    delays: list[float] = []
    value, began = os.urandom(RECORD_BYTES), time.monotonic()

    def on_delivery(due: float, error: object, _message: object) -> None:
        if error:
            sys.exit(f"a record failed: {error}")
        if due >= began + WARMUP_S:
            delays.append(time.monotonic() - due)

    for number in range(seconds * RECORDS_PER_S):
        due, place = began + number / RECORDS_PER_S, number % (topics * partitions)
        while time.monotonic() < due:
            time.sleep(0.01)
            for producer in producers:
                producer.poll(0)
        producers[place * count // (topics * partitions)].produce(
            f"t{place // partitions}",
            value,
            partition=place % partitions if has_keys else -1,
            on_delivery=functools.partial(on_delivery, due),
        )
    while sum(producer.flush(0) for producer in producers):
        time.sleep(0.01)
    delays.sort()
    print(*(round(1000 * delays[len(delays) * percent // 100]) for percent in (50, 99)))


if __name__ == "__main__":
    main()
