// A group member: `member.js BROKER GROUP classic TOPIC...`. Prints its assignment as JSON whenever it
// changes, and leaves the group when standard input is closed.
const { Kafka, logLevel } = require('kafkajs')

const [broker, groupId, , ...topics] = process.argv.slice(2)

async function main() {
  const kafka = new Kafka({ clientId: 'compat', brokers: [broker], logLevel: logLevel.NOTHING })
  const consumer = kafka.consumer({ groupId, heartbeatInterval: 500, sessionTimeout: 10000, maxWaitTimeInMs: 200 })
  consumer.on(consumer.events.GROUP_JOIN, ({ payload: { memberAssignment } }) => {
    const has = Object.entries(memberAssignment).flatMap(([topic, numbers]) => numbers.map(number => `${topic}-${number}`))
    console.log(JSON.stringify(has.sort()))
  })
  let read = 0
  await consumer.connect()
  await consumer.subscribe({ topics, fromBeginning: true })
  await consumer.run({ eachMessage: async () => { read++ } })
  process.stdin.resume()
  await new Promise(resolve => process.stdin.on('end', resolve))
  await consumer.disconnect()
  console.log(JSON.stringify({ read }))
}

main().then(() => process.exit(0), error => {
  console.error(error.message)
  process.exit(1)
})
