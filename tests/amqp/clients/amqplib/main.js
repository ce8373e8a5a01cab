// Publishes jobs while consuming them, using amqplib's automatic recovery.
'use strict';

const amqplib = require('amqplib');

const url = process.argv[2];
const [count, waitMs] = process.argv.slice(3).map(Number);

const numbers = Array.from({ length: count }, (_, number) => number);
const unconfirmed = new Set(numbers);
const undone = new Set(numbers);

function publish(channel, number, onConfirm) {
  let [queue, headers, due] = ['jobs', {}, Date.now()];
  if (number % 3 === 1) [headers, due] = [{ 'x-dwell-delay': waitMs }, due + waitMs];
  if (number % 3 === 2) [queue, due] = ['waiting', due + waitMs];
  channel.sendToQueue(queue, Buffer.from(`${number} ${due}`), { headers, persistent: true }, onConfirm);
}

// Publishes all unconfirmed jobs in batches of 100.
async function publishAll(channel) {
  while (unconfirmed.size) {
    for (const number of [...unconfirmed].slice(0, 100)) {
      publish(channel, number, (error) => {
        if (error) return;
        console.log(`confirmed ${number}`);
        unconfirmed.delete(number);
      });
    }
    await channel.waitForConfirms();
  }
}

async function main() {
  let allDone, consumer;
  const done = new Promise((resolve) => (allDone = resolve));
  const settled = () => unconfirmed.size + undone.size || allDone();

  // Runs on every new connection, and republishes any jobs that are still unconfirmed.
  async function setup(connection) {
    consumer = await connection.createChannel();
    await consumer.assertQueue('jobs', { durable: true });
    await consumer.assertQueue('waiting', {
      durable: true,
      messageTtl: waitMs,
      deadLetterExchange: '',
      deadLetterRoutingKey: 'jobs',
    });
    await consumer.prefetch(100);
    await consumer.consume('jobs', (message) => {
      console.log(`received ${message.content}`);
      consumer.ack(message);
      undone.delete(parseInt(message.content.toString(), 10));
      settled();
    });

    const publisher = await connection.createConfirmChannel();
    publishAll(publisher).then(settled, (error) => console.error(error.message));
  }

  const connection = await amqplib.connect(url, { recovery: { setup } });
  connection.on('error', (error) => console.error(error.message));
  connection.on('disconnect', () => console.log('disconnected'));
  await done;
  // Close the channel first, or `connection.close` would overtake pending acknowledgements.
  await consumer.close();
  await connection.close();
}

main();
