"""TLS, SCRAM and ACLs."""

import hashlib
import random
import ssl
from contextlib import closing
from itertools import batched

from catalog import Suite, Trial
from client import TIMEOUT_MS, batch, fetch, names, produce
from kafka.net.sasl.scram import ScramClient
from processes import eventually
from protocol import Connection, Request, elements, require

SECURITY = Suite("security")
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ACLS = Suite(
    "acls", settings={"authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS"}
)
MECHANISM, PASSWORD, SALT, ITERATIONS = "SCRAM-SHA-256", "password", b"salt", 4096
ANY, TOPIC_RESOURCE, WRITE, ALLOW = 1, 2, 4, 3
ALL_ACLS = {"resource_type_filter": ANY, "pattern_type_filter": ANY, "operation": ANY}
ALL_ACLS["permission_type"] = ANY


def trust(t: Trial) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(t.home / "ca.pem")
    return context


def tls_connections(t: Trial) -> list[Connection]:
    return [t.connect("SSL", trust(t)) for _ in t.connections]


@SECURITY.feature(1024, "{} KiB")
def tls_fetch(t: Trial) -> None:
    records = batch([random.randbytes(950)] * max(1, t.n // 10))
    request = fetch(t.topic("fetched", 1, records, 10), 1, 0, 10 * len(records))
    t.time_request(
        request,
        "responses.partitions",
        count=1,
        is_right=lambda partition: len(partition["records"]) == 10 * len(records),
        connections=tls_connections(t),
    )


@SECURITY.feature(1000, "{} records")
def tls_produce(t: Trial) -> None:
    request = produce(t.topic("produced"), [0], batch(t.n))
    t.time_request(request, "responses.partition_responses", 1, connections=tls_connections(t))


def authenticate(connection: Connection, user: str) -> Connection:
    scram = ScramClient(user, PASSWORD, MECHANISM)
    connection.call("SaslHandshake", mechanism=MECHANISM)
    first = connection.call("SaslAuthenticate", auth_bytes=scram.first_message())
    scram.process_server_first_message(first["auth_bytes"])
    final = connection.call("SaslAuthenticate", auth_bytes=scram.final_message())
    scram.process_server_final_message(final["auth_bytes"])
    return connection


def create_users(t: Trial, count: int) -> list[str]:
    users, salted = names("user", count), hashlib.pbkdf2_hmac
    credential = {"mechanism": 1, "iterations": ITERATIONS, "salt": SALT}
    credential["salted_password"] = salted("sha256", PASSWORD.encode(), SALT, ITERATIONS)
    for some in batched(users, 1000, strict=False):
        t.call("AlterUserScramCredentials", upsertions=[credential | {"name": u} for u in some])
    eventually(lambda: authenticate(t.connect("SASL_PLAINTEXT"), users[-1]))
    return users


@SECURITY.feature(5000, "beside {} users")
def tls_connection(t: Trial) -> None:
    create_users(t, t.n)
    port, context = t.brokers.nodes[0].ports["SSL"], trust(t)
    request = Request("Metadata", topics=[])

    def connect() -> None:
        with closing(Connection(port, context)) as connection:
            connection.send(request)

    t.meter.repeat(connect)


@SECURITY.feature(5000, "beside {} users")
def scram_authentication(t: Trial) -> None:
    user, port = create_users(t, t.n)[-1], t.brokers.nodes[0].ports["SASL_PLAINTEXT"]

    def connect() -> None:
        with closing(Connection(port)) as connection:
            authenticate(connection, user)

    t.meter.repeat(connect)


@SECURITY.feature(5000, "{} users")
def describe_user_scram_credentials(t: Trial) -> None:
    users = [{"name": user} for user in create_users(t, t.n)]
    t.time_request(Request("DescribeUserScramCredentials", users=users), "results")


def describe_all_acls() -> Request:
    filters = dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
    return Request("DescribeAcls", **ALL_ACLS, **filters)


def authorized_connections(t: Trial) -> list[Connection]:
    """The connections of a user who has `n` ACLs, each to write to one topic."""
    user, everything = create_users(t, 1)[0], describe_all_acls()
    acl = {"resource_type": TOPIC_RESOURCE, "principal": f"User:{user}", "host": "*"}
    acl |= {"operation": WRITE, "permission_type": ALLOW}
    for some in batched(names("allowed", t.n), 1000, strict=False):
        t.call("CreateAcls", creations=[acl | {"resource_name": topic} for topic in some])
    eventually(
        lambda: require(len(elements(t.send(everything), "resources")) == t.n, "ACLs are missing")
    )
    return [authenticate(t.connect("SASL_PLAINTEXT"), user) for _ in t.connections]


@ACLS.feature(10_000, "{} ACLs")
def describe_acls(t: Trial) -> None:
    authorized_connections(t)
    t.time_request(describe_all_acls(), "resources.acls")


@ACLS.feature(10_000, "beside {} ACLs of its principal")
def init_producer_id(t: Trial) -> None:
    connections = authorized_connections(t)
    request = Request("InitProducerId", transactional_id=None, transaction_timeout_ms=TIMEOUT_MS)
    # Kafka's first response is an error, because the broker has no block of producer ids yet.
    t.retry([request])
    t.meter.repeat(lambda: [each.send(request) for each in connections], len(connections))


@ACLS.feature(10_000, "beside {} ACLs")
def produce_authorized(t: Trial) -> None:
    request, connections = produce(t.topic("allowed-0"), [0], batch(1)), authorized_connections(t)
    t.time_request(request, "responses.partition_responses", 1, connections=connections)
