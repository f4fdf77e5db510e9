"""A broker with many topics of ten partitions."""

from functools import partial

from catalog import Figure, Suite, Trial
from client import TOPIC, names
from meter import cpu_share, wait_until_quiet
from protocol import Request

TOPICS = Suite("topics")
IDLE_S = 5
# One request creates or deletes this number of topics.
CHANGED = 10


def idle_figure(t: Trial) -> Figure:
    t.wide_topics(t.n)
    wait_until_quiet(t.brokers.cpu_s)
    return Figure(1000 * cpu_share(t.brokers.cpu_s, IDLE_S), "ms/s")


@TOPICS.feature(10_000, "{} partitions")
def metadata(t: Trial) -> None:
    topics = [{"name": topic} for topic in t.wide_topics(t.n)]
    t.time_request(Request("Metadata", topics=topics), "topics.partitions", 10 * len(topics))


@TOPICS.feature(1000, "{} topics")
def describe_configs(t: Trial) -> None:
    each = {"resource_type": TOPIC, "configuration_keys": None}
    resources = [each | {"resource_name": topic} for topic in t.wide_topics(10 * t.n)]
    request = Request("DescribeConfigs", resources=resources)
    t.time_request(request, "results", is_right=lambda result: result["configs"])


@TOPICS.feature(10_000, "{} partitions")
def idle(t: Trial) -> Figure:
    return idle_figure(t)


@TOPICS.feature(1000, "beside {} topics")
def create_topic(t: Trial) -> None:
    t.wide_topics(10 * t.n)
    for number in t.meter.rounds(CHANGED):
        topics = names(f"created-{number}", CHANGED)
        t.meter.background(partial(t.create, topics, 10, {}), lambda: True)
        for topic in topics:
            t.wait_until_online(topic)
        t.delete_topics(topics)
        wait_until_quiet(t.meter.clock)


@TOPICS.feature(1000, "beside {} topics")
def delete_topic(t: Trial) -> None:
    t.wide_topics(10 * t.n)
    for number in t.meter.rounds(CHANGED):
        topics = names(f"deleted-{number}", CHANGED)
        t.ensure_topics(topics, 10)
        wait_until_quiet(t.meter.clock)
        t.meter.background(
            partial(t.delete_topics, topics), lambda: not any("deleted" in n for n in t.topics())
        )
