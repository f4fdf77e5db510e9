"""Writes records with Confluent's serializers, and compares Weir with Confluent's deserializers.

Usage: serializers.py WEIR BOOTSTRAP [PYTHON_WITH_KARAPACE]
"""

import base64
import json
import subprocess
import sys
import tempfile
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import serializers_protobuf
import serializers_registries
from confluent_kafka import Producer
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    record_subject_name_strategy,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format

WEIR, BOOTSTRAP = sys.argv[1:3]
DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 2}
BY_TOPIC = {"subject.name.strategy": topic_subject_name_strategy}
BY_RECORD = {"subject.name.strategy": record_subject_name_strategy}
# Karapace refuses to register a schema with these types.
UNKNOWN_TO_KARAPACE = {"confluent_meta", "confluent_type_variant", "google_type_localized_text"}


class Comparison:
    """Sends records through one registry."""

    def __init__(self, name: str, url: str) -> None:
        self.name, self.url, self.records = name, url, 0
        self.client = SchemaRegistryClient({"url": url})
        self.producer = Producer({"bootstrap.servers": BOOTSTRAP})

    def read_back(self, case: str, write: Callable, read: Callable, values: list) -> list[tuple]:
        """For each value, the line of `weir consume` and the result of the deserializer."""
        topic = f"{self.name}-{case}"
        context = SerializationContext(topic, MessageField.VALUE)
        encoded = [write(value, context) for value in values]
        weir("topic", "create", topic, "--partitions=1")
        for value in encoded:
            self.producer.produce(topic, value)
        assert self.producer.flush(120) == 0, topic
        lines = weir("consume", topic, "--format=json", f"--schema-registry={self.url}")
        rows = [json.loads(line, parse_float=Decimal) for line in lines.splitlines()]
        assert all("value_decoded" in row for row in rows), rows
        self.records += len(rows)
        return list(zip(rows, [read(value, context) for value in encoded], strict=True))


def weir(*arguments: str) -> bytes:
    return subprocess.check_output([WEIR, *arguments, "-b", BOOTSTRAP])


def record(name: str, **fields: object) -> dict:
    members = [{"name": field, "type": of} for field, of in fields.items()]
    return {"type": "record", "name": name, "fields": members}


def as_printed(value: object) -> object:
    """A deserialized value in the form that the manual describes."""
    match value:
        case bytes():
            return base64.b64encode(value).decode()
        case float():
            return Decimal(repr(value))
        case list():
            return [as_printed(item) for item in value]
        case dict():
            return {name: as_printed(item) for name, item in value.items()}
    return value


def compare_avro(run: Comparison) -> None:
    def read_back(case: str, schema: object, values: list, conf: dict = BY_TOPIC) -> list[tuple]:
        text = schema if isinstance(schema, Schema) else json.dumps(schema)
        read = AvroDeserializer(run.client, return_record_name=case == "union", conf=conf)
        return run.read_back(
            f"avro-{case}", AvroSerializer(run.client, text, conf=conf), read, values
        )

    run.client.register_schema("money", Schema(json.dumps(record("a.Money", of=DECIMAL)), "AVRO"))
    tags = {"type": "map", "values": {"type": "array", "items": ["null", "bytes", "double"]}}
    text = json.dumps(record("a.Order", id="long", total="a.Money", tags=tags))
    order = Schema(text, "AVRO", [SchemaReference("a.Money", "money", 1)])
    total = {"of": Decimal("-12345678901234567890123.45")}
    orders = [{"id": -(2**63), "total": total, "tags": {"größe": [None, b"\xff", 0.1]}}]
    for row, value in [
        *read_back("reference", order, orders),
        *read_back("by-record", record("a.Flag", on="boolean"), [{"on": True}], BY_RECORD),
        *read_back("bytes", "bytes", [b"\x02\x05", b"\xff"]),
        *read_back("string", "string", ["", "a\n\u2028"]),
    ]:
        assert row["value_decoded"] == as_printed(value), (row, value)
    # For a top-level decimal, the serializer and the deserializer use the unscaled bytes.
    for row, value in read_back("decimal", DECIMAL, [b"\x02\x05", b"\xfb\x2e", b"\0"]):
        assert row["value_decoded"] * 100 == int.from_bytes(value, "big", signed=True), row
    names = ["a.Deposit", "a.Withdrawal"]
    event = record("a.Event", event=[record(name, amount="long") for name in names])
    for row, value in read_back("union", event, [{"event": (one, {"amount": 1})} for one in names]):
        assert (row["value_branches"]["/event"], row["value_decoded"]["event"]) == value["event"], (
            row
        )


def compare_json(run: Comparison) -> None:
    schema = json.dumps({"title": "Order", "type": "object"})
    write = JSONSerializer(schema, run.client, conf=BY_TOPIC)
    read = JSONDeserializer(None, schema_registry_client=run.client, conf=BY_TOPIC)
    for row, value in run.read_back("json", write, read, [{"id": 2**63 - 1, "é": [0.1, None]}]):
        assert row["value_decoded"] == as_printed(value), (row, value)


def compare_protobuf(run: Comparison, case: str, messages: list) -> None:
    create = type(messages[0])
    write, read = ProtobufSerializer(create, run.client, BY_TOPIC), ProtobufDeserializer(create)
    for row, value in run.read_back(case, write, read, messages):
        printed = json_format.Parse(json.dumps(row["value_decoded"], default=float), create())
        assert printed == value, (row, value)


def compare(run: Comparison, messages: dict[str, list]) -> None:
    compare_avro(run)
    compare_json(run)
    for case, values in messages.items():
        compare_protobuf(run, case, values)
    print(f"    {run.name}: Weir and Confluent's deserializers agree on {run.records} records")


def main(home: Path) -> None:
    messages = dict(serializers_protobuf.messages(home))
    with serializers_registries.stub(home) as url:
        compare(Comparison("stub", url), messages)
    for python in sys.argv[3:]:
        known = {case: one for case, one in messages.items() if case not in UNKNOWN_TO_KARAPACE}
        with serializers_registries.karapace(python, BOOTSTRAP, home) as url:
            compare(Comparison("karapace", url), known)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory))
