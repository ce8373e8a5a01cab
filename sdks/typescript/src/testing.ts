// A real server with a manual clock, for application tests.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { type AdvanceOptions, advance } from "./advance.js";
import { Client } from "./client.js";
import { type ConnectOptions, resolveConfig } from "./config.js";
import { DwellError } from "./errors.js";
import { ClusterService, GetClusterStatusRequest } from "./generated/dwell/v1/cluster.js";
import { CreateNamespaceRequest, NamespacesService } from "./generated/dwell/v1/namespaces.js";
import { type Duration, epochMilliseconds, toDate } from "./time.js";

export type { AdvanceOptions };

export interface TestServerOptions {
  /** The initial time of each namespace, in the years 2020 to 9999. Defaults to the system time. */
  now?: Date;
  /** The path of the `dwell` binary. Defaults to `DWELL_BINARY`, and then to `dwell` on the `PATH`. */
  binary?: string;
}

/** A namespace on a test server. Its clock stays paused until `advance` moves it. */
export class TestNamespace {
  /** The server's address, as `host:port`. */
  readonly address: string;
  /** A client for this namespace, which is closed with the server. */
  readonly client: Client;
  /** The variables that point `connect()` or a child process to this namespace. */
  readonly env: { DWELL_SERVER: string; DWELL_NAMESPACE: string };
  readonly #clients: Client[];
  readonly #binary: string;

  /** @internal */
  constructor(binary: string, address: string, namespace: string, clients: Client[]) {
    this.address = address;
    this.env = { DWELL_SERVER: address, DWELL_NAMESPACE: namespace };
    this.#clients = clients;
    this.#binary = binary;
    this.client = this.connect();
  }

  /** Returns another client, which is closed with the server. It ignores the process's `DWELL_*` variables. */
  connect(options: ConnectOptions = {}): Client {
    const client = new Client(resolveConfig(options, this.env));
    this.#clients.push(client);
    return client;
  }

  /** Returns the time on this namespace's clock. Base absolute times on it instead of on `new Date()`. */
  async now(): Promise<Date> {
    const request = GetClusterStatusRequest.create();
    const { clock } = await this.client.call(ClusterService.getClusterStatus, request, { idempotent: true });
    return toDate((clock?.clusterTimeUs ?? 0n) / 1000n);
  }

  /**
   * Lets time pass, and does the work that falls due. `by` may be 0.
   *
   * Starts `workers`, and stops the clock at every due time on the way, including the start and the end. At each stop,
   * relays the `outbox`, and waits until the workers' queues and all push queues have nothing left to process. Then
   * stops the workers gracefully. A handler that throws fails its attempt as usual, and is retried as the clock moves.
   *
   * Throws `DwellError` if a stop takes longer than `timeout`, or if an outbox row fails or lacks its queue. If a
   * worker stops with an error, such as `NotFound`, throws that error. The clock may then have moved part of the way.
   */
  advance(by: Duration, options: AdvanceOptions = {}): Promise<void> {
    const program = { binary: this.#binary, env: { ...inheritedEnv(), ...this.env } };
    return advance(program, this.client, by, options);
  }
}

/** A running `dwell test-server` and its default namespace. It stops when this process exits, at the latest. */
export class TestServer extends TestNamespace implements AsyncDisposable {
  readonly #clients: Client[];
  readonly #binary: string;
  readonly #stop: () => Promise<void>;
  #namespaces = 0;

  private constructor(binary: string, address: string, clients: Client[], stop: () => Promise<void>) {
    super(binary, address, "default", clients);
    this.#binary = binary;
    this.#clients = clients;
    this.#stop = stop;
  }

  /** Starts a server on a free loopback port. Throws `DwellError` with the server's output if it fails to start. */
  static async start({
    now,
    binary = process.env.DWELL_BINARY || "dwell",
  }: TestServerOptions = {}): Promise<TestServer> {
    const options = now ? [`--start-at=${epochMilliseconds(now, "now")}`] : [];
    const server = spawn(binary, ["test-server", ...options], {
      env: inheritedEnv(),
      stdio: ["ignore", "pipe", "pipe"],
    });
    const exited = new Promise((resolve) => server.on("close", resolve));
    let log = "";
    server.stderr.on("data", (chunk) => {
      log = `${log}${chunk}`.slice(-8192);
    });
    const address = await new Promise<string>((resolve, reject) => {
      createInterface(server.stdout).on("line", (line) => {
        const address = /^export .*\bDWELL_SERVER=['"]?([^\s'"]+)/.exec(line)?.[1];
        if (address) resolve(address);
      });
      server.on("error", (cause) => {
        reject(new DwellError(`cannot run \`${binary}\`; add \`dwell\` to the PATH or set DWELL_BINARY`, { cause }));
      });
      void exited.then((code) => reject(new DwellError(`\`${binary} test-server\` exited with ${code}: ${log}`)));
    });
    // The kernel closes the watchdog's input even if this process is killed, when no exit handler would run.
    const watchdog = spawn("/bin/sh", ["-c", `read -r line; kill ${server.pid}`], {
      detached: true,
      stdio: ["pipe", "ignore", "ignore"],
    });
    server.on("exit", () => watchdog.kill());
    return new TestServer(binary, address, [], async () => {
      server.kill();
      await exited;
    });
  }

  /** Creates an empty namespace with its own clock, so that tests can share a server. */
  async createNamespace(): Promise<TestNamespace> {
    const name = `test-${++this.#namespaces}`;
    const request = CreateNamespaceRequest.create({ name });
    await this.client.call(NamespacesService.createNamespace, request, { idempotent: true });
    return new TestNamespace(this.#binary, this.address, name, this.#clients);
  }

  /** Closes the server's clients, stops the server and deletes its data. */
  async close(): Promise<void> {
    await Promise.allSettled(this.#clients.map((client) => client.close()));
    await this.#stop();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Returns the environment without `DWELL_*`, which may be meant for the developer's own cluster or database. */
function inheritedEnv(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("DWELL_")));
}
