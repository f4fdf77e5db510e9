"""Requests that name many partitions, groups or transactional ids."""

from catalog import Suite, Trial
from client import BASE_MS, LATEST, batch, commit, fetch, names, offset_lookup, produce
from meter import wait_until_quiet
from protocol import Request, elements, require
from suite_groups import join_all

LISTS = Suite("lists")
RECORDS = 10
of_partitions = LISTS.feature(1000, "{} partitions")
of_groups = LISTS.feature(5000, "{} groups")


def listed(t: Trial) -> str:
    return t.topic("listed", t.n, batch(RECORDS))


@LISTS.feature(1000, "{} partitions", variants=("latest", "by-time"))
def list_offsets(t: Trial) -> None:
    timestamp, offset = (LATEST, RECORDS) if t.variant == "latest" else (BASE_MS + 5, 5)
    request = offset_lookup(listed(t), range(t.n), timestamp)
    t.time_request(request, "topics.partitions", is_right=lambda p: p["offset"] == offset)


@of_partitions
def offset_for_leader_epoch(t: Trial) -> None:
    led = t.metadata([listed(t)])[0]["partitions"]
    epochs = [{"partition": p["partition_index"], "leader_epoch": p["leader_epoch"]} for p in led]
    request = Request("OffsetForLeaderEpoch", topics=[{"topic": listed(t), "partitions": epochs}])
    t.time_request(request, "topics.partitions", is_right=lambda p: p["end_offset"] == RECORDS)


@of_partitions
def describe_producers(t: Trial) -> None:
    topics = [{"name": listed(t), "partition_indexes": list(range(t.n))}]
    t.time_request(Request("DescribeProducers", topics=topics), "topics.partitions")


@of_partitions
def describe_log_dirs(t: Trial) -> None:
    topics = [{"topic": listed(t), "partitions": list(range(t.n))}]
    t.time_request(Request("DescribeLogDirs", topics=topics), "results.topics.partitions")


@of_partitions
def describe_topic_partitions(t: Trial) -> None:
    request = Request("DescribeTopicPartitions", topics=[{"name": listed(t)}])
    # One page has at most 2,000 partitions.
    t.time_request(request, "topics.partitions", min(t.n, 2000))


@of_partitions
def fetch_partitions(t: Trial) -> None:
    request = fetch(listed(t), t.n, 0, len(batch(RECORDS)))
    t.time_request(request, "responses.partitions", is_right=lambda p: p["records"])


@of_partitions
def produce_partitions(t: Trial) -> None:
    t.time_request(produce(listed(t), range(t.n), batch(1)), "responses.partition_responses")


@of_partitions
def delete_records(t: Trial) -> None:
    topic, stock = listed(t), 500
    for number in t.meter.rounds():
        if number % stock == 0:
            t.fill(topic, batch([b""] * stock))
            wait_until_quiet(t.meter.clock)
        wanted = [{"partition_index": p, "offset": number + 1} for p in range(t.n)]
        topics = [{"name": topic, "partitions": wanted}]
        request = Request("DeleteRecords", topics=topics, timeout_ms=60_000)
        with t.meter.timed():
            response = t.connections[number % len(t.connections)].send(request)
        starts = [found["low_watermark"] for found in elements(response, "topics.partitions")]
        require(starts == [number + 1] * t.n, "DeleteRecords did not advance every partition")


@of_groups
def describe_groups(t: Trial) -> None:
    t.time_request(Request("DescribeGroups", groups=t.groups(t.n)), "groups")


@of_groups
def offset_fetch(t: Trial) -> None:
    groups = [{"group_id": group, "topics": None} for group in t.groups(t.n)]
    t.time_request(Request("OffsetFetch", groups=groups), "groups.topics.partitions")


@of_groups
def list_groups(t: Trial) -> None:
    t.groups(t.n)
    t.time_request(Request("ListGroups"), "groups")


@of_groups
def find_coordinator(t: Trial) -> None:
    t.time_request(Request("FindCoordinator", coordinator_keys=t.groups(t.n)), "coordinators")


@LISTS.feature(500, "{} groups")
def delete_groups(t: Trial) -> None:
    groups = t.groups(t.n, "deleted")
    commits = [commit(group, ["committed"], 1) for group in groups]
    request = Request("DeleteGroups", groups_names=groups)
    for number in t.meter.rounds():
        t.send_all(commits)
        with t.meter.timed():
            response = t.connections[number % len(t.connections)].send(request)
        require(len(response["results"]) == t.n, "DeleteGroups omitted groups")


@of_partitions
def offset_delete(t: Trial) -> None:
    group, topic = t.groups(1, "offset-delete")[0], listed(t)
    # The offset of `groups` keeps the group from being removed with its last offset.
    topics = [{"name": topic, "partitions": [{"partition_index": p} for p in range(t.n)]}]
    offsets = commit(group, [topic], t.n)
    request = Request("OffsetDelete", group_id=group, topics=topics)
    for number in t.meter.rounds():
        t.send(offsets)
        with t.meter.timed():
            response = t.connections[number % len(t.connections)].send(request)
        require(len(elements(response, "topics.partitions")) == t.n, "OffsetDelete omitted some")


@LISTS.feature(500, "{} groups", variants=("consumer", "share"))
def group_describe(t: Trial) -> None:
    kind, groups = t.variant.title(), names(t.variant, t.n)
    join_all(t, kind, t.topic("committed"), [(group, "member") for group in groups])
    t.time_request(Request(f"{kind}GroupDescribe", group_ids=groups), "groups.members")


def transactional_ids(t: Trial) -> list[str]:
    ids = names("listed", t.n)
    t.init_producers(ids)
    return ids


@LISTS.feature(1000, "{} transactional ids")
def describe_transactions(t: Trial) -> None:
    request = Request("DescribeTransactions", transactional_ids=transactional_ids(t))
    t.time_request(request, "transaction_states")


@LISTS.feature(1000, "{} transactional ids")
def list_transactions(t: Trial) -> None:
    transactional_ids(t)
    # No request deletes the transactional ids of other features.
    request = Request("ListTransactions", transactional_id_pattern="listed-.*")
    t.time_request(request, "transaction_states")
