// Starts the image with Testcontainers for Node, and keeps it until standard input ends.

const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { KafkaContainer } = require("@testcontainers/kafka");

async function main(image, keystore) {
  const container = new KafkaContainer(image);
  if (keystore) {
    container.withSaslSslListener({
      port: 9096,
      sasl: { mechanism: "SCRAM-SHA-512", user: { name: "app", password: "app-secret" } },
      keystore: { content: readFileSync(keystore), passphrase: "store-secret" },
    });
  }
  const started = await container.start();
  // In version 12.2, start() waits only for the module's own log line, and not for the broker.
  const isReady = async () => (await started.exec(["/usr/lib/weir/healthcheck"])).exitCode === 0;
  for (let attempt = 0; attempt < 600 && !(await isReady()); attempt++) await sleep(100);
  console.log("ready", `${started.getHost()}:${started.getMappedPort(keystore ? 9096 : 9093)}`);
  process.stdin.resume().on("end", () => started.stop().then(() => process.exit(0)));
}

main(...process.argv.slice(2));
