import { Calendar, type CalendarInfo, decodeCalendarInfo } from "./calendar.js";
import { type Config, type ConnectOptions, resolveConfig } from "./config.js";
import { Context } from "./context.js";
import { text } from "./convert.js";
import { Exchange } from "./exchange.js";
import { type ErrorGroupOptions, type ErrorGroups, errorGroups } from "./failures.js";
import { CalendarsService, ListCalendarsRequest } from "./generated/dwell/v1/calendars.js";
import { InventoryService } from "./generated/dwell/v1/inventory.js";
import { ListQueuesRequest, QueuesService } from "./generated/dwell/v1/queues.js";
import { ListSchedulesRequest, SchedulesService } from "./generated/dwell/v1/schedules.js";
import { ALL_QUEUES, type DueTime, type MatchingOptions, mutateMatching, newTime, type Progress } from "./matching.js";
import { type ListOptions, pages } from "./pages.js";
import type { Published } from "./publish/outgoing.js";
import { Queue } from "./queue.js";
import { decodeQueueInfo, type QueueInfo } from "./queue-info.js";
import { Schedule } from "./schedule.js";
import { decodeScheduleInfo, type ScheduleInfo } from "./schedule-info.js";
import { type SearchOptions, type SearchResult, search } from "./search.js";
import { Transaction } from "./transaction.js";
import type { UnaryMethod } from "./transport/connection.js";
import type { CallOptions } from "./transport/transport.js";

/**
 * Returns a client. It connects on first use and reconnects as needed, so share one client within a process.
 *
 * Throws `InvalidArgument` if an option is invalid, or if credentials would be sent to a remote host in plain text.
 */
export function connect(options: ConnectOptions = {}): Client {
  return new Client(resolveConfig(options, process.env));
}

/** A client for one namespace of a Dwell cluster. */
export class Client implements AsyncDisposable {
  readonly namespace: string;
  readonly #context: Context;
  #closed: Promise<void> | undefined;

  /** @internal */
  constructor(config: Config) {
    this.namespace = config.namespace;
    this.#context = new Context(config);
  }

  /** Returns a handle to a queue without contacting the server. `T` is the type of the messages' `data`. */
  queue<T = unknown>(name: string): Queue<T> {
    return new Queue(this.#context, text(name, "name"));
  }

  /** Returns a handle to an exchange without contacting the server. `T` is the type of the messages' `data`. */
  exchange<T = unknown>(name: string): Exchange<T> {
    return new Exchange(this.#context, text(name, "name"));
  }

  /** Returns a handle to a schedule without contacting the server. */
  schedule(name: string): Schedule {
    return new Schedule(this.#context, text(name, "name"));
  }

  /** Returns a handle to a calendar without contacting the server. */
  calendar(name: string): Calendar {
    return new Calendar(this.#context, text(name, "name"));
  }

  /** Yields the queues that the user may see, ordered by name. */
  async *queues(options: ListOptions = {}): AsyncGenerator<QueueInfo, void> {
    const listing = pages(this.#context, QueuesService.listQueues, ListQueuesRequest.create(), options);
    for await (const page of listing) yield* page.queues.map(decodeQueueInfo);
  }

  /** Yields the schedules that the user may read, ordered by name. Only `Schedule.describe` has their history. */
  async *schedules(options: ListOptions = {}): AsyncGenerator<Omit<ScheduleInfo, "history">, void> {
    const listing = pages(this.#context, SchedulesService.listSchedules, ListSchedulesRequest.create(), options);
    for await (const page of listing) yield* page.schedules.map(decodeScheduleInfo);
  }

  /** Yields the calendars, ordered by name. Only `Calendar.describe` names the queues and schedules that use one. */
  async *calendars(options: ListOptions = {}): AsyncGenerator<Omit<CalendarInfo, "queues" | "schedules">, void> {
    const listing = pages(this.#context, CalendarsService.listCalendars, ListCalendarsRequest.create(), options);
    for await (const page of listing) yield* page.calendars.map(decodeCalendarInfo);
  }

  /**
   * Runs `build`, and commits its acknowledgements and publishes atomically unless it throws. Returns one result per
   * message and destination queue, in order.
   *
   * Has no effect if it throws `FailedPrecondition` (a lease was lost or a message is unroutable), `NotFound`, or
   * `ResourceExhausted` (for example, a queue is full).
   */
  transaction(build: (transaction: Transaction) => unknown, { signal }: CallOptions = {}): Promise<Published[]> {
    return new Transaction(this.#context).run(build, signal);
  }

  /** Counts the matching messages in all queues that the user may browse, and returns the first of them. */
  search(options: SearchOptions = {}): Promise<SearchResult> {
    return search(this.#context, ALL_QUEUES, options);
  }

  /** Like `Queue.errorGroups`, for all queues that the user may browse. */
  errorGroups(options: ErrorGroupOptions = {}): Promise<ErrorGroups> {
    return errorGroups(this.#context, ALL_QUEUES, options);
  }

  /** Like `Queue.recallMatching`, for all queues. Check `complete` in the result. */
  recallMatching(options: Omit<MatchingOptions, "all">): Promise<Progress> {
    return mutateMatching(this.#context, ALL_QUEUES, InventoryService.recallMatching, {}, options);
  }

  /** Changes the due time of matching messages in all queues. See `recallMatching`. */
  async rescheduleMatching(given: Omit<MatchingOptions, "all"> & DueTime): Promise<Progress> {
    const { delay, dueAt, calendar, ...options } = given;
    const time = newTime(delay, dueAt, calendar);
    return mutateMatching(this.#context, ALL_QUEUES, InventoryService.rescheduleMatching, { time }, options);
  }

  /** Expires matching messages in all queues. See `recallMatching`. */
  expireMatching(options: Omit<MatchingOptions, "all">): Promise<Progress> {
    return mutateMatching(this.#context, ALL_QUEUES, InventoryService.expireMatching, {}, options);
  }

  /** Retries matching failed jobs in all queues. See `recallMatching`. */
  retryMatching(options: Omit<MatchingOptions, "all" | "revoke">): Promise<Progress> {
    return mutateMatching(this.#context, ALL_QUEUES, InventoryService.retryMatching, {}, options);
  }

  /**
   * Calls a unary method from `dwell-client/api` with this client's connections, credentials and namespace.
   *
   * If the response is lost, throws `OutcomeUnknown`, unless `idempotent` allows a retry.
   */
  call<Request extends object, Response>(
    method: UnaryMethod<Request, Response>,
    request: NoInfer<Request>,
    { idempotent = false, signal }: CallOptions & { idempotent?: boolean } = {},
  ): Promise<Response> {
    return this.#context.transport.invoke(method, request, idempotent ? "idempotent" : "once", { signal });
  }

  /**
   * Shuts down workers gracefully, waits for pending publishes and settlements, requeues the consumers' messages, and
   * disconnects. A handler must not await this method, because it would wait for itself.
   */
  close(): Promise<void> {
    this.#closed ??= this.#context.close();
    return this.#closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
