// Transaction scenarios for kafkajs: `transactions.js HOST:PORT SOURCE TARGET`. Prints one line per
// observation. Both topics have one partition, and SOURCE holds six numbers.
const { Kafka, logLevel } = require('kafkajs')

const [broker, source, target] = process.argv.slice(2)
const kafka = new Kafka({ clientId: 'compat', brokers: [broker], logLevel: logLevel.NOTHING, retry: { retries: 3 } })

const report = (what, seen) => console.log(`kafkajs ${what}: ${seen}`)

async function producer(name) {
  const made = kafka.producer({ transactionalId: `kafkajs-${name}`, idempotent: true, maxInFlightRequests: 1, transactionTimeout: 30000 })
  await made.connect()
  return made
}

const messages = values => values.map(value => ({ value, partition: 0 }))

// Returns the first `count` committed values of a topic.
async function read(topic, count) {
  const consumer = kafka.consumer({ groupId: `kafkajs-reader-${count}`, maxWaitTimeInMs: 200 })
  const values = []
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, event => reject(event.payload.error))
    consumer.run({
      eachMessage: async ({ message }) => {
        values.push(message.value.toString())
        if (values.length === count) resolve()
      },
    }).catch(reject)
  })
  await consumer.disconnect()
  return values
}

async function main() {
  const ends = await producer('ends')
  for (const [end, values] of [['commit', ['a', 'b']], ['abort', ['c', 'd']], ['commit', ['e']]]) {
    const transaction = await ends.transaction()
    await transaction.send({ topic: target, messages: messages(values) })
    await transaction[end]()
  }
  await ends.disconnect()
  report('committed', await read(target, 3))

  const first = await producer('fencing')
  const lost = await first.transaction()
  await lost.send({ topic: target, messages: messages(['lost']) })
  const second = await producer('fencing')
  const kept = await second.transaction()
  await kept.send({ topic: target, messages: messages(['f']) })
  await kept.commit()
  report('commit of the first', await lost.commit().then(() => 'done', error => error.type || error.name))
  report('committed', await read(target, 4))

  const offsets = await producer('offsets')
  const admin = kafka.admin()
  await admin.connect()
  // The commit returns once the outcome is decided, but the offsets become visible slightly later.
  const committed = async expected => {
    for (let tries = 0; ; tries++) {
      const [topic] = await admin.fetchOffsets({ groupId: 'kafkajs-offsets', topics: [source] })
      const { offset } = topic.partitions[0]
      if (offset === expected || tries === 50) return offset
      await new Promise(resolve => setTimeout(resolve, 100))
    }
  }
  const numbers = await read(source, 6)
  for (const [at, end, expected] of [[0, 'commit', '1'], [1, 'abort', '1'], [2, 'commit', '3']]) {
    const transaction = await offsets.transaction()
    await transaction.send({ topic: target, messages: messages([numbers[at].repeat(2)]) })
    await transaction.sendOffsets({
      consumerGroupId: 'kafkajs-offsets', topics: [{ topic: source, partitions: [{ partition: 0, offset: String(at + 1) }] }],
    })
    await transaction[end]()
    report(end, `committed ${await committed(expected)}`)
  }
  report('committed', await read(target, 6))
}

main().then(() => process.exit(0), error => {
  console.error(error)
  process.exit(1)
})
