"""Offset commits, rebalances and share groups."""

import time
from collections.abc import Sequence
from contextlib import ExitStack

from catalog import Suite, Trial
from client import GROUP, batch, commit, names
from processes import HANG_TIMEOUT_S
from protocol import Message, Request, elements, exchange, require

GROUPS = Suite("groups")
MEMBER_ID_REQUIRED = 79
JOIN_EPOCH, LEAVE_EPOCH = 0, -1
ACCEPT = 1


def heartbeats(kind: str, members: Sequence[tuple[str, str]], **body: object) -> list[Request]:
    return [
        Request(f"{kind}GroupHeartbeat", group_id=group, member_id=member, **body)
        for group, member in members
    ]


def joins(kind: str, topic: str, members: Sequence[tuple[str, str]]) -> list[Request]:
    more = {"rebalance_timeout_ms": 60_000, "topic_partitions": []} if kind == "Consumer" else {}
    return heartbeats(
        kind, members, member_epoch=JOIN_EPOCH, subscribed_topic_names=[topic], **more
    )


def join_all(t: Trial, kind: str, topic: str, members: Sequence[tuple[str, str]]) -> list[Message]:
    """Keeps these members, each a group id and a member id, in their groups during the trial."""
    t.groups(100, "loaded")
    responses = t.send_all(joins(kind, topic, members))
    t.stack.callback(t.send_all, heartbeats(kind, members, member_epoch=LEAVE_EPOCH))
    return responses


@GROUPS.feature(5000, "beside {} groups")
def offset_commit(t: Trial) -> None:
    t.time_request(commit(t.groups(t.n)[0], ["committed"], 1), "topics.partitions", 1)


@GROUPS.feature(100, "{} partitions")
def offset_commit_partitions(t: Trial) -> None:
    request = commit(t.groups(1)[0], [t.topic("subscribed", t.n)], t.n)
    t.time_request(request, "topics.partitions")


@GROUPS.feature(5000, "20 connections, beside {} groups")
def offset_commit_concurrent(t: Trial) -> None:
    commits = [commit(group, ["committed"], 1) for group in t.groups(t.n)[:200]]
    t.meter.repeat(lambda: t.send_all(commits), len(commits))


@GROUPS.feature(300, "{} members")
def classic_rebalance(t: Trial) -> None:
    group = {"group_id": t.groups(1, "classic")[0]}
    connections = [t.connect() for _ in range(t.n)]

    def join(member: str, metadata: bytes = b"") -> Request:
        timeouts = {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000}
        protocol = {"protocol_type": "bench", "protocols": [{"name": "a", "metadata": metadata}]}
        accepted = [] if member else [MEMBER_ID_REQUIRED]
        return Request("JoinGroup", accepted, member_id=member, **group, **timeouts, **protocol)

    members = [response["member_id"] for response in exchange(connections, [join("")] * t.n)]
    t.stack.callback(t.call, "LeaveGroup", members=[{"member_id": m} for m in members], **group)
    assignments = [{"member_id": member, "assignment": bytes(40)} for member in members]

    def rebalance() -> None:
        # Changed metadata makes the join of any member start a rebalance.
        metadata = time.monotonic_ns().to_bytes(40)
        joined = exchange(connections, [join(member, metadata) for member in members])
        require(sum(len(j["members"]) for j in joined) == t.n, "the rebalance omitted members")
        state = {key: joined[0][key] for key in ("generation_id", "protocol_type", "protocol_name")}
        state |= group
        own = {joined[0]["leader"]: assignments}
        syncs = [
            Request("SyncGroup", member_id=m, assignments=own.get(m, []), **state) for m in members
        ]
        synced = exchange(connections, syncs)
        require(all(response["assignment"] for response in synced), "a member has no assignment")

    rebalance()
    t.meter.repeat(rebalance)


def reconcile(t: Trial, group: str, members: Sequence[str], responses: list[Message]) -> None:
    """Sends heartbeats until each member has acknowledged one partition."""
    owned: list[list[Message]] = [[] for _ in members]
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while True:
        assigned = [response["assignment"] for response in responses]
        before = owned
        owned = [a["topic_partitions"] if a else o for a, o in zip(assigned, owned, strict=True)]
        if owned == before:
            if all(sum(len(topic["partitions"]) for topic in own) == 1 for own in owned):
                return
            require(time.monotonic() < deadline, "the group did not converge")
            # Kafka computes at most one assignment a second.
            time.sleep(1)
        states = zip(
            members, (response["member_epoch"] for response in responses), owned, strict=True
        )
        responses = t.send_all(
            [
                heartbeats("Consumer", [(group, m)], member_epoch=epoch, topic_partitions=own)[0]
                for m, epoch, own in states
            ]
        )


@GROUPS.feature(300, "{} members")
def consumer_group_join(t: Trial) -> None:
    t.groups(100, "loaded")
    topic, members = t.topic("assigned", t.n), names("member", t.n)
    for number in t.meter.rounds():
        group = f"joined-{number}"
        in_group = [(group, member) for member in members]
        requests = joins("Consumer", topic, in_group)
        with ExitStack() as stack:
            stack.callback(t.send_all, heartbeats("Consumer", in_group, member_epoch=LEAVE_EPOCH))
            with t.meter.timed():
                reconcile(t, group, members, t.send_all(requests))


def wait_for_assignment(t: Trial, member: tuple[str, str], response: Message) -> None:
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while not (response["assignment"] and response["assignment"]["topic_partitions"]):
        require(time.monotonic() < deadline, "the member got no assignment")
        time.sleep(0.2)
        response = t.send(heartbeats("Share", [member], member_epoch=response["member_epoch"])[0])


@GROUPS.feature(500, "{} records")
def share_fetch(t: Trial) -> None:
    """Each ShareFetch acquires one batch, and acknowledges the previous one."""
    name, fetches, records = f"shared-{t.n}-{time.monotonic_ns()}", 100, batch(t.n)
    topic_id = t.metadata([t.topic(name, 1, records)])[0]["topic_id"]
    t.configure(GROUP, name, {"share.auto.offset.reset": "earliest"})
    member = (name, "AAAAAAAAAAAAAAAAAAAAAQ")
    wait_for_assignment(t, member, join_all(t, "Share", name, [member])[0])
    limits = {"max_wait_ms": 500, "min_bytes": 1, "max_records": t.n, "batch_size": t.n}
    epoch, acquired = 0, list[Message]()

    def acquire() -> int:
        nonlocal epoch, acquired
        ranges = [{key: span[key] for key in ("first_offset", "last_offset")} for span in acquired]
        accepted = [span | {"acknowledge_types": [ACCEPT]} for span in ranges]
        topics = [{"topic_id": topic_id, "partitions": [{"acknowledgement_batches": accepted}]}]
        session = {"group_id": name, "member_id": member[1], "share_session_epoch": epoch}
        response = t.call("ShareFetch", topics=topics, **session, **limits)
        epoch, acquired = epoch + 1, elements(response, "responses.partitions.acquired_records")
        return sum(span["last_offset"] - span["first_offset"] + 1 for span in acquired)

    require(any(acquire() for _ in range(60)), "ShareFetch acquired no records")
    for _ in t.meter.rounds(fetches):
        t.fill(name, records, fetches)
        with t.meter.timed():
            counts = {acquire() for _ in range(fetches)}
        require(counts == {t.n}, f"ShareFetch acquired {counts} records instead of {t.n}")


@GROUPS.feature(10, "{} records")
def share_fetch_small(t: Trial) -> None:
    share_fetch(t)
