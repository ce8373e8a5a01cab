import { after, before } from "node:test";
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

/** Polls the server until `condition` holds. The test runner's timeout ends the wait. */
export async function until(condition: () => Promise<boolean>): Promise<void> {
  while (!(await condition()));
}
