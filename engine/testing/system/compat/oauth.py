"""Real clients authenticate with OAUTHBEARER, through a token server that this script starts.

`oauth.py WEIR` tests librdkafka. `oauth.py WEIR JARS` tests Kafka's Java client as well, and then
repeats everything against Apache Kafka with the same properties file.
"""

import base64
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from ports import free_port

PACKAGE = "org.apache.kafka.common.security.oauthbearer"
SECRET = "client-s3cret"
# The provider issues an invalid token to each of these client IDs.
INVALID = ["expired", "wrongly-signed", "unsigned", "wrong-audience"]
STATUS = '{"status":"invalid_token"}'
LIFETIME_S = 5
SERVER = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners=SSO://127.0.0.1:{port},INTERNAL://127.0.0.1:{internal},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=SSO:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
log.dirs={data}
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
listener.name.sso.sasl.enabled.mechanisms=OAUTHBEARER
listener.name.sso.oauthbearer.sasl.jaas.config={package}.OAuthBearerLoginModule required \\
    unsecuredLoginStringClaim_sub="unused" \\
    ssl.truststore.type="PEM" ssl.truststore.location="{home}/ca.pem";
listener.name.sso.oauthbearer.sasl.server.callback.handler.class=\\
    {package}.OAuthBearerValidatorCallbackHandler
listener.name.sso.oauthbearer.sasl.oauthbearer.jwks.endpoint.url={keys_url}
sasl.oauthbearer.expected.audience=weir
sasl.oauthbearer.expected.issuer=https://idp.example
"""


def openssl(line, home, data=None):
    command = ["openssl", *line.split()]
    return subprocess.run(command, cwd=home, input=data, check=True, capture_output=True).stdout


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Provider:
    """Serves its key set over HTTPS, and RS256 tokens for client credentials over HTTP."""

    def __init__(self, home):
        self.home, self.issued, self.tokens = home, Counter(), []
        openssl("genrsa -out signing.key 2048", home)
        openssl("genrsa -out other.key 2048", home)
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        openssl(f"{request} -subj /CN=ca -keyout ca.key -out ca.pem", home)
        request += " -subj /CN=idp -CA ca.pem -CAkey ca.key -keyout tls.key -out tls.pem"
        names = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        openssl(f"{request} {names}", home)
        modulus = openssl("rsa -in signing.key -noout -modulus", home).decode().split("=")[1]
        key = {"kty": "RSA", "kid": "k", "use": "sig", "e": "AQAB"}
        self.key_set = {"keys": [key | {"n": encode(bytes.fromhex(modulus))}]}
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(home / "tls.pem", home / "tls.key")
        self.keys_url = f"https://127.0.0.1:{self.serve(tls)}/keys"
        self.token_url = f"http://127.0.0.1:{self.serve(None)}/token"

    def token(self, client_id):
        now = int(time.time())
        lifetime_s = -120 if client_id == "expired" else LIFETIME_S
        claims = {"sub": client_id, "iss": "https://idp.example", "scope": "kafka"}
        claims |= {"iat": min(now, now + lifetime_s - 1), "exp": now + lifetime_s}
        claims["aud"] = "billing" if client_id == "wrong-audience" else "weir"
        if client_id in INVALID[1:]:
            claims["exp"] = now + 3600
        header = {"alg": "none" if client_id == "unsigned" else "RS256", "kid": "k"}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        key = "other.key" if client_id == "wrongly-signed" else "signing.key"
        # Kafka's Java client does not send a token without a signature, so `none` gets one, too.
        signature = openssl(f"dgst -sha256 -sign {key}", self.home, signed.encode())
        self.issued[client_id] += 1
        self.tokens.append(token := f"{signed}.{encode(signature)}")
        return token

    def serve(self, tls):
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.respond(provider.key_set)

            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                credentials = base64.b64decode(self.headers["Authorization"].split()[1])
                client_id, secret = credentials.decode().split(":")
                assert secret == SECRET
                self.respond({"access_token": provider.token(client_id), "token_type": "Bearer"})

            def respond(self, content):
                body = json.dumps(content).encode()
                self.send_response(200)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server.server_address[1]


def until(what, condition):
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


def librdkafka_settings(provider, address, client_id):
    return {
        "bootstrap.servers": address,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanisms": "OAUTHBEARER",
        "log_level": 0,
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.client.id": client_id,
        "sasl.oauthbearer.client.secret": SECRET,
        "sasl.oauthbearer.token.endpoint.url": provider.token_url,
    }


def librdkafka_is_served(provider, address):
    """A producer outlives two tokens, and a consumer reads all of its records."""
    name, results = f"librdkafka-{address[-5:]}", []
    settings = librdkafka_settings(provider, address, name)
    producer = Producer(settings | {"enable.idempotence": True})
    while provider.issued[name] < 3 or len(results) < 10:
        producer.produce(name, b"x", on_delivery=lambda error, _: results.append(error))
        assert producer.flush(180) == 0 and results[-1] is None, results[-1]
        time.sleep(0.1)
    consumer, offsets = Consumer(settings | {"group.id": name}), []
    consumer.assign([TopicPartition(name, 0, 0)])

    def has_read_all():
        offsets.extend(one.offset() for one in consumer.consume(100, 0.2) if not one.error())
        return offsets == list(range(len(results)))

    until("librdkafka has read every record", has_read_all)
    consumer.close()


def librdkafka_is_rejected(provider, address, client_id):
    errors = []
    settings = librdkafka_settings(provider, address, client_id)
    if client_id == "expired":
        # librdkafka reads the expiry of an OIDC token, and would not send this one.
        settings = {name: value for name, value in settings.items() if "oauthbearer" not in name}
        settings["oauth_cb"] = lambda _: (provider.token(client_id), time.time() + 600)
    producer = Producer(settings | {"error_cb": errors.append})

    def is_rejected():
        producer.poll(0.1)
        return any(one.code() == KafkaError._AUTHENTICATION and STATUS in one.str() for one in errors)

    until(f"librdkafka reports the {client_id} token", is_rejected)


def java(provider, jars, *args):
    allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={provider.token_url}"
    options = ["-Xmx512m", "-XX:TieredStopAtLevel=1", f"{allowed},{provider.keys_url}"]
    return ["java", *options, "-cp", f"{jars}/*", *map(str, args)]


def java_client(provider, address, jars):
    source = Path(__file__).with_name("OauthClient.java")
    name = f"java-{address[-5:]}"
    args = [source, address, provider.token_url, SECRET, name, 2 * LIFETIME_S + 1, *INVALID]
    subprocess.run(java(provider, jars, *args), check=True, timeout=600)
    assert provider.issued[name] >= 3


@contextmanager
def broker(provider, name, command):
    """`command` turns the path of the properties file into the command of the broker."""
    home, port = provider.home, free_port()
    values = {"controller": free_port(), "internal": free_port(), "data": home / name}
    values |= {"port": port, "home": home, "package": PACKAGE, "keys_url": provider.keys_url}
    file, log = home / f"{name}.properties", home / f"{name}.log"
    file.write_text(SERVER.format(**values))
    with log.open("wb") as output:
        process = subprocess.Popen(command(file), stdout=output, stderr=output)

    def listens():
        assert process.poll() is None, f"{name} has exited"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        until(f"{name} listens", listens)
        yield f"127.0.0.1:{port}"
    except BaseException:
        print(log.read_text()[-4000:])
        raise
    finally:
        process.kill()
        process.wait()


def check_clients(provider, name, command, jars):
    with broker(provider, name, command) as address, ThreadPoolExecutor(6) as pool:
        jobs = [pool.submit(librdkafka_is_served, provider, address)]
        jobs += [pool.submit(librdkafka_is_rejected, provider, address, one) for one in INVALID]
        jobs += [pool.submit(java_client, provider, address, jars)] if jars else []
        for job in jobs:
            job.result()
    clients = "librdkafka and the Java client" if jars else "librdkafka"
    print(f"    OAUTHBEARER on {name} with {clients}: served, and {len(INVALID)} tokens rejected")


def main(weir, jars=None):
    os.environ["no_proxy"] = "127.0.0.1"
    with tempfile.TemporaryDirectory(prefix="weir-oauth-") as home:
        provider = Provider(Path(home))
        small = ["--weir.shards=2", "--weir.tail.shared=none", "--weir.log.level=debug"]
        check_clients(provider, "Weir", lambda file: [weir, "serve", "--config", file, *small], jars)
        log = (provider.home / "Weir.log").read_text()
        assert not any(part in log for token in provider.tokens for part in token.split("."))

        def kafka(file):
            tool = ["kafka.tools.StorageTool", "format", "-t", "A" * 21 + "Q", "-c", file]
            subprocess.run(java(provider, jars, *tool), check=True, capture_output=True)
            return java(provider, jars, "kafka.Kafka", file)

        if jars:
            check_clients(provider, "Kafka", kafka, jars)


if __name__ == "__main__":
    main(*sys.argv[1:])
