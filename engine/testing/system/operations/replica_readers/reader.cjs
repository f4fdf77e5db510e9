// Prints the offset, key and value size of each committed record of partition 0, with kafkajs.
// The arguments are a broker's address, the topic, and the last offset to read.
const { Kafka, logLevel } = require("kafkajs");

async function main(address, topic, last) {
  const logCreator = () => (entry) => console.error(entry.log.message);
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.ERROR, logCreator });
  const consumer = kafka.consumer({ groupId: `reader-${process.pid}`, maxWaitTimeInMs: 500 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => {
      console.log(`${message.offset} ${message.key.toString("hex")} ${message.value.length}`);
      if (Number(message.offset) >= Number(last)) process.exit(0);
    },
  });
}

main(...process.argv.slice(2));
