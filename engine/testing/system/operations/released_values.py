"""A release and this version get the same inputs, and their JSON must have the same values."""

import json
import subprocess
import tempfile
from copy import deepcopy
from functools import partial, reduce
from itertools import product
from operator import getitem, truediv
from pathlib import Path

from dataset import OPEN, Dataset, committed
from meanings import ABSENT, Rule, anything, assert_same, compare, is_number, with_relations, within
from nodes import WEIR, until
from released_inputs import AUTHORIZER, lines

LOADGEN = Path(WEIR).with_name("loadgen")
UP_TO_0_2 = ["7b6f476", "919a7f9", "e4b4a877", "d3aeaa57"]
ADMIN_RULES = [
    Rule(r"\.partitions\[\d+\]\.epoch$", lambda old, new: new > old, "A start raises it."),
    Rule(r"\.(idle|running)_ms$", lambda old, new: old < new < old + 400_000, "Time passes."),
    Rule(r"\.free_bytes$", within(2), "Other processes use the disk."),
    Rule(
        r"^group list.*\.type$",
        lambda old, new: (old, new) == ("", "classic"),
        "The first release did not report the type of a group.",
        ["7b6f476"],
    ),
    Rule(r"^cluster health.*\.detail$", anything, "It is text for a reader."),
    Rule(
        r"^group describe billing\[[12]\]$",
        lambda old, new: old == ABSENT and new["current_offset"] is new["lag"] is None,
        "The command also lists the partitions that have records and no committed offset.",
        [*UP_TO_0_2, "a0a89e1b"],
    ),
]
# Each record waits for up to 400 ms in its batch, so the latencies have a known size.
RUN = "--seed 7 --rate 500 --duration 4s --warmup 1s --topic fixed --partitions 2 --producers 1"
RUN += " --consumers 1 --record-size 500 --key sequential --linger-ms 400 --batch-size 1000000"
RUN += " --omb-json --quiet"
LINGERING = r"latency\.(produce|end_to_end|client_queue|warmup_\w+)"
RUN_RULES = [
    Rule(
        r"^(version|commit|command|run|broker|format_version)\b|\.leader$"
        r"|^cluster\.(cluster_id|software|version)$",
        anything,
        "They identify the build, the run or its broker.",
    ),
    Rule(
        r"^environment\.governor$",
        lambda old, new: new == old.replace("not told", "unknown"),
        "The text for a machine that reports none was reworded.",
        ["7b6f476", "919a7f9"],
    ),
    Rule(r"^started_unix_ms$", within(1.001), "Time passes."),
    Rule(
        r"^omb\.\w+\[\d+\]$",
        anything,
        "Since 0.3.0 a series has one value for every 10 s, as the format's charts assume.",
        UP_TO_0_2,
    ),
    Rule(
        r"^omb\.messageSize$",
        lambda old, new: old - new in (0, 16),
        "Since 0.3.0 it leaves out the key, as the format does.",
        UP_TO_0_2,
    ),
    Rule(
        r"^throughput\.(acknowledged|consumed)_records$",
        within(2),
        "The first release counted a record by its arrival, and so included some of the warm-up.",
        ["7b6f476"],
    ),
    Rule(
        r"^omb\.aggregated\w+999+pct$",
        lambda _, new: new is None,
        "The first release gave the maximum for a percentile with too few records.",
        ["7b6f476"],
    ),
    Rule(r"^omb\.workload$", anything, "It is text for a reader."),
    Rule(
        r"^(notes|invalid|verdict|outcome|exit_code|bottleneck|own_limit|lag\.worst)\b"
        r"|\.(spoiled|curve|at_least_from_ms|trend|slope_per_s|growth_per_s|queue_growth_per_s)\b"
        r"|^environment\.(load_before|stolen_share)|^heat\.(produce|end_to_end)"
        r"|^latency\.(held_back|consumer_lateness)|^broker_stages.*\.latency|^series"
        r"|^omb\..*(Quantiles|Delay|backlog)",
        anything,
        "They depend on how busy the machine is. The relations check the curves and the series.",
    ),
    Rule(
        rf"^{LINGERING}\..*_ms$|^omb\..*Latency",
        within(20),
        "They are measured, and the linger sets their size.",
    ),
    Rule(
        r"^latency\..*_ms$|^lag\.(groups.*(_records|_ms)|drain_s)$|max_lag_records$"
        r"|^verification\.pauses|^resources\.",
        lambda _, new: new is None or is_number(new),
        "They are measured, and have no known size. The relations check their units.",
    ),
    Rule(
        r"^throughput\.(\w+_per_s|schedule_met)$|^batches\.(count|requests|fetches)$"
        r"|^lag\.samples|^omb\.\w+Rate",
        within(3),
        "The timing decides in which batch and in which second a record falls.",
    ),
    Rule(
        r"^batches\.(bytes|compression_ratio)$",
        within(1.01),
        "Each batch has a header, and the number of batches varies.",
    ),
    Rule(r"^relations\.about", within(4), "They relate measurements of different moments."),
    Rule(r"^relations\.", within(1.05), "The histograms round."),
]


def is_ordered(latency):
    values = [latency[name] for name in ("p50_ms", "p90_ms", "p99_ms", "max_ms")]
    return values == sorted(values) and latency["mean_ms"] <= latency["max_ms"] * 1.01


def ratio(*paths):
    """The first field divided by the others."""

    def relation(result):
        first, *others = (reduce(getitem, path.split("."), result) for path in paths)
        return reduce(truediv, others, first)

    return relation


def series_sum(name):
    return lambda result: sum(sample[name] for sample in result["series"])


def series_peak(name):
    return lambda result: max(sample[name] or 0 for sample in result["series"])


def is_between(low, path, high):
    return lambda result: low <= ratio(path)(result) <= high


def cpu_seconds(result):
    """The CPU time of loadgen in each of its units, converted to seconds."""
    used, sent = result["resources"]["loadgen"], result["throughput"]
    millions = sent["acknowledged_records"] / 1e6
    gigabytes = millions * sent["record_bytes"] / 1e3
    seconds = [used["cpu_s_per_million_records"] * millions, used["cpu_s_per_gb"] * gigabytes]
    return [one / used["cpu_s"] for one in [*seconds, used["user_s"] + used["system_s"]]]


def series_over_whole(name, path):
    return lambda result: series_peak(name)(result) / ratio(path)(result)


RUN_RELATIONS = {
    "percentiles rise": lambda result: {
        name: is_ordered(result["latency"][name])
        for name in ("produce", "end_to_end", "service", "client_queue", "generator_lateness")
        if result["latency"][name]["p99_ms"] is not None
    },
    "the curve ends at the maximum": lambda result: (
        result["latency"]["produce"]["curve"][-1][1] / result["latency"]["produce"]["max_ms"]
    ),
    "about OMB's delay over loadgen's": ratio(
        "omb.aggregatedPublishDelayLatencyAvg", "latency.generator_lateness.mean_ms"
    ),
    "OMB's latency over loadgen's": ratio(
        "omb.aggregatedPublishLatencyAvg", "latency.produce.mean_ms"
    ),
    "about the CPU time": cpu_seconds,
    "about the records of the series": series_sum("acked_per_s"),
    "about the planned rate of the series": series_peak("planned_per_s"),
    "about the latency of the series": series_over_whole("e2e_max_ms", "latency.end_to_end.max_ms"),
    "the service time is in ms": is_between(0.02, "latency.service.mean_ms", 2000),
    "the drain is in seconds": is_between(0, "lag.drain_s", 30),
    "the memory is in bytes": is_between(1e6, "resources.loadgen.resident_peak_bytes", 1e9),
}


def admin_documents(site, program):
    """The output of each command that prints JSON. The lines of `consume` become a list."""
    documents = {}
    for command in lines("weir_json_commands.txt"):
        done = site.run(*command.split(), "--format", "json", program=program)
        if done.returncode == 0 and done.stdout.startswith(("[", "{")):
            is_stream = command.startswith("consume")
            text = f"[{','.join(done.stdout.splitlines())}]" if is_stream else done.stdout
            documents[command] = json.loads(text)
    return documents


def has_transactions(site, program):
    done = site.run("transaction", "list", "--format", "json", program=program)
    return done.returncode == 0 and len(json.loads(done.stdout)) == len(OPEN) + 2


def admin_values(release, site):
    """Each version's commands describe the release's data directory, on its own broker."""
    node, old = site.nodes[1], str(release / "weir")
    node.program, node.extra = old, [] if release.name == "7b6f476" else AUTHORIZER
    data = Dataset(node.standalone().address, open_transactions=True)
    (site.top / "password").write_text("secret")
    for line in lines("weir_json_setup.txt"):
        site.run(*line.format(top=site.top).split(), program=old)
    documents = []
    for program in (old, WEIR):
        # Both brokers answer from what they have loaded at their start.
        node.stop()
        node.program = program
        node.standalone()
        until("the groups are loaded", lambda: committed(node.address) == data.offsets)
        until("the transactions are loaded", partial(has_transactions, site, program))
        documents.append(admin_documents(site, program))
    assert_same(*documents, ADMIN_RULES, release.name, 300)


def result_of(loadgen, site):
    """The result.json of the fixed run on an embedded broker, with its omb.json as `omb`."""
    output = Path(tempfile.mkdtemp(dir=site.top)) / "run"
    line = [loadgen, *RUN.split(), "--output", output]
    done = subprocess.run(line, check=False, capture_output=True, text=True, timeout=180)
    assert (output / "result.json").exists(), f"{line}: {done.stderr}"
    result, omb = (json.loads((output / name).read_text()) for name in ("result.json", "omb.json"))
    return result | {"omb": omb}


def result_values(release, site):
    results = [result_of(program, site) for program in (release / "loadgen", LOADGEN)]
    old, new = (with_relations(result, RUN_RELATIONS) for result in results)
    assert_same(old, new, RUN_RULES, release.name, 150)


def changed_units_are_found(site):
    """Each of these fields in turn gets a unit that is a thousand times smaller, and then larger."""
    result = result_of(LOADGEN, site)
    old = with_relations(result, RUN_RELATIONS)
    assert None not in old["relations"].values(), old["relations"]
    paths = ["measured_s", "started_unix_ms", "throughput.sent_per_s", "batches.bytes"]
    paths += ["latency.end_to_end.p99_ms", "latency.service.p90_ms", "resources.loadgen.cpu_s"]
    paths += ["resources.loadgen.resident_peak_bytes", "omb.aggregatedPublishLatencyAvg"]
    for path, factor in product(paths, [1e3, 1e-3]):
        changed, (*parents, name) = deepcopy(result), path.split(".")
        reduce(getitem, parents, changed)[name] *= factor
        changes, _ = compare(old, with_relations(changed, RUN_RELATIONS), RUN_RULES, None)
        assert changes, f"the comparison accepts {path} times {factor}"


COMPARISONS = [admin_values, result_values]
