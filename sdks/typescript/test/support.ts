import { EventEmitter } from "node:events";
import { after, before, type TestContext } from "node:test";
import { Client as GrpcClient, Metadata, status } from "@grpc/grpc-js";
import { type TestNamespace, TestServer } from "dwell-client/testing";

export const START = new Date("2030-01-01T00:00:00Z");

/** Runs one server for the tests in a file. Returns a function that creates a namespace on it. */
export function useServer(): () => Promise<TestNamespace> {
  let server: Promise<TestServer>;
  before(() => {
    server = TestServer.start({ now: START });
    return server;
  });
  after(async () => (await server).close());
  return async () => (await server).createNamespace();
}

/**
 * Fails the next attempt of `method` as unanswered, just after calling `onFailure`. Returns a function that lets that
 * attempt reach the server.
 */
export function delayAttempt(context: TestContext, method: string, onFailure = () => {}): () => Promise<unknown> {
  const send = GrpcClient.prototype.makeUnaryRequest;
  let delayed: unknown[] | undefined;
  let connection: GrpcClient | undefined;
  context.mock.method(GrpcClient.prototype, "makeUnaryRequest", function (this: GrpcClient, ...call: unknown[]) {
    // The client may replace its connection after the failure.
    connection = this;
    if (delayed || !String(call[0]).endsWith(`/${method}`)) return Reflect.apply(send, this, call);
    const respond = call.pop() as (error: unknown) => void;
    delayed = call;
    const pending = Object.assign(new EventEmitter(), { cancel() {} });
    setImmediate(() => {
      onFailure();
      const failure = { code: status.UNAVAILABLE, details: "no answer", metadata: new Metadata() };
      respond(Object.assign(new Error("no answer"), failure));
      pending.emit("status");
    });
    return pending;
  });
  return () => new Promise((resolve) => Reflect.apply(send, connection, [...(delayed ?? []), resolve]));
}

/** Polls the server until `condition` holds. The test runner's timeout ends the wait. */
export async function until(condition: () => Promise<boolean>): Promise<void> {
  while (!(await condition()));
}
