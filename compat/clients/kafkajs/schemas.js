// The serializers of @kafkajs/confluent-schema-registry. The arguments and the output are described in
// ottla_compat/schemas/test_clients.py.
const fs = require("fs");
const { Kafka, logLevel, Partitioners } = require("kafkajs");
const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");

const [broker, host, files, topic, extension, ...users] = process.argv.slice(2);
const type = { avsc: "AVRO", proto: "PROTOBUF", json: "JSON" }[extension];

function read(name) {
  const text = fs.readFileSync(`${files}/${name}.${extension}`, "utf8");
  // This client finds the target of a $ref only by its $id.
  return type === "JSON" && name === "address" ? JSON.stringify({ $id: "address.json", ...JSON.parse(text) }) : text;
}

async function main() {
  const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  const [writer, reader] = [new SchemaRegistry({ host }), new SchemaRegistry({ host })];
  const subject = `kafkajs/address.${extension}`;
  await writer.register({ type, schema: read("address") }, { subject });
  const references = [{ name: type === "AVRO" ? "shop.Address" : `address.${extension}`, subject, version: 1 }];
  await producer.connect();
  for (const [index, user] of users.entries()) {
    const schema = { type, schema: read(`user${index + 1}`), references };
    const { id } = await writer.register(schema, { subject: `${topic}-value` });
    await producer.send({ topic, messages: [{ value: await writer.encode(id, JSON.parse(user)) }] });
  }
  const consumer = kafka.consumer({ groupId: topic });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => {
      fs.writeSync(1, `${JSON.stringify(await reader.decode(message.value))}\n`);
      if (Number(message.offset) === users.length - 1) process.exit(0);
    },
  });
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
