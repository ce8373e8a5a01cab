// The server's structured errors, and their wording in this client's option names.

import { BinaryReader } from "@bufbuild/protobuf/wire";
import type { StatusObject } from "@grpc/grpc-js";
import { camelCase } from "../convert.js";
import type { ErrorReason } from "../errors.js";
import * as proto from "../generated/index.dwell.v1.js";

/** An error from a status or a stream. Without a `reason`, it comes from gRPC itself or from a proxy. */
export type Refusal = Omit<proto.Failure, "reason"> & { reason?: ErrorReason };

export function fromFailure(failure: proto.Failure): Refusal {
  return { ...failure, reason: proto.ErrorReason[failure.reason] as ErrorReason | undefined };
}

/** Reads `google.rpc.ErrorInfo` and `google.rpc.BadRequest` from a status. grpc-js has no decoder for them. */
export function fromStatus({ code, details, metadata }: StatusObject): Refusal {
  const plain = { code, message: details, metadata: {}, fieldViolations: [] };
  try {
    const packed = metadata.get("grpc-status-details-bin").flatMap((status) => fields(status as Buffer, 3));
    const unpack = (type: string) =>
      packed.filter((any) => text(any, 1).endsWith(type)).flatMap((any) => fields(any, 2));
    const info = unpack("/google.rpc.ErrorInfo").find((info) => text(info, 2) === "dwell");
    if (!info) return plain;
    const violations = unpack("/google.rpc.BadRequest").flatMap((request) => fields(request, 1));
    return {
      ...plain,
      reason: text(info, 1) as ErrorReason,
      metadata: Object.fromEntries(fields(info, 3).map((entry) => [text(entry, 1), text(entry, 2)])),
      fieldViolations: violations.map((violation) => proto.FieldViolation.decode(violation)),
    };
  } catch {
    // Malformed details must not hide the status.
    return plain;
  }
}

/** Returns the values of a length-delimited protobuf field. */
function fields(message: Uint8Array, number: number): Uint8Array[] {
  const values = [];
  for (const reader = new BinaryReader(message); reader.pos < reader.len;) {
    const [found, type] = reader.tag();
    if (found === number) values.push(reader.bytes());
    else reader.skip(type);
  }
  return values;
}

const text = (message: Uint8Array, number: number) => new TextDecoder().decode(fields(message, number)[0]);

const WRAPPERS =
  /^((messages\[\d+\]|message|timing|settings|definition|attach|nack|target|time|interval|cron|on_conflict|binding|selection|filter)\.)+/;
const OPTIONS: Record<string, string> = {
  action: "onConflict",
  body: "data",
  credit: "prefetch",
  expression: "cron",
  message_id: "id",
};

/** Translates a field path such as `messages[0].timing.ttl_ms` to the quoted name of the caller's option. */
function option(path: string): string {
  const field = path.replace(WRAPPERS, "");
  return `\`${OPTIONS[field] ?? camelCase(field.replace(/_ms$/, ""))}\``;
}

export function describeRefusal({ reason, message, metadata, fieldViolations }: Refusal): string {
  const { queue, exchange, field, current, requested, version } = metadata;
  // No option or version changes how an AMQP client declared a queue.
  if (field === "amqp" || field === "declared_with") return message;
  if (field && reason === "QUEUE_CONFLICT") {
    const conflict = `queue \`${queue}\` has ${option(field)} ${current}, but the declaration has ${requested}`;
    return `${conflict}; to update the queue, declare it with \`version: ${Number(version) + 1}\``;
  }
  if (field && reason === "EXCHANGE_CONFLICT") return `exchange \`${exchange}\` has a different ${option(field)}`;
  if (field && reason === "SETTING_IMMUTABLE") return `${option(field)} cannot be changed; declare a new queue instead`;
  return fieldViolations.map(({ field, description }) => `${option(field)} ${description}`).join("; ") || message;
}
