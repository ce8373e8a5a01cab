import assert from "node:assert/strict";
import type { NewMessage, Queue, QueueSettings, Received, Schedule, ScheduleDefinition } from "../../src/api/schema";

const queuePath = (name: string) => `/queues/${encodeURIComponent(name)}`;
const schedulePath = (name: string) => `/schedules/${encodeURIComponent(name)}`;

/** Prepares and inspects the broker's state without the console. */
export class Broker {
  constructor(
    private readonly url: string,
    private readonly adminPassword?: string,
  ) {}

  async call<T>(method: string, path: string, body?: object): Promise<T> {
    const headers = new Headers({ "Content-Type": "application/json" });
    if (this.adminPassword) headers.set("Authorization", `Basic ${btoa(`admin:${this.adminPassword}`)}`);
    const response = await fetch(`${this.url}/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    assert(response.ok, `${method} ${path}: ${text}`);
    return JSON.parse(text);
  }

  async createQueue(queue: string, messages: NewMessage[] = [], settings: QueueSettings = {}) {
    await this.call("PUT", queuePath(queue), settings);
    if (messages.length) await this.publish(queue, messages);
  }

  async publish(queue: string, messages: NewMessage[]) {
    await this.call("POST", "/messages", { messages: messages.map((message) => ({ ...message, queue })) });
  }

  async counts(queue: string) {
    return (await this.call<Queue>("GET", queuePath(queue))).counts;
  }

  /** Leases one message. */
  async receive(queue: string) {
    const request = { wait: "60s", lease_timeout: "1h" };
    const [message] = (await this.call<Received>("POST", `${queuePath(queue)}/receive`, request)).messages;
    assert(message, `${queue} has no ready message`);
    return message;
  }

  /** Publishes and rejects one message per error. */
  async deadLetter(queue: string, errors: string[], details = {}) {
    for (const error of errors) {
      await this.publish(queue, [{}]);
      const { lease } = await this.receive(queue);
      await this.call("POST", `${queuePath(queue)}/nack`, { leases: [lease], reject: true, error, ...details });
    }
  }

  async createSchedule(name: string, definition: ScheduleDefinition) {
    await this.call("PUT", schedulePath(name), definition);
  }

  schedule(name: string) {
    return this.call<Schedule>("GET", schedulePath(name));
  }
}

export function repeat(count: number, message: NewMessage): NewMessage[] {
  return Array(count).fill(message);
}
