"""Protobuf messages for serializers.py: one for each built-in file, and one with a reference."""

import importlib
import pkgutil
from collections.abc import Iterator
from pathlib import Path

import google.type
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import FieldDescriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message import Message
from grpc_tools import protoc

WELL_KNOWN = ["api", "duration", "empty", "field_mask", "struct", "timestamp", "type", "wrappers"]
CONFLUENT = ["meta", "type.decimal", "type.variant"]
# These fields are newer than the api.proto of Weir's Protobuf compiler.
NEWER_FIELDS = ["google.protobuf.Api.edition", "google.protobuf.Method.edition"]
CUSTOMER = "message Customer { string name = 1; }"
ORDER = """import "customer.proto";
message First { bool unused = 1; }
message Order {
  reserved 30 to 40;
  reserved "old";
  message Line { sint64 count = 1; bytes code = 2; }
  customer.Customer customer = 1;
  repeated Line lines = 2;
  oneof payment { string card = 3; fixed32 voucher = 4; }
}"""


def built_in_files() -> list[FileDescriptor]:
    """The list of google/type comes from Google's package, so a file that Weir lacks is found."""
    names = [f"google.type.{one.name}" for one in pkgutil.iter_modules(google.type.__path__)]
    names += [f"google.protobuf.{name}_pb2" for name in WELL_KNOWN]
    names += [f"confluent_kafka.schema_registry.confluent.{name}_pb2" for name in CONFLUENT]
    return [importlib.import_module(name).DESCRIPTOR for name in names]


def add_with_imports(file: FileDescriptor, files: FileDescriptorSet) -> None:
    for dependency in file.dependencies:
        add_with_imports(dependency, files)
    files.file.add().ParseFromString(file.serialized_pb)


def compile_file(home: Path, name: str, text: str, *imports: FileDescriptor) -> FileDescriptor:
    (home / f"{name}.proto").write_text(f'syntax = "proto3"; package {name}; {text}')
    known = FileDescriptorSet()
    for file in imports:
        add_with_imports(file, known)
    (home / "in").write_bytes(known.SerializeToString())
    flags = [f"-I{home}", f"--descriptor_set_in={home / 'in'}", f"-o{home / 'out'}"]
    assert protoc.main(["protoc", *flags, f"{name}.proto"]) == 0, text
    [compiled] = FileDescriptorSet.FromString((home / "out").read_bytes()).file
    return descriptor_pool.Default().AddSerializedFile(compiled.SerializeToString())


def scalar(field: FieldDescriptor, variant: int) -> object:
    if field.enum_type:
        return field.enum_type.values[variant % len(field.enum_type.values)].number
    text = "x" * field.number
    others = {field.TYPE_STRING: text, field.TYPE_BYTES: text.encode(), field.TYPE_BOOL: True}
    return others.get(field.type, field.number + variant)


def fill(message: Message, variant: int, depth: int = 0) -> Message:
    """Sets every field. The variants cover each value of an enum, and both ends of a oneof."""
    for field in list(message.DESCRIPTOR.fields)[:: -1 if variant % 2 else 1]:
        value, inner = getattr(message, field.name), field.message_type
        if inner and inner.GetOptions().map_entry:
            if inner.fields[1].message_type is None:
                value["key"] = scalar(inner.fields[1], variant)
        elif inner:
            if depth < 3 and inner.name != "Any":
                fill(value.add() if field.is_repeated else value, variant, depth + 1)
        elif field.is_repeated:
            value.append(scalar(field, variant))
        elif field.full_name not in NEWER_FIELDS:
            setattr(message, field.name, scalar(field, variant))
    return message


def messages(home: Path) -> Iterator[tuple[str, list[Message]]]:
    """Writes the schemas to `home`, and yields the name and the messages of each case."""
    file = compile_file(home, "orders", ORDER, compile_file(home, "customer", CUSTOMER))
    order = file.message_types_by_name["Order"]
    types = {"order": order, "nested": order.nested_types_by_name["Line"]}
    for file in built_in_files():
        name = file.name.removesuffix(".proto").replace("/", "_")
        declared = [*file.message_types_by_name.values(), *file.enum_types_by_name.values()]
        fields = " ".join(f"{one.full_name} f{at} = {at};" for at, one in enumerate(declared, 1))
        text = f'import "{file.name}"; message Holder {{ {fields} }}'
        types[name] = compile_file(home, name, text, file).message_types_by_name["Holder"]
    for name, descriptor in types.items():
        create = message_factory.GetMessageClass(descriptor)
        yield name, [fill(create(), variant) for variant in range(13)]
