import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type ClientDuplexStream, type ServiceError, status } from "@grpc/grpc-js";
import { enumName } from "../convert.js";
import { Displaced, LeaseLost, NotFound, OutcomeUnknown } from "../errors.js";
import type * as proto from "../generated/dwell/v1/message.js";
import {
  Attach,
  type ConsumeRequest,
  type ConsumeResponse,
  MessagesService,
  RevokeReason,
} from "../generated/dwell/v1/messages.js";
import type { Connection } from "../transport/connection.js";
import { fromStatus } from "../transport/refusal.js";
import { retryDelay, TransientFailure, timeoutError } from "../transport/status.js";
import type { Transport } from "../transport/transport.js";
import { workerName } from "./failure.js";
import { Flow } from "./flow.js";
import { Inbox } from "./inbox.js";
import { Lease, REQUEUE, type Settlement } from "./lease.js";
import { Settlements, type StreamRequest } from "./settlements.js";
import { Reconnects, Watchdog } from "./watchdog.js";

/** The longest gap between two responses that is normal on a healthy stream. */
const HEARTBEAT_LATE_MS = 1500;
/** The minimum time for which a server waits for a silent client before it starts the session timeout. */
const PING_TIMEOUT_MS = 2000;
/** The time after which an on-demand delivery is returned if no caller has taken it. */
const UNCLAIMED_MS = 50;
/** The outage that a closing consumer without messages waits out, in case a delivery was lost in transit. */
const FAILOVER_MS = 3000;

export interface SubscriptionOptions {
  prefetch: number;
  sessionTimeoutMs: number;
  alwaysPrefetch: boolean;
  worker?: string;
  /** Whether the first attach is retried indefinitely, like later ones. */
  waitForCluster: boolean;
}

type Stream = ClientDuplexStream<ConsumeRequest, ConsumeResponse>;

/** A consumer session, which reconnects without losing its leases. */
export class Subscription {
  readonly inbox = new Inbox(() => this.#onInboxChange());
  readonly flow: Flow;
  /** Resolves when the consumer first attaches. */
  readonly attached: Promise<void>;
  /** Resolves when the consumer has ended, with the error if it failed. */
  readonly ended: Promise<Error | undefined>;
  readonly #consumerId = randomUUID();
  /** All leases by sequence number, including those that are buffered or have an unconfirmed settlement. */
  readonly #held = new Map<bigint, Lease>();
  readonly #settlements = new Settlements((lease) => this.#release(lease));
  /** The stream, while it is attached and accepts requests. */
  #stream: Stream | undefined;
  #interrupt: (() => void) | undefined;
  readonly #firstAttach = Promise.withResolvers<void>();
  #attaches = 0;
  /** The number of attach requests sent. The server uses it to refuse a request that arrives after its retry. */
  #epoch = 0n;
  #flushScheduled = false;
  #unclaimedTimer: NodeJS.Timeout | undefined;
  #closing = false;
  #abandoned = false;
  /** Set if closing failed while messages were leased. */
  #closeError: Error | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly queue: string,
    private readonly options: SubscriptionOptions,
  ) {
    this.flow = new Flow(options.prefetch);
    this.attached = this.#firstAttach.promise;
    this.ended = this.#stayAttached().then(
      () => this.#finish(undefined),
      (error: Error) => this.#finish(error),
    );
  }

  /** Stops deliveries and requeues the buffered messages. Messages that were taken can still be settled. */
  stop(): void {
    this.#requeue(this.inbox.drain());
    this.inbox.close();
    this.#scheduleFlush();
  }

  /** Waits for pending settlements for up to the client's timeout, and requeues all other messages. */
  async close(): Promise<void> {
    this.#closing = true;
    this.stop();
    const timer = setTimeout(() => {
      this.#abandoned = true;
      this.#interrupt?.();
    }, this.transport.config.timeoutMs);
    await this.ended;
    clearTimeout(timer);
    if (this.#closeError) throw this.#closeError;
  }

  async #stayAttached(): Promise<void> {
    const { pool, config } = this.transport;
    const reconnects = new Reconnects();
    let since = performance.now();
    for (let retry = 0; !this.#abandoned; retry++) {
      const attachesBefore = this.#attaches;
      try {
        return await this.#serve(await pool.acquire(true));
      } catch (error) {
        if (!(error instanceof TransientFailure)) throw error;
        if (this.#attaches > attachesBefore) {
          [retry, since] = [0, performance.now()];
          if (reconnects.record()) {
            const problem = `the consumer keeps reconnecting (${reconnects.count} times): ${error.message}`;
            config.logger.warn(`dwell: queue \`${this.queue}\`: ${problem}`);
          }
        }
        this.#settlements.onDisconnect();
        this.#settlements.timeOut(config.timeoutMs);
        const isFailover = this.#attaches > 0 && performance.now() < since + FAILOVER_MS;
        if (this.#closing && this.#settlements.empty && this.#held.size === 0 && !isFailover) return;
        const delay = retryDelay(retry, error);
        const persistent = this.#attaches > 0 || this.options.waitForCluster;
        if (!persistent && performance.now() + delay >= since + config.timeoutMs) throw timeoutError(error, false);
        this.transport.warnOfOutage(since, error);
        await sleep(delay);
      }
    }
  }

  /** Runs one stream. Resolves if the consumer is closed, and rejects with `TransientFailure` to reconnect. */
  #serve(connection: Connection): Promise<void> {
    if (this.#abandoned) return Promise.resolve();
    if (!connection.ready) throw new TransientFailure(`${connection.address}: connection closed`, "unsent");
    const { prefetch, sessionTimeoutMs, alwaysPrefetch } = this.options;
    const stream: Stream = connection.stream(MessagesService.consume);
    return new Promise((resolve, reject) => {
      let live = true;
      const openedAt = performance.now();
      const watchdog = new Watchdog(sessionTimeoutMs + PING_TIMEOUT_MS, () => {
        this.transport.pool.avoid(connection);
        end(new TransientFailure(`${connection.address} is not responding`, "unknown"));
      });
      const end = (error?: unknown) => {
        if (!live) return;
        live = false;
        watchdog.stop();
        this.#suspend();
        stream.cancel();
        if (error) reject(error);
        else resolve();
      };
      this.#interrupt = end;
      stream.on("error", (error: ServiceError) => live && end(this.#classify(connection, error)));
      // If the stream failed, `error` precedes `status`.
      stream.on("status", () => end(new TransientFailure("the server ended the stream", "unknown")));
      stream.on("data", (response: ConsumeResponse) => {
        if (!live) return;
        const now = performance.now();
        watchdog.onResponse(response);
        try {
          if (response.ended && !response.ended.failure) return end();
          if (response.attached) this.flow.onAttach(now - openedAt);
          this.#onResponse(stream, response);
          // Responses that queued up while the process was blocked do not prove that the session is still alive.
          if (watchdog.stalled)
            throw new TransientFailure("the process was blocked beyond the session timeout", "unknown");
          if (this.#stream) this.inbox.validate(now + Math.max(sessionTimeoutMs, HEARTBEAT_LATE_MS));
        } catch (error) {
          end(error);
        }
      });
      const attach = Attach.create({
        queue: this.queue,
        consumerId: this.#consumerId,
        worker: workerName(this.options.worker),
        credit: prefetch,
        sessionTimeoutMs: BigInt(sessionTimeoutMs),
        supportsDemand: !alwaysPrefetch,
        holding: [...this.#held.values()],
        paused: this.inbox.closed,
        reconnecting: this.#attaches > 0,
        epoch: ++this.#epoch,
      });
      this.#write(stream, { attach });
    });
  }

  #classify(connection: Connection, error: ServiceError): Error {
    if (error.code !== status.ABORTED) return this.transport.pool.classify(connection, error);
    return new Displaced(error.details, fromStatus(error));
  }

  #onResponse(stream: Stream, { attached, deliveries, settled, revoked, flowChanged, ended }: ConsumeResponse): void {
    if (deliveries) {
      this.flow.onDeliveries(deliveries.deliveries.length);
      for (const delivery of deliveries.deliveries) this.#onDelivery(delivery);
      this.#onInboxChange();
    } else if (settled) {
      this.flow.window.onSettled(settled.requestId, performance.now());
      this.#settlements.onSettled(settled);
      if (this.#closing) this.#scheduleFlush();
    } else if (revoked) {
      this.#lose(revoked.leases, `was revoked (${enumName(RevokeReason, revoked.reason)})`);
    } else if (flowChanged) {
      this.#setMode(flowChanged.onDemand);
    } else if (attached) {
      this.#stream = stream;
      this.#attaches++;
      this.#lose(attached.lost, "ended while the consumer was disconnected");
      this.#setMode(attached.onDemand);
      this.#firstAttach.resolve();
    } else if (ended) {
      // The stream's status follows, and shows whether the failure is transient.
      this.#suspend();
    }
  }

  #onDelivery(delivery: proto.Delivery): void {
    const lease = new Lease(delivery, this.#settle, this.#release);
    const previous = this.#held.get(lease.sequence);
    if (previous?.token === lease.token) return;
    if (previous) this.#lose([previous], "expired");
    this.#held.set(lease.sequence, lease);
    if (this.inbox.closed) this.#requeue([lease]);
    else this.inbox.add(lease);
  }

  #setMode(onDemand: boolean): void {
    this.flow.setMode(onDemand);
    if (onDemand) this.#requeue(this.inbox.drain());
    this.#scheduleFlush();
  }

  readonly #settle = (lease: Lease, settlement: Settlement): Promise<void> => {
    if (lease.lost) return Promise.reject(lease.lost);
    this.#scheduleFlush();
    return this.#settlements.add(lease, settlement);
  };

  #requeue(leases: Lease[]): void {
    // A requeue fails only if the lease or the session has ended, which also returns the message.
    for (const lease of leases) this.#settle(lease, REQUEUE).catch(() => {});
  }

  readonly #release = (lease: Lease): void => {
    if (this.#held.get(lease.sequence) === lease) this.#held.delete(lease.sequence);
  };

  #lose(leases: proto.Lease[], reason: string): void {
    for (const { sequence, token } of leases) {
      const lease = this.#held.get(sequence);
      if (lease?.token !== token) continue;
      this.#release(lease);
      this.inbox.remove(lease);
      lease.lose(new LeaseLost(`the lease of ${lease} ${reason}`));
    }
    this.#onInboxChange();
  }

  /** Withholds buffered deliveries, because without a stream the client would not learn that they were revoked. */
  #suspend(): void {
    this.#stream = undefined;
    this.inbox.validate(0);
  }

  #onInboxChange(): void {
    if (!this.flow.onDemand || this.inbox.closed) return;
    this.#scheduleFlush();
    clearTimeout(this.#unclaimedTimer);
    this.#unclaimedTimer = setTimeout(() => {
      if (!this.flow.onDemand || this.inbox.shortfall > 0) return;
      this.#requeue(this.inbox.drainSurplus());
      this.flow.onIdle();
      this.#scheduleFlush();
    }, UNCLAIMED_MS);
  }

  #scheduleFlush(): void {
    if (this.#flushScheduled) return;
    this.#flushScheduled = true;
    setImmediate(() => {
      this.#flushScheduled = false;
      if (this.#stream) this.#flush(this.#stream);
    });
  }

  #flush(stream: Stream): void {
    const flow = this.flow.takeRequests(this.inbox.shortfall, this.inbox.closed);
    const settlements = this.#settlements.takeRequests();
    const first = settlements[0]?.ack ?? settlements[0]?.nack;
    if (first) this.flow.window.onSettling(first.requestId, performance.now());
    // A pause precedes requeues, or the server would deliver the same messages again. Demand follows them, so that a
    // requeued message keeps its place.
    const requests = this.flow.paused ? [...flow, ...settlements] : [...settlements, ...flow];
    for (const request of requests) this.#write(stream, request);
    if (this.#closing && this.#settlements.empty) {
      this.#write(stream, { close: {} });
      this.#suspend();
    }
  }

  #write(stream: Stream, request: StreamRequest): void {
    stream.write({ ...request, consumer: 0, started: this.inbox.started });
  }

  #finish(error: Error | undefined): Error | undefined {
    const unconfirmed = error ? !(error instanceof NotFound || error instanceof Displaced) : this.#abandoned;
    if (this.#closing && unconfirmed && this.#held.size > 0) {
      this.#closeError = new OutcomeUnknown(
        `the server did not confirm closing the consumer of queue \`${this.queue}\`; its unsettled messages ` +
          `(${this.#held.size}) are redelivered after the session timeout of ${this.options.sessionTimeoutMs} ms`,
        { cause: error },
      );
    }
    const reason = error ?? new LeaseLost("the consumer is closed, which returns its messages to the queue");
    clearTimeout(this.#unclaimedTimer);
    this.inbox.close(error);
    this.inbox.drain();
    this.#settlements.fail(reason);
    for (const lease of this.#held.values()) lease.lose(reason);
    this.#held.clear();
    return error;
  }
}
