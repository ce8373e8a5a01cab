import { checkHandler, type Handler } from "./consume/handler.js";
import type { Worker, WorkerOptions } from "./consume/worker.js";
import { record } from "./convert.js";
import { InvalidArgument, UnknownKind } from "./errors.js";
import type { Published, PublishOptions } from "./publish/outgoing.js";
import type { Queue } from "./queue.js";

/** One handler for each kind of job. */
export type Handlers<Kinds> = { [Kind in keyof Kinds]: Handler<Kinds[Kind]> };

/** A queue with several kinds of job. `Kinds` maps the name of each kind to the type of its data. */
export class Jobs<Kinds> {
  constructor(readonly queue: Queue) {}

  /** Publishes a job, with its data as JSON. See `Queue.publish`. */
  async publish<Kind extends keyof Kinds & string>(
    kind: Kind,
    data: Kinds[Kind],
    options: Omit<PublishOptions, "kind"> = {},
  ): Promise<Published> {
    return this.queue.publish(data, { ...record(options, "options"), kind });
  }

  /**
   * Starts a worker that passes each job to the handler for its kind. Any other job fails its attempt with
   * `UnknownKind` and is retried, because a newer worker may know it. See `Queue.work`.
   */
  work(handlers: Handlers<Kinds>, options?: WorkerOptions): Worker {
    const routes = new Map(Object.entries(record(handlers, "handlers") as Record<string, Handler<unknown>>));
    if (routes.size === 0) throw new InvalidArgument("`handlers` must have an own property for each kind (got none)");
    for (const [kind, handler] of routes) checkHandler(handler, `handlers.${kind}`);
    return this.queue.work((message) => {
      const handler = routes.get(message.kind);
      if (handler) return handler.call(handlers, message);
      const problem = message.kind ? `no handler for kind ${JSON.stringify(message.kind)}` : "the job has no `kind`";
      throw new UnknownKind(`${problem}; this worker handles ${[...routes.keys()].join(", ")}`);
    }, options);
  }
}
