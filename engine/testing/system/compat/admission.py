"""Gives the same chains, CRLs, host names and tokens to Weir and Kafka: `admission.py WEIR JARS`.

The test fails if the brokers differ in who is admitted or under which name, unless
admission_differences.toml lists the difference. Each client describes a topic of its own. Weir
denies that, and its audit log names the principal. Kafka then gets an ACL for that name, so it
allows the request only if it knows the client under the same name.
"""

import json
import re
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import tomllib
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from admission_chains import Chains
from admission_crls import RevocableChains
from admission_hosts import host_differences
from admission_tokens import AUDIENCE, ISSUER, Tokens
from oauth import PACKAGE, until
from ports import free_port

METADATA, SASL_HANDSHAKE, API_VERSIONS, CREATE_ACLS, SASL_AUTHENTICATE = 3, 17, 18, 30, 36
UNKNOWN_TOPIC, TOPIC_AUTHORIZATION_FAILED = 3, 29
USUAL_TOKEN = "token typ='JWT'"
LISTENERS = ["TLS", "MAPPED", "SSO", "ADMIN", "CONTROLLER"]
SERVER = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{CONTROLLER}
controller.listener.names=CONTROLLER
listeners={listeners}
listener.security.protocol.map=TLS:SSL,MAPPED:SSL,SSO:SASL_PLAINTEXT,ADMIN:PLAINTEXT,\\
    CONTROLLER:PLAINTEXT
inter.broker.listener.name=ADMIN
log.dirs={data}
auto.create.topics.enable=false
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
connection.failed.authentication.delay.ms=0
ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location={chains.keystore}
ssl.truststore.type=PEM
ssl.truststore.location={chains.truststore}
listener.name.mapped.ssl.principal.mapping.rules=RULE:^CN=(.*?),O=.*$/$1/L
listener.name.sso.sasl.enabled.mechanisms=OAUTHBEARER
listener.name.sso.oauthbearer.sasl.jaas.config={package}.OAuthBearerLoginModule required \\
    unsecuredLoginStringClaim_sub="unused";
listener.name.sso.oauthbearer.sasl.server.callback.handler.class=\\
    {package}.OAuthBearerValidatorCallbackHandler
sasl.oauthbearer.jwks.endpoint.url=file:{tokens.key_set}
sasl.oauthbearer.expected.audience={audience}
sasl.oauthbearer.expected.issuer={issuer}
"""


def string(text):
    return struct.pack(">h", len(text.encode())) + text.encode()


def request(connection, key, version, body):
    frame = struct.pack(">hhi", key, version, 1) + string("admission") + body
    connection.sendall(struct.pack(">i", len(frame)) + frame)
    with connection.makefile("rb") as reader:
        size = reader.read(4)
        if len(size) < 4:
            raise ConnectionResetError
        return reader.read(struct.unpack(">i", size)[0])[4:]


def connect(port):
    connection = socket.create_connection(("127.0.0.1", port), 60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def with_chain(listener, file, version, ports):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.load_cert_chain(file)
    return context.wrap_socket(connect(ports[listener]))


def with_token(token, ports):
    connection, message = connect(ports["SSO"]), f"n,,\x01auth=Bearer {token}\x01\x01".encode()
    request(connection, SASL_HANDSHAKE, 1, string("OAUTHBEARER"))
    body = struct.pack(">i", len(message)) + message
    response = request(connection, SASL_AUTHENTICATE, 0, body)
    if response[:2] != bytes(2) or response[-4:] != bytes(4):
        connection.close()
        raise ConnectionResetError
    return connection


def describe(client, ports, topic):
    """Returns the topic's error code, or `None` if the client is not admitted."""
    try:
        with client(ports) as connection:
            response = request(connection, METADATA, 1, struct.pack(">i", 1) + string(topic))
    except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
        return None
    return struct.unpack_from(">h", response, response.index(string(topic)) - 2)[0]


def allow(ports, principals):
    """Lets each principal describe its topic."""
    acls = [
        b"\x02" + string(topic) + b"\x03" + string(principal) + string("*") + b"\x08\x03"
        for topic, principal in principals.items()
    ]
    with connect(ports["ADMIN"]) as connection:
        body = struct.pack(">i", len(acls)) + b"".join(acls)
        results = request(connection, CREATE_ACLS, 1, body)[8:]
    assert set(results) <= {0, 0xFF}, results[:200]


@contextmanager
def broker(home, name, command, **values):
    ports = {listener: free_port() for listener in LISTENERS}
    listeners = ",".join(f"{listener}://127.0.0.1:{port}" for listener, port in ports.items())
    values |= {"package": PACKAGE, "audience": AUDIENCE, "issuer": ISSUER, "data": home / name}
    file, log = home / f"{name}.properties", home / f"{name}.log"
    file.write_text(SERVER.format(listeners=listeners, **ports, **values))
    with log.open("wb") as output:
        process = subprocess.Popen(command(file), stdout=output, stderr=output)

    def serves():
        assert process.poll() is None, log.read_text()[-4000:]
        try:
            with connect(ports["ADMIN"]) as connection:
                return request(connection, API_VERSIONS, 0, b"")
        except OSError:
            return False

    try:
        until(f"{name} serves", serves)
        yield ports
    finally:
        process.kill()
        process.wait()


def clients_of(chains, tokens):
    clients = {name: partial(with_token, token) for name, token in tokens.tokens.items()}
    for name, file in chains.files.items():
        for version in [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]:
            clients[f"{name} ({version.name})"] = partial(with_chain, "TLS", file, version)
        if name.startswith("subject"):
            clients[f"mapped {name}"] = partial(with_chain, "MAPPED", file, ssl.TLSVersion.TLSv1_3)
    return clients


def principals_in_weir(start, weir, audit_log, cases, more):
    """The principal of each topic whose client Weir admits."""
    flags = ["--weir.shards=1", "--weir.tail.shared=none", f"--weir.audit.log.file={audit_log}"]
    with start("Weir", lambda file: [weir, "serve", "--config", file, *flags, *more]) as ports:
        codes = {topic: describe(client, ports, topic) for topic, (_, client) in cases.items()}
        assert set(codes.values()) == {None, TOPIC_AUTHORIZATION_FAILED}, set(codes.values())

        def denials():
            events = map(json.loads, audit_log.read_bytes().split(b"\n")[:-1])
            return {one["resource"]: one["principal"] for one in events if one["event"] == "denial"}

        admitted = {topic for topic, code in codes.items() if code}
        until("the audit log has every denial", lambda: set(denials()) == admitted)
        return denials()


def differences_in_kafka(start, java, cases, principals):
    def kafka(file):
        tool = ["kafka.tools.StorageTool", "format", "-t", "A" * 21 + "Q", "-c", file]
        subprocess.run([*java, *tool], check=True, capture_output=True)
        return [*java, "kafka.Kafka", file]

    with start("Kafka", kafka) as ports:
        allow(ports, principals | {"last": "User:app"})
        usual = next(client for name, client in cases.values() if name == USUAL_TOKEN)
        until("Kafka has the ACLs", lambda: describe(usual, ports, "last") == UNKNOWN_TOPIC)
        for topic, (name, client) in cases.items():
            code = describe(client, ports, topic)
            if topic not in principals and code is not None:
                yield "only Kafka admits", name
            elif topic in principals and code is None:
                yield "only Weir admits", name
            elif code == TOPIC_AUTHORIZATION_FAILED:
                yield "the names differ", name


def check(differences):
    listed = tomllib.loads(Path(__file__).with_name("admission_differences.toml").read_text())

    def covers(entry, difference):
        return entry["kind"] == difference[0] and re.search(entry["cases"], difference[1])

    entries = listed["difference"]
    unlisted = [one for one in differences if not any(covers(entry, one) for entry in entries)]
    problems = [f"{kind}: {name}" for kind, name in unlisted]
    unused = [entry for entry in entries if not any(covers(entry, one) for one in differences)]
    problems += [f"no longer differs: {entry['cases']}" for entry in unused]
    if problems:
        sys.exit("\n".join(problems))


def broker_differences(chains, tokens, weir, java, flags=()):
    clients = clients_of(chains, tokens).items()
    cases = {f"case-{number}": case for number, case in enumerate(clients)}
    start = partial(broker, chains.home, chains=chains, tokens=tokens)
    principals = principals_in_weir(start, weir, chains.home / "audit.log", cases, flags)
    differences = list(differences_in_kafka(start, java, cases, principals))
    print(f"    {len(chains.files)} chains and {len(tokens.tokens)} tokens in {len(cases)} cases:")
    print(f"    Weir admits {len(principals)}, and Kafka differs in {len(differences)}")
    return differences


class QuietFiles(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


def crl_differences(home, tokens, weir, java):
    home.mkdir()
    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(QuietFiles, directory=home))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    chains = RevocableChains(home, f"http://127.0.0.1:{server.server_port}")
    java = [*java, "-Dcom.sun.net.ssl.checkRevocation=true", "-Dcom.sun.security.enableCRLDP=true"]
    return broker_differences(chains, tokens, weir, java, [f"--ssl.crl.location={chains.crls}"])


def main(weir, jars):
    with tempfile.TemporaryDirectory(prefix="weir-admission-") as directory:
        home = Path(directory)
        chains, tokens = Chains(home), Tokens(home)
        allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:{tokens.key_set}"
        java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", allowed, "-cp", f"{jars}/*"]
        differences = broker_differences(chains, tokens, weir, java)
        tokens.tokens = {USUAL_TOKEN: tokens.tokens[USUAL_TOKEN]}
        differences += crl_differences(home / "crls", tokens, weir, java)
        differences += host_differences(chains, weir, java)
    check(differences)


if __name__ == "__main__":
    main(*sys.argv[1:])
