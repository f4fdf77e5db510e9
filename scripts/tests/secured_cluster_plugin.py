"""A pytest plugin that points kafka-python's broker fixture at a running, secured Weir cluster."""

import os
import subprocess

from test.integration.fixtures import KafkaFixture


def connect(broker_id, transport="PLAINTEXT", sasl_mechanism=None, **_unused):
    """Return a fixture for the listener of this transport instead of starting Apache Kafka."""
    host, port = os.environ[f"CLUSTER_{transport}"].split(":")
    fixture = KafkaFixture(
        host,
        int(port),
        broker_id,
        transport=transport,
        sasl_mechanism=sasl_mechanism,
        external=True,
    )
    fixture.broker_user = os.environ["CLUSTER_USER"]
    fixture.broker_password = os.environ["CLUSTER_PASSWORD"]
    fixture.ssl_dir = os.environ["CLUSTER_DIRECTORY"]
    return fixture


def topic_names(_fixture):
    """List the topics with weir instead of kafka-topics.sh."""
    address = os.environ["CLUSTER_PLAINTEXT"]
    command = [os.environ["CLUSTER_PROGRAM"], "topic", "list", "--bootstrap-server", address]
    rows = subprocess.check_output(command, text=True).splitlines()[1:]
    return [row.split()[0] for row in rows]


KafkaFixture.instance = staticmethod(connect)
KafkaFixture.get_topic_names = topic_names
