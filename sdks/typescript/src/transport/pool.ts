import { setTimeout as sleep } from "node:timers/promises";
import type { Metadata, ServiceError } from "@grpc/grpc-js";
import type { Config } from "../config.js";
import { type DwellError, ResourceExhausted, Unavailable } from "../errors.js";
import { ClusterService, GetClusterStatusRequest } from "../generated/dwell/v1/cluster.js";
import { Connection, type Routing } from "./connection.js";
import { fromStatus } from "./refusal.js";
import { rejection, TransientFailure } from "./status.js";

const DIAL_TIMEOUT_MS = 5000;
/** The time after which the next address is dialed in parallel with a pending one. */
const DIAL_STAGGER_MS = 100;
/** The time for which a failed node is avoided. Other nodes report a dead leader until they elect a new one. */
const COOLDOWN_MS = 300;
const LEADER_HEAD_START_MS = 50;
const WAIT_MS = 1000;
const DISCOVERED_MAX = 32;

interface Node {
  readonly address: string;
  connection?: Connection;
  dialing?: { since: number; done: Promise<void> };
  dialFailures: number;
  dialError?: string;
  nextDialAt: number;
  avoidUntil: number;
}

/**
 * The connections of a client, at most one per node.
 *
 * An advertised address can be unreachable, and every node forwards calls to the leader. Calls therefore use any
 * established connection while the pool dials the leader in the background.
 */
export class Pool implements Routing {
  closed = false;
  readonly #nodes = new Map<string, Node>();
  readonly #open = new Set<Connection>();
  #leader: string | undefined;
  #cluster: string | undefined;

  constructor(private readonly config: Config) {
    // A random order spreads the load of clients that have the same addresses.
    const start = Math.floor(Math.random() * config.seeds.length);
    for (const address of [...config.seeds.slice(start), ...config.seeds.slice(0, start)]) this.#add(address);
  }

  /**
   * Returns an established connection. Throws `TransientFailure` if there is none within a second.
   *
   * A stream cannot move to the leader later, so `forStream` waits briefly for a pending connection to the leader.
   */
  async acquire(forStream = false): Promise<Connection> {
    const deadline = performance.now() + WAIT_MS;
    for (;;) {
      if (this.closed) throw new Unavailable("the client is closed");
      const leader = this.#nodes.get(this.#leader ?? "");
      if (leader?.connection?.ready) return leader.connection;
      if (leader) this.#dial(leader);
      if (forStream && leader?.dialing) {
        forStream = false;
        await Promise.race([leader.dialing.done, sleep(LEADER_HEAD_START_MS)]);
        continue;
      }
      const nodes = [...this.#nodes.values()].sort((a, b) => a.avoidUntil - b.avoidUntil);
      const best = nodes.find((node) => node.connection?.ready);
      if (!best || best.avoidUntil > performance.now()) this.#dialNext(nodes);
      if (best?.connection) return best.connection;
      const dials = nodes.flatMap((node) => node.dialing?.done ?? []);
      if (dials.length === 0 || performance.now() >= deadline) {
        const reasons = this.config.seeds.map((seed) => this.#nodes.get(seed)?.dialError ?? `${seed}: no response`);
        throw new TransientFailure(reasons.join("; "), "unsent");
      }
      await Promise.race([...dials, sleep(DIAL_STAGGER_MS / 2)]);
    }
  }

  /** Converts the status of a failed call to an error, and replaces the connection if it may be at fault. */
  classify(connection: Connection, status: ServiceError): DwellError | TransientFailure {
    const { details, metadata } = status;
    const refusal = fromStatus(status);
    const error = rejection(refusal);
    const retryAfterMs = Number(metadata.get("dwell-retry-after-ms")[0]) || 0;
    // A queue can stay full for much longer than a call waits.
    if (error instanceof ResourceExhausted && error.reason !== "QUEUE_FULL") {
      return new TransientFailure(details, "exhausted", retryAfterMs, refusal);
    }
    if (error) return error;
    // A retry hint shows that the connection works. It is still replaced eventually, because a new connection through
    // a load balancer may reach a healthier node.
    this.avoid(connection, retryAfterMs > 0 && performance.now() - connection.openedAt < 1000);
    this.observe(metadata);
    return new TransientFailure(`${connection.address}: ${details}`, "unknown", retryAfterMs);
  }

  /** Prefers other nodes for a while. */
  avoid(connection: Connection, keepOpen = false): void {
    const node = this.#nodes.get(connection.address);
    if (node) node.avoidUntil = performance.now() + COOLDOWN_MS;
    if (this.#leader === connection.address) this.#leader = undefined;
    if (!keepOpen) connection.retire();
  }

  observe(metadata: Metadata): void {
    const cluster = metadata.get("dwell-cluster")[0]?.toString();
    if (cluster && cluster !== this.#cluster) {
      // Discovered nodes reject calls for another cluster, so the cluster behind a seed address was replaced.
      if (this.#cluster) this.#setMembers([]);
      this.#cluster = cluster;
    }
    this.#setLeader(metadata.get("dwell-leader")[0]?.toString());
  }

  expectedCluster(address: string): string | undefined {
    return this.config.seeds.includes(address) ? undefined : this.#cluster;
  }

  close(): void {
    this.closed = true;
    for (const connection of this.#open) connection.close();
  }

  #add(address: string): void {
    if (this.#nodes.has(address) || !this.config.allows(address)) return;
    if (this.#nodes.size >= this.config.seeds.length + DISCOVERED_MAX) return;
    this.#nodes.set(address, { address, dialFailures: 0, nextDialAt: 0, avoidUntil: 0 });
  }

  #setLeader(address: string | undefined): void {
    if (!address || !this.config.followLeader) return;
    this.#add(address);
    const node = this.#nodes.get(address);
    if (node && node.avoidUntil <= performance.now()) this.#leader = address;
  }

  #setMembers(addresses: string[]): void {
    if (!this.config.followLeader) return;
    for (const { address, connection } of this.#nodes.values()) {
      if (addresses.includes(address) || this.config.seeds.includes(address)) continue;
      connection?.retire();
      this.#nodes.delete(address);
    }
    for (const address of addresses) this.#add(address);
  }

  /** Dials one more seed and one more advertised address. The groups are separate so that neither delays the other. */
  #dialNext(nodes: Node[]): void {
    for (const seeds of [true, false]) {
      const group = nodes.filter((node) => this.config.seeds.includes(node.address) === seeds);
      if (group.some(({ dialing }) => dialing && performance.now() - dialing.since < DIAL_STAGGER_MS)) continue;
      group.some((node) => this.#dial(node));
    }
  }

  /** Starts connecting and returns true, unless the node is connected, connecting or backing off. */
  #dial(node: Node): boolean {
    if (node.dialing || node.connection?.ready || performance.now() < node.nextDialAt) return false;
    node.connection?.retire();
    const connection: Connection = new Connection(node.address, this.config, this, () => this.#open.delete(connection));
    this.#open.add(connection);
    const done = this.#probe(connection).then((error) => {
      node.dialing = undefined;
      node.dialError = error;
      node.dialFailures = error ? node.dialFailures + 1 : 0;
      node.nextDialAt = performance.now() + Math.min(10 * 1.5 ** node.dialFailures, 1000);
      if (error || this.#nodes.get(node.address) !== node) connection.retire();
      else node.connection = connection;
    });
    node.dialing = { since: performance.now(), done };
    return true;
  }

  /** Discovers the cluster's members through a new connection. Returns the reason if the node is unreachable. */
  async #probe(connection: Connection): Promise<string | undefined> {
    try {
      const request = GetClusterStatusRequest.create();
      const { members, leaderId } = await connection.unary(ClusterService.getClusterStatus, request, DIAL_TIMEOUT_MS);
      this.#setMembers(members.map((member) => member.clientAddress).filter(Boolean));
      this.#setLeader(members.find((member) => member.nodeId === leaderId)?.clientAddress);
      return undefined;
    } catch (error) {
      const refusal = fromStatus(error as ServiceError);
      // A node that rejects this request is reachable, and may accept the caller's.
      if (rejection(refusal)) return undefined;
      const tls = this.config.tls ? "with TLS and a certificate that `tlsCa` trusts" : "without TLS, or set `tlsCa`";
      const remedy = refusal.reason ? "" : ` (check that a node is running at this address ${tls})`;
      return `${connection.address}: ${refusal.message ?? error}${remedy}`;
    }
  }
}
