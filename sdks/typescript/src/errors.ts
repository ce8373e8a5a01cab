import type * as proto from "./generated/dwell/v1/errors.js";

/** A stable code for the cause of an error, such as `"QUEUE_NOT_FOUND"`. A newer server can send others. */
export type ErrorReason = Exclude<keyof typeof proto.ErrorReason, "UNSPECIFIED" | "UNRECOGNIZED">;

/** The base class of all errors that the client reports. `name` is the name of the subclass. */
export class DwellError extends Error {
  override name = this.constructor.name;
  /** The reason that the request was refused. Branch on this or on the class, because messages can change. */
  readonly reason: ErrorReason | undefined;
  /** The values that belong to `reason`, such as `queue`. */
  readonly metadata: Readonly<Record<string, string>>;

  constructor(message: string, options: Partial<Pick<DwellError, "reason" | "metadata">> & { cause?: unknown } = {}) {
    super(message, options);
    this.reason = options.reason;
    this.metadata = options.metadata ?? {};
  }
}

/** The queue, exchange, schedule, calendar, message or namespace does not exist. */
export class NotFound extends DwellError {}

/** The queue, exchange, schedule or calendar exists with different settings. */
export class AlreadyExists extends DwellError {}

/** An argument is invalid. The message names the parameter and its limit. */
export class InvalidArgument extends DwellError {}

/** A message's body cannot be decoded. In a worker, this fails the attempt. */
export class InvalidBody extends DwellError {}

/** A worker has no handler for a job's kind. This fails the attempt. */
export class UnknownKind extends DwellError {}

/** The current state does not allow the operation, for example deleting a nonempty queue with `ifEmpty`. */
export class FailedPrecondition extends DwellError {}

/** The user lacks the required permission. */
export class PermissionDenied extends DwellError {}

/** The credentials are missing, wrong or expired. */
export class Unauthenticated extends DwellError {}

/** A limit was reached and the call had no effect. The client has already retried if that could help. */
export class ResourceExhausted extends DwellError {}

/** The message was not stored because the queue is full. */
export class QueueFull extends DwellError {
  override readonly reason = "QUEUE_FULL";
}

/** The message was not stored because it matched no queue. */
export class Unroutable extends DwellError {
  override readonly reason = "UNROUTABLE";
}

/** The lease expired, was revoked or was already settled. Another consumer may have the message. */
export class LeaseLost extends DwellError {
  override readonly reason = "LEASE_LOST";
}

/** Another consumer attached with the same ID. */
export class Displaced extends DwellError {}

/** No node served the call in time, or the client is closed. The call had no effect. */
export class Unavailable extends DwellError {}

/** The call may or may not have taken effect. */
export class OutcomeUnknown extends DwellError {}

/** `Queue.call` received no reply. The request may still have been processed. */
export class NoReply extends DwellError {}

/** The server sent a response that this client does not expect. */
export class ServerError extends DwellError {}
