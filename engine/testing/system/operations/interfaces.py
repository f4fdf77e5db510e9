"""Lists the names in a release's interfaces: flags, JSON types, metrics and API versions."""

import json
import re
import socket
import struct
import subprocess
import urllib.request

JSON_COMMANDS = ["topic list", "topic describe orders", "group list", "group describe billing"]
JSON_COMMANDS += [
    "config describe topic latest",
    "transaction list",
    "transaction producers orders",
]
JSON_COMMANDS += [
    "cluster describe",
    "cluster brokers",
    "cluster partitions",
    "cluster directories",
]
LOAD = ["--rate", "1000", "--partitions", "2", "--duration", "2s", "--warmup", "1s"]
SHORT = ["--partitions", "2", "--duration", "1s", "--warmup", "200ms"]
RESULTS = {
    "result.json": LOAD,
    "sweep.json": ["sweep", "--vary", "acks=1,all", "--rate", "500", *SHORT],
    "plan.json": ["plan", "--rate", "250", "--objective", "300ms", *SHORT],
}
# Whether these parts of result.json have content depends on how busy the machine is.
TIMED = re.compile(
    r"\.(spoiled|notes|invalid|bottleneck|own_limit|at_least_from_ms|held_back|consumer_lateness"
    r"|lag|series|heat|broker_stages|anomalies|pauses|stolen_share|p99[.9]*_ms)\b"
)
# So do these fields of the files that have no schema.
TIMED_WITHOUT_SCHEMA = re.compile(
    r"(plan|sweep)\.json.*?\.(disagreeing|missed|first_round|warnings|details|usl|write_bytes"
    r"|further_copy|utilization|\w*p99\w*|max_lag_records)\b"
)


def visible_aliases(text):
    lists = re.findall(r"\[alias(?:es)?:\s([^]]*)\]", text)
    return re.findall(r"[\w.-]+", " ".join(lists))


def flags(program, path=()):
    """Every command and flag that the help lists, including visible aliases."""
    text = subprocess.run(
        [program, *path, "--help"], check=False, capture_output=True, text=True
    ).stdout
    declared = re.findall(r"^ {2,6}(?:-\w, )?(--[\w.-]+)", text, re.MULTILINE)
    aliases = [alias for alias in visible_aliases(text) if alias.startswith("--")]
    names = {" ".join([*path, flag]) for flag in declared + aliases}
    for section in re.findall(r"^Commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL):
        commands = re.findall(r"^  (\S+)", section, re.MULTILINE) + visible_aliases(section)
        for command in set(commands) - {"help"}:
            names |= flags(program, (*path, command))
    return names


def accepts(program, words):
    """Whether the program knows a flag that its help does not list."""
    *command, flag = words
    operands = ["", ""] if command == ["compare"] else []
    # The unknown flags at the end keep the command from running.
    line = [program, *command, *operands, flag, "--stop-here", "--stop-here"]
    done = subprocess.run(line, check=False, capture_output=True, text=True, timeout=30)
    return f"unexpected argument '{flag}'" not in done.stderr and "unrecognized" not in done.stderr


def fields(value, path):
    """Each path, and its type unless the value is null, which may become any type later."""
    kinds = {bool: "boolean", int: "number", float: "number", str: "string"}
    kind = (kinds | {list: "array", dict: "object"}).get(type(value))
    names = {path, f"{path}: {kind}"} if kind else {path}
    if isinstance(value, list):
        return names.union(*(fields(item, f"{path}[]") for item in value))
    if isinstance(value, dict):
        return names.union(*(fields(item, f"{path}.{name}") for name, item in value.items()))
    return names


def admin_fields(site, program):
    names = set()
    for command in JSON_COMMANDS:
        done = site.run(*command.split(), "--format", "json", program=program)
        if done.returncode == 0:
            names |= fields(json.loads(done.stdout), command)
    return names


def declared_fields(schema, node, path):
    """The names that `fields` can return for a value of this JSON schema."""
    if "$ref" in node:
        return declared_fields(schema, schema["$defs"][node["$ref"].split("/")[-1]], path)
    kinds = node.get("type", [])
    kinds = [kinds] if isinstance(kinds, str) else kinds
    names = {path, *(f"{path}: {kind.replace('integer', 'number')}" for kind in kinds)}
    parts = [(one, path) for one in node.get("anyOf", []) + node.get("oneOf", [])]
    items = [node.get("items"), *node.get("prefixItems", [])]
    parts += [(one, f"{path}[]") for one in items if isinstance(one, dict)]
    parts += [(one, f"{path}.{name}") for name, one in node.get("properties", {}).items()]
    return names.union(*(declared_fields(schema, *part) for part in parts))


def timed_fields(loadgen):
    """A run may leave empty what the release's run filled, so the schema supplies the names."""
    schema = json.loads(subprocess.check_output([loadgen, "schema"]))
    return set(filter(TIMED.search, declared_fields(schema, schema, "result.json")))


def is_left_empty(name, names):
    """Whether `name` is a part of a timed field that `names` has as null or as an empty list."""
    match = TIMED_WITHOUT_SCHEMA.match(name)
    if not match or match[0] not in names:
        return False
    return f"{match[0]}[]" not in names and not any(
        f"{match[0]}: {kind}" in names for kind in ("boolean", "number", "string", "object")
    )


def result_fields(loadgen, out, stored_plan=None):
    """With `stored_plan`, the text of a plan.json, the program does not measure a plan."""
    names = set()
    for file, line in RESULTS.items():
        if file == "plan.json" and stored_plan:
            names |= fields(json.loads(stored_plan), file)
            continue
        has_limit = file == "plan.json" and "plan --max-rate" in flags(loadgen, ("plan",))
        # At a lower rate, no run has the 1,000 samples that a p99 needs.
        line = [loadgen, *line, *["--max-rate", "8000"] * has_limit, "--output", out / file]
        done = subprocess.run(line, check=False, capture_output=True, text=True, timeout=300)
        assert (out / file / file).exists(), f"{line}: {done.stderr}"
        names |= fields(json.loads((out / file / file).read_text()), file)
    return names


def metrics(address):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    page = opener.open(f"http://{address}/metrics", timeout=30).read().decode()
    return set(re.findall(r"^# TYPE (\S+ \S+)", page, re.MULTILINE))


def api_versions(address):
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), 30) as connection:
        connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
        response = connection.makefile("rb")
        _, _, _, count = struct.unpack(">iihi", response.read(14))
        ranges = [struct.unpack(">hhh", response.read(6)) for _ in range(count)]
    return {f"API {key} v{n}" for key, low, high in ranges for n in range(low, high + 1)}
