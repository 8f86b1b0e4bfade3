const { setTimeout: sleep } = require('node:timers/promises');
const { Kafka, logLevel } = require('kafkajs');

const [role, settings, seconds] = process.argv.slice(2);
// Its log would go to stdout, which is the ledger.
const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(','), logLevel: logLevel.NOTHING });

async function produce() {
  const idempotence = { idempotent: true, maxInFlightRequests: 1, retry: { retries: Number.MAX_SAFE_INTEGER, maxRetryTime: 1000 } };
  const producer = kafka.producer(settings === 'defaults' ? {} : idempotence);
  await producer.connect();
  const send = ids => producer.send({ topic: 'orders', messages: ids.map(id => ({ key: `${id % 8}`, value: `${id}` })) })
    .then(() => 'ok', error => `failed ${JSON.stringify(error.message)}`)
    .then(result => ids.forEach(id => console.log(`${id} ${result}`)));
  const sends = [];
  for (let next = 0, end = Date.now() + 1000 * seconds; Date.now() < end; next += 5) {
    const ids = [0, 1, 2, 3, 4].map(index => next + index);
    if (settings === 'safest') for (const id of ids) await send([id]);
    else if (settings === 'batches') await send(ids);
    else sends.push(...ids.map(id => send([id])));
    await sleep(100);
  }
  await Promise.all(sends);
  process.exit();
}

async function consume() {
  const consumer = kafka.consumer({ groupId: 'billing' });
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || process.exit(1));
  await consumer.connect();
  await consumer.subscribe({ topic: 'orders', fromBeginning: settings === 'safest' });
  await consumer.run({
    async eachMessage({ message }) {
      await sleep(100);
      console.log(`${message.value}`);
    },
  });
}

({ produce, consume })[role]();
