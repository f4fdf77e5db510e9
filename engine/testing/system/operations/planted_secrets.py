"""Plants a marked secret in every input that can hold one, and searches all outputs for it."""

import base64
import os
import re
import subprocess
from pathlib import Path

from confluent_kafka.admin import ConfigResource
from deployment import PLAIN, fixture
from nodes import WEIR

MARK = "Zq7Planted9Secret4Xw"
LOADGEN = os.environ.get("LOADGEN", str(Path(WEIR).with_name("loadgen")))
PROVIDER = "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
ENV = f"config.providers=env\nconfig.providers.env.class={PROVIDER}\n"


def assert_hidden(secrets, output, context):
    packed = re.sub(r"[\s,]|0x|\\x|%", "", output).lower()
    for secret in (secret.encode() for secret in secrets):
        forms = [secret.decode(), secret.hex(), "".join(map(str, secret))]
        forms += [base64.b64encode(secret[skip:]).decode()[:-4] for skip in range(3)]
        assert not any(form.lower() in packed for form in forms), f"{context}\nleaks: {output}"


def output_of(*line):
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stdout + done.stderr


def in_refused_input(deployment, key, secrets):
    tls = "listeners=SSL://127.0.0.1:0\nsecurity.protocol=SSL\n"
    sasl = "listeners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=PLAIN\n"
    sasl += "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
    deployment.write("broken-jaas", f'KafkaServer {{ {PLAIN} password="{MARK}" {MARK} }};')
    for line in [f"config set broker 1 ssl.key.password:{MARK}", f"user set alice {MARK}"]:
        code, output = output_of(WEIR, *line.split(), "-b", deployment.localize("127.0.0.1:9099"))
        assert code == 2, output
        assert_hidden(secrets, output, line)
    closed = deployment.localize("127.0.0.1:9099")
    for text in [
        f"{tls}ssl.keystore.key=<node.key>",
        f"{tls}ssl.keystore.key={key}",
        f"{tls}ssl.keystore.location=<node.key>",
        f"{tls}ssl.keystore.location=/secrets/node.p12\nssl.keystore.password={MARK}",
        f"{tls}ssl.keystore.location=/secrets/node.p12\\\nssl.keystore.password={MARK}",
        f"{tls}ssl.key.password={MARK}\\u12",
        f"{tls}ssl.key.password=${{{MARK}:{MARK}}}",
        f'{sasl}sasl.jaas.config={PLAIN} password="{MARK};',
        f"{sasl}sasl.jaas.config={PLAIN}\npassword={MARK};\n{MARK}",
        f"{sasl}java.security.auth.login.config=/secrets/broken-jaas",
        f"{ENV}listeners=${{env:PLANTED}}://:0\nsecurity.protocol=${{env:PLANTED}}",
        f"{ENV}{tls}ssl.keystore.location=${{env:PLANTED}}",
        f"delegation.token.secret.key={MARK}",
        f"weir.initial.scram.users=SCRAM-SHA-1=[name=a,password={MARK}]",
    ]:
        file = deployment.write("bad.properties", text)
        for path in (file, deployment.write("bad.toml", text)):
            code, output = output_of(WEIR, "serve", "--config", path)
            assert code == 2 and output.count("\n") == 1 and path in output, (text, output)
            assert_hidden(secrets, output, text)
        client = ["--bootstrap-server", closed, "--command-config", file]
        results = ["--output", str(deployment.site.top / "refused")]
        for program in ([WEIR, "topic", "list"], [LOADGEN, *results]):
            assert_hidden(secrets, output_of(*program, *client)[1], text)
    for args in [
        ["--ssl.key.password", "two", MARK],
        [f"--ssl.key.pasword={MARK}"],
        ["--override", f"ssl.key.password {MARK}"],
        ["--listeners", "SSL://127.0.0.1:0", "--ssl.keystore.key", key],
        ["--ssl.keystore.location", key],
        ["--add-scram", f"[name=a,password={MARK}]"],
    ]:
        code, output = output_of(WEIR, "serve", *args)
        assert code == 2, output
        assert_hidden(secrets, output, args)


def planted_secrets(deployment):
    os.environ["PLANTED"] = MARK
    deployment.certificates()
    key = deployment.read("node.key")
    secrets = [MARK, *key.splitlines()[1:-2]]
    in_refused_input(deployment, key, secrets)

    text = ENV + fixture("bitnami").replace("-secret", "${env:PLANTED}")
    text += f"{key}\nssl.key.pasword={MARK}\nzookeeper.ssl.keystore.password={MARK}\n{MARK}\n"
    node = deployment.start(
        text,
        *["--add-scram", f"SCRAM-SHA-512=[name=sam,password={MARK}]"],
        *["--ssl.truststore.password", MARK],
        *["--override", f"listener.name.internal.ssl.key.password={MARK}"],
    )
    client = deployment.client(9092, "SASL_SSL", ("sam", MARK), "SCRAM-SHA-512")
    outputs = [deployment.run(client | {"sasl.mechanisms": "PLAIN"}, "topic", "list").stderr]
    change = ["config", "set", "broker", "0", f"listener.name.client.ssl.key.password={MARK}"]
    outputs.append(deployment.run(client, *change).stderr)
    outputs.append(deployment.weir(client, "config", "describe", "broker", "0"))
    [future] = deployment.admin(client).describe_configs([ConfigResource("broker", "0")]).values()
    entries = future.result()
    assert entries["listener.name.internal.sasl.enabled.mechanisms"].value == "PLAIN"
    assert entries["listener.name.client.plain.sasl.jaas.config"].is_sensitive
    outputs += [str(one.value) for e in entries.values() for one in (e, *e.synonyms.values())]
    results = deployment.site.top / "results"
    line = [LOADGEN, "--rate", "100", "--duration", "1s", "--warmup", "0s", "--output", results]
    line += ["--bootstrap-server", client["bootstrap.servers"]]
    outputs.append(output_of(*line, "--command-config", deployment.site.top / "client.conf")[1])
    assert (results / "result.json").exists(), outputs[-1]
    outputs += [file.read_text(errors="replace") for file in results.rglob("*") if file.is_file()]
    node.stop()
    for output in [*outputs, node.output()]:
        assert_hidden(secrets, output, "a running broker")
