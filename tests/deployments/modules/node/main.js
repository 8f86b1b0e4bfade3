// Starts an image with Node's module, prints its address, and stops it when stdin closes.
import { text } from "node:stream/consumers";
import { KafkaContainer } from "@testcontainers/kafka";

const container = await new KafkaContainer(process.argv[2]).withStartupTimeout(300_000).start();
console.log(`${container.getHost()}:${container.getMappedPort(9093)}`);
await text(process.stdin);
await container.stop();
