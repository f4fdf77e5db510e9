"""A release and this version plan the same workloads, and plan.json must mean the same."""

import json
import subprocess
import tempfile
from pathlib import Path

from interfaces import flags
from meanings import ABSENT, Rule, anything, assert_same, compare, with_relations, within
from nodes import TOP, WEIR

LOADGEN = Path(WEIR).with_name("loadgen")
# The measurements of the first release that has --from, which every later one reads.
STORED = "e4b4a877:results/plan-weir-medium/plan.json"
# These inputs leave a corrected model little to choose.
PINNED = "--failures 0 --target-partitions 360 --write-amplification 2"
PINNED += " --price-core-hour 0.05 --price-disk-gb-month 0.08 --price-cross-zone-gb 0.02"
PINNED += " --node-partitions 2000 --node-disk-rate 2G --cluster-brokers 24 --linger-ms 10 --batch-size 262144"
# Each program gets those of these flags that it has. They select what earlier releases assumed.
PINNED_IF_KNOWN = ["--rack-aware-producers=false", "--node-disk-iops=1000000"]
PINNED_IF_KNOWN += ["--peak-duration=1s", "--follower-fetching=false", "--target-producers=15"]
# The flags of each case, and those that only a program that knows them gets.
CASES = {
    "local": ("--retention 7d", ["--tiering=false"]),
    "tiered": ("--retention 7d --local-retention 1d", []),
    "bucket": ("--retention 7d --objective 2s", ["--tiering=false"]),
}


FIRST_MODEL = ["e4b4a877", "d3aeaa57"]
EARLIER_MODELS = [*FIRST_MODEL, "a0a89e1b"]
RULES = [
    Rule(r"^(command|commit|asked)\b", anything, "They name the build and repeat its flags."),
    Rule(
        r"\b(calculation|summary|settings|warnings|price_sources)\b"
        r"|^(workload|recommendation|confidence|comparison|partitions_reason)$",
        anything,
        "They are text for a reader.",
    ),
    Rule(
        r"^alternatives\[[^]]*(--objective|rack-aware)[^]]*\]$",
        lambda _, new: new == ABSENT,
        "The name of one holds an estimate, and the pinned flags rule out the other.",
        ["a0a89e1b"],
    ),
    Rule(
        r"\.volume_type$",
        lambda old, new: new == old or (old, new) == ("custom", "local"),
        "The search gives the user's own servers local disks, at the same price.",
        ["a0a89e1b"],
    ),
    Rule(
        r"^software$",
        lambda old, new: old.split()[0] == new,
        "Since 0.3.0 a plan is for a product, and measured.cluster.software has the version.",
        FIRST_MODEL,
    ),
    Rule(
        r"^validated$",
        lambda _, new: new is False,
        "The stored runs do not validate the design of a later model.",
        FIRST_MODEL,
    ),
    Rule(
        r"needs\[(memory\]\.(amount|per_broker|brokers)|latency objective\])$",
        anything,
        "The first model left out all memory but the tail cache, and sized CPU by latency.",
        FIRST_MODEL,
    ),
    Rule(
        r"^cheapest\.(?!per_month)",
        anything,
        "The search has more variables, so that another design is the cheapest.",
        FIRST_MODEL,
    ),
    Rule(r"^cheapest\.per_month", within(3), "Its bill follows from that design.", FIRST_MODEL),
    Rule(
        r"^demands_s",
        within(30, floor=3e-4),
        "The corrected model divides the CPU time differently among its terms.",
        EARLIER_MODELS,
    ),
    Rule(
        r"needs\[(CPU|disk IOPS)\]|^measured\.anchor|(PUT|GET).* requests\]|(puts|gets)_per_s$"
        r"|requests_per_month$",
        within(5),
        "The model of CPU time and of requests was corrected. The relations check their units.",
        EARLIER_MODELS,
    ),
    Rule(
        r"end_to_end_p99_ms$|^p[15]0$",
        within(1.6),
        "The latency estimate and the search were corrected.",
        EARLIER_MODELS,
    ),
    Rule(
        r"needs\[|^capacity\.|per_month$|_gb(_min)?$|^relations\.",
        within(1.15),
        "The corrected model counts request headers, partial segments and whole replicas.",
        EARLIER_MODELS,
    ),
]
# 0.3.0 put the tiered cluster into these fields, and this version restores their earlier meaning.
RESTORED = Rule(
    r"^(brokers|binding|p\d0|needs|cost|capacity|demands_s|bucket_replication|relations)\b",
    anything,
    "With --local-retention they describe the cluster without tiered storage, as in 0.2.0.",
    ["a0a89e1b"],
)
RULED_OUT = Rule(
    r"^bucket_replication\.recommended$", lambda _, new: new is False, "A flag rules it out."
)


def price(cost, name):
    return sum(item["per_month"] for item in cost["items"] if name in item["item"])


def bucket_saving(plan):
    """The saving that the two bills show, as a multiple of the one that the requests give."""
    bucket = plan["bucket_replication"]
    saving = bucket["direct_replication_per_month"] - bucket["requests_per_month"]
    return (plan["cost"]["per_month"] - bucket["per_month"]) / saving


def brokers_per_need(plan):
    ratios = [need["amount"] / need["per_broker"] / need["brokers"] for need in plan["needs"]]
    return [min(ratios), max(ratios)]


def price_per_request(plan, kind):
    bucket = plan["bucket_replication"]
    return price(bucket, kind) / bucket[f"{kind.lower()}s_per_s"]


# These keep their values when a corrected model changes the numbers of a plan.
RELATIONS = {
    "cost over its items": lambda plan: plan["cost"]["per_month"] / price(plan["cost"], ""),
    "cost includes object storage": lambda plan: price(plan["cost"], "object storage") > 0,
    "tiering saves": lambda plan: plan["tiering"]["cost"]["per_month"] < plan["cost"]["per_month"],
    "bucket saving": bucket_saving,
    "brokers is p90": lambda plan: plan["brokers"] == plan["p90"],
    "brokers per need": brokers_per_need,
    "price per PUT": lambda plan: price_per_request(plan, "PUT"),
    "price per GET": lambda plan: price_per_request(plan, "GET"),
}


def plan_of(loadgen, case, site, extra=()):
    home, (line, optional) = Path(tempfile.mkdtemp(dir=site.top)), CASES[case]
    (home / "stored.json").write_bytes(subprocess.check_output(["git", "-C", TOP, "show", STORED]))
    known = flags(loadgen, ("plan",))
    line = [loadgen, "plan", "--from", "stored.json", *f"{PINNED} {line}".split()]
    line += [one for one in PINNED_IF_KNOWN + optional if f"plan {one.split('=')[0]}" in known]
    line += [*extra, "--output", "plan"]
    done = subprocess.run(line, cwd=home, check=False, capture_output=True, text=True, timeout=300)
    assert (home / "plan/plan.json").exists(), f"{line}: {done.stderr}"
    return with_relations(json.loads((home / "plan/plan.json").read_text()), RELATIONS)


def plan_values(release, case, site):
    # `cost` is that of direct replication in 0.2.0, and that of the winner in 0.3.0. No input tells
    # the two apart, so the later meaning stays, and the upgrade page names this flag for the other.
    extra = ["--bucket-replication=false"] * (case == "bucket" and release.name in FIRST_MODEL)
    old, new = plan_of(release / "loadgen", case, site), plan_of(LOADGEN, case, site, extra)
    own = [RESTORED] * (case == "tiered") + [RULED_OUT] * len(extra)
    assert_same(old, new, own + RULES, release.name, 300)


def reused_plan_fields_are_found(earlier, later, site):
    """With --local-retention, `cost` and `brokers` of 0.3.0 describe another cluster than in 0.2.0."""
    old, new = (plan_of(release / "loadgen", "tiered", site) for release in (earlier, later))
    changes, _ = compare(old, new, RULES, earlier.name)
    paths = {change.partition(":")[0] for change in changes}
    assert paths >= {"brokers", "cost.per_month", "relations.tiering saves"}, changes
