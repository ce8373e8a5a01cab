// Receives pushed messages on PORT (8000), and verifies them with WEBHOOK_SECRET.

import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { Webhook } from "standardwebhooks";

const secret = process.env.WEBHOOK_SECRET ?? "";
if (!secret) throw new Error("set WEBHOOK_SECRET to the queue's signing secret");

function verify(payload: Buffer, headers: Record<string, string>): Buffer {
  const envelope = new Webhook(secret).verify(payload, headers) as { body_base64: string };
  return Buffer.from(envelope.body_base64, "base64");
}

const server = createServer(async (request, response) => {
  try {
    const body = verify(await buffer(request), request.headers as Record<string, string>);
    console.log(`received ${body}`);
    response.writeHead(204).end();
  } catch {
    response.writeHead(401).end();
  }
});
server.listen(Number(process.env.PORT ?? 8000), "127.0.0.1", () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}/hooks`);
});
