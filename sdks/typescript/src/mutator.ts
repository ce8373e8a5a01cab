// Batching of concurrent recalls and reschedules by message ID.

import { onAbort } from "./abort.js";
import { OutcomeUnknown, ServerError } from "./errors.js";
import {
  type BatchedMutation,
  type BatchedResult,
  InventoryService,
  type MutateBatchResponse,
  type MutationResponse,
  type NewTime,
  type Target,
} from "./generated/dwell/v1/inventory.js";
import type { ProducerSequence } from "./generated/dwell/v1/messages.js";
import type { Producers } from "./publish/producers.js";
import type { UnaryMethod } from "./transport/connection.js";
import { BATCH_CALLS_MAX, type PublishFence, withdrawn } from "./transport/fence.js";
import { fromFailure } from "./transport/refusal.js";
import { rejection } from "./transport/status.js";
import { afterUncertainAttempt, hidesEarlierAttempt, type Transport } from "./transport/transport.js";

/** The maximum size of a batched call's names and message ID. It keeps a full batch within the API's size limit. */
const NAMES_BYTES_MAX = 400;
/** The number of requests in flight at which calls wait and form a larger batch. */
const IN_FLIGHT_MAX = 4;
/**
 * The time for which calls then wait, so that requests that are being retried do not hold them up. Each unanswered batch
 * beyond that number adds the same time. Batches therefore grow while the server is behind.
 */
const WAIT_STEP_MS = 10;
/** The longest time for which calls wait. */
const WAIT_MAX_MS = 1000;

interface Call {
  target: Target;
  /** The new due time, or undefined for a recall. */
  time?: NewTime;
  state: "queued" | "sent" | "aborted";
  /** Resolves once the call's batch is answered or has timed out. Undefined until the call is sent. */
  batchEnded?: Promise<void>;
  resolve(response: MutationResponse): void;
  reject(error: unknown): void;
}

/** The sender of mutations. A call is sent at once if no other is in flight, and otherwise joins a batch. */
export class Mutator {
  #inFlight = 0;
  /** The number of requests in flight that are batches of waiting calls. */
  #batches = 0;
  #waiting: Call[] = [];
  #timer?: NodeJS.Timeout;

  constructor(
    private readonly transport: Transport,
    private readonly producers: Producers,
    private readonly fence: PublishFence,
  ) {}

  recall(target: Target, signal?: AbortSignal): Promise<MutationResponse> {
    if (this.#joinsBatch(target)) return this.#enqueue(target, undefined, signal);
    return this.sendAlone(InventoryService.recall, { target, producer: undefined }, signal);
  }

  reschedule(target: Target, time: NewTime, signal?: AbortSignal): Promise<MutationResponse> {
    if (this.#joinsBatch(target, time)) return this.#enqueue(target, time, signal);
    return this.sendAlone(InventoryService.reschedule, { target, time, producer: undefined }, signal);
  }

  /** Gives a request a producer sequence number, and sends it in a call of its own. */
  sendAlone<Request extends { producer: ProducerSequence | undefined }>(
    method: UnaryMethod<Request, MutationResponse>,
    request: NoInfer<Request>,
    signal?: AbortSignal,
  ): Promise<MutationResponse> {
    let maybeApplied = false;
    const deadline = performance.now() + this.transport.config.timeoutMs;
    const onUncertain = () => {
      maybeApplied = true;
    };
    const send = async (producer: ProducerSequence) => {
      if (this.fence.hasUnsettled) await this.fence.withdraw(deadline, signal);
      try {
        const options = { signal, deadline, onUncertain };
        return await this.transport.invoke(method, { ...request, producer }, "idempotent", options);
      } catch (error) {
        const { producerId, sequence } = producer;
        if (maybeApplied) this.fence.addUnsettled({ producerId, first: sequence, count: 1 });
        throw error;
      }
    };
    return this.#counted(this.producers.use(send));
  }

  #joinsBatch({ queue, messageId, forgetHistory }: Target, time?: NewTime): boolean {
    const isIdle = this.#inFlight === 0 && this.#waiting.length === 0;
    if (isIdle || messageId === undefined || forgetHistory) return false;
    const calendarBytes = time?.calendar ? Buffer.byteLength(time.calendar.name + time.calendar.timeZone) : 0;
    return Buffer.byteLength(queue) + Buffer.byteLength(messageId) + calendarBytes <= NAMES_BYTES_MAX;
  }

  async #enqueue(target: Target, time: NewTime | undefined, signal?: AbortSignal): Promise<MutationResponse> {
    signal?.throwIfAborted();
    let call: Call;
    const response = new Promise<MutationResponse>((resolve, reject) => {
      call = { target, time, state: "queued", resolve, reject };
      this.#waiting.push(call);
    });
    if (this.#waiting.length === 1) {
      const excess = Math.max(this.#batches - IN_FLIGHT_MAX, 0);
      // Waiting for the next tick lets the calls that are made together join the batch.
      if (this.#inFlight < IN_FLIGHT_MAX) process.nextTick(() => this.#flush());
      else this.#timer = setTimeout(() => this.#flush(), Math.min((1 + excess) * WAIT_STEP_MS, WAIT_MAX_MS));
    }

    const abort = () => {
      const cause = signal?.reason;
      call.reject(call.state === "sent" ? afterUncertainAttempt(cause) : cause);
      call.state = "aborted";
      if (call.batchEnded) this.fence.addBatch(call.batchEnded);
    };
    return response.finally(onAbort(signal, abort));
  }

  #counted<T>(request: Promise<T>): Promise<T> {
    this.#inFlight++;
    return request.finally(() => {
      this.#inFlight--;
      if (this.#inFlight < IN_FLIGHT_MAX) this.#flush();
    });
  }

  #flush(): void {
    clearTimeout(this.#timer);
    const calls = this.#waiting.filter((call) => call.state !== "aborted");
    this.#waiting = [];
    for (let start = 0; start < calls.length; start += BATCH_CALLS_MAX) {
      void this.#sendBatch(calls.slice(start, start + BATCH_CALLS_MAX));
    }
  }

  async #sendBatch(calls: Call[]): Promise<void> {
    let maybeApplied = false;
    const { promise: ended, resolve: end } = Promise.withResolvers<void>();
    const options = {
      deadline: performance.now() + this.transport.config.timeoutMs,
      appliesInParts: true,
      onUncertain: () => {
        maybeApplied = true;
      },
      // An attempt that may still take effect needs a retry, which withdraws the aborted calls.
      isAbandoned: () => !maybeApplied && calls.every((call) => call.state === "aborted"),
    };
    const send = async (producer: ProducerSequence) => {
      if (this.fence.hasUnsettled) await this.fence.withdraw(options.deadline);
      const first = producer.sequence;
      producer.sequence += BigInt(calls.length - 1);
      const request = () => {
        const numbered = (index: number) => ({ ...producer, sequence: first + BigInt(index) });
        return { mutations: calls.map((call, index) => attempt(call, numbered(index), ended)) };
      };

      let response: MutateBatchResponse | undefined;
      try {
        response = await this.transport.invokeWith(InventoryService.mutateBatch, request, "idempotent", options);
        return response;
      } finally {
        if (maybeApplied && !usesAllNumbers(response)) {
          this.fence.addUnsettled({ producerId: producer.producerId, first, count: calls.length });
        }
      }
    };

    this.#batches++;
    try {
      const { results } = await this.#counted(this.producers.use(send, usesAllNumbers));
      for (const [index, call] of calls.entries()) settle(call, results[index], maybeApplied);
    } catch (error) {
      for (const call of calls) call.reject(error);
    } finally {
      this.#batches--;
      end();
    }
  }
}

/** Returns a call's request for an attempt that is about to be sent. */
function attempt(call: Call, producer: ProducerSequence, ended: Promise<void>): BatchedMutation {
  // Withdraw an aborted call, or a retry could change a message that its caller has published since.
  if (call.state === "aborted") return withdrawn(producer);
  call.state = "sent";
  call.batchEnded = ended;
  const { target, time } = call;
  return time ? { reschedule: { target, time, producer } } : { recall: { target, producer } };
}

/** Returns whether the last request of a batch has succeeded. Otherwise, some of its numbers may be unused. */
function usesAllNumbers(response: MutateBatchResponse | undefined): boolean {
  return response?.results.at(-1)?.response !== undefined;
}

function settle(call: Call, result: BatchedResult | undefined, maybeApplied: boolean): void {
  if (result?.response) {
    call.resolve(result.response);
  } else if (result?.refused) {
    const refusal = fromFailure(result.refused);
    const error = rejection(refusal) ?? new ServerError(refusal.message, refusal);
    call.reject(maybeApplied && hidesEarlierAttempt(error, "idempotent") ? afterUncertainAttempt(error) : error);
  } else {
    call.reject(new OutcomeUnknown("the server's response has no result for this call"));
  }
}
