// Advancing a test server's clock while the application's workers and its outbox keep up.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { text as readText } from "node:stream/consumers";
import type { Client } from "./client.js";
import { Worker } from "./consume/worker.js";
import { record, rejectUnknown, text } from "./convert.js";
import { DwellError, InvalidArgument } from "./errors.js";
import { type Duration, invalid, milliseconds, timerDelay } from "./time.js";

// biome-ignore lint/suspicious/noExplicitAny: Each worker has its own type of data.
type AnyWorker = Worker<any>;

export interface AdvanceOptions {
  /** Functions that each start one of the application's workers on the given client, and return it. */
  workers?: readonly ((client: Client) => AnyWorker | Promise<AnyWorker>)[];
  /** The URL of a PostgreSQL database whose outbox to relay. `dwell outbox init --apply` must have run in it. */
  outbox?: string;
  /** The schema of that outbox. Defaults to `dwell`. */
  outboxSchema?: string;
  /** The real time that the work at one due time may take, and then stopping the workers. Defaults to 60 seconds. */
  timeout?: Duration;
}

/** The `dwell` program, and the environment that points it to a test namespace. */
export interface Program {
  binary: string;
  env: NodeJS.ProcessEnv;
}

export async function advance(program: Program, client: Client, by: Duration, options: AdvanceOptions): Promise<void> {
  const { workers: starters = [], outbox, outboxSchema, timeout = "60s", ...rest } = record(options, "options");
  rejectUnknown(rest);
  if (!Array.isArray(starters) || starters.some((start) => typeof start !== "function")) {
    throw new InvalidArgument("`workers` must be an array of functions that each start a worker and return it");
  }

  const timeoutMs = timerDelay(timeout, "timeout");
  const command = ["cluster", "time", "advance", `${milliseconds(by, "by")}ms`, ...outboxFlags(outbox, outboxSchema)];
  // The URL can contain a password, and other users can read a process's arguments.
  const env = { ...program.env, DWELL_OUTBOX_DATABASE_URL: outbox };

  const workers: AnyWorker[] = [];
  try {
    for (const [index, start] of starters.entries()) {
      const worker = await start(client);
      if (!(worker instanceof Worker)) {
        throw new InvalidArgument(`\`workers[${index}]\` must return the worker that it starts (got ${typeof worker})`);
      }
      workers.push(worker);
    }

    const waits = workers.map(({ queue }) => `--wait-for=${queue}`);
    await run({ ...program, env }, [`--timeout=${timeoutMs}ms`, ...command, ...waits], workers);
  } catch (error) {
    // A handler that hangs may be the cause, and has already had its time.
    await Promise.all(workers.map((worker) => worker.closeWithin(0)));
    throw error;
  }
  await stop(workers, timeoutMs);
}

function outboxFlags(url: string | undefined, schema: string | undefined): string[] {
  if (url === undefined) {
    if (schema !== undefined) throw new InvalidArgument("`outboxSchema` requires `outbox`");
    return [];
  }
  if (text(url, "outbox") === "") throw invalid("outbox", "must be the URL of a PostgreSQL database", url);
  return schema === undefined ? ["--outbox"] : ["--outbox", `--schema=${schema}`];
}

/** Runs the program to its end. If a worker stops with an error before that, kills it and throws the error. */
async function run({ binary, env }: Program, args: string[], workers: AnyWorker[]): Promise<void> {
  const child = spawn(binary, args, { env, stdio: ["ignore", "ignore", "pipe"] });
  const ended = Promise.all([once(child, "close"), readText(child.stderr)]);
  let workerFailure: { error: unknown } | undefined;
  for (const worker of workers) {
    worker.done.catch((error) => {
      workerFailure ??= { error };
      child.kill();
    });
  }

  const [[code, signal], stderr] = await ended.catch((cause) => {
    throw new DwellError(`cannot run \`${binary}\`: ${cause}`, { cause });
  });
  if (workerFailure) throw workerFailure.error;
  if (code !== 0)
    throw new DwellError(`\`dwell cluster time advance\` exited with ${code ?? signal}: ${stderr.trim()}`);
}

/** Stops the workers gracefully. A handler can still be running if it has settled or lost its message. */
async function stop(workers: AnyWorker[], timeoutMs: number): Promise<void> {
  const inTime = await Promise.all(workers.map((worker) => worker.closeWithin(timeoutMs)));
  await Promise.all(workers.map((worker) => worker.done));

  const late = workers.find((_, index) => !inTime[index]);
  if (late) {
    const problem = `a handler of queue \`${late.queue}\` was still running ${timeoutMs} ms after the last stop`;
    throw new DwellError(`${problem}; make it return, or raise \`timeout\``);
  }
}
