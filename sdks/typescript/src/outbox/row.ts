// The rows of the outbox table, and the statement that inserts one.

import { enumName } from "../convert.js";
import type { NewTime } from "../generated/dwell/v1/inventory.js";
import type { CalendarTiming } from "../generated/dwell/v1/message.js";
import { ConflictAction, type PublishMessage } from "../generated/dwell/v1/messages.js";
import { invalid, toDate } from "../time.js";

/** The values of a row by column name, in JSON form. A column that is undefined keeps its default. */
export type Row = Record<string, string | number | boolean | Record<string, string> | undefined>;

/**
 * Returns the statement that inserts `row`, and its only parameter. One text parameter works with every driver, whereas
 * drivers differ in how they send bytes, intervals and JSON.
 */
export function insertStatement(schema: string, row: Row): [sql: string, parameter: string] {
  const table = `"${schema}".outbox`;
  const columns = Object.keys(row)
    .filter((column) => row[column] !== undefined)
    .join(", ");
  const source = `jsonb_populate_record(NULL::${table}, CAST(CAST($1 AS text) AS jsonb))`;
  return [`INSERT INTO ${table} (${columns}) SELECT ${columns} FROM ${source}`, JSON.stringify(row)];
}

export function publishRow(publish: PublishMessage): Row {
  const { exchange, routingKey, message, timing, onConflict } = publish;
  const headers = message?.headers ?? {};
  return {
    action: "publish",
    ...(exchange ? { exchange, routing_key: routingKey || undefined } : { queue: routingKey }),
    message_id: message?.messageId || undefined,
    body: message?.body.length ? `\\x${message.body.toString("hex")}` : undefined,
    headers: Object.keys(headers).length > 0 ? headers : undefined,
    content_type: message?.contentType || undefined,
    correlation_id: message?.correlationId || undefined,
    reply_to: message?.replyTo || undefined,
    priority: message?.priority || undefined,
    group_key: publish.group || undefined,
    dedupe_id: publish.dedupeId || undefined,
    is_unique: publish.unique || undefined,
    on_conflict: onConflict ? enumName(ConflictAction, onConflict.action) : undefined,
    max_wait: interval(onConflict?.maxWaitMs || undefined),
    delay: interval(timing?.delayMs),
    due_at: timestamp(timing?.dueAtMs),
    ttl: interval(timing?.ttlMs),
    expires_at: timestamp(timing?.expiresAtMs),
    ...calendarColumns(publish.calendar),
  };
}

export function recallRow(queue: string, id: string): Row {
  return { action: "recall", queue, message_id: messageId(id) };
}

export function rescheduleRow(queue: string, id: string, time: NewTime): Row {
  return {
    action: "reschedule",
    queue,
    message_id: messageId(id),
    delay: interval(time.delayMs),
    due_at: timestamp(time.dueAtMs),
    ...calendarColumns(time.calendar),
  };
}

function messageId(id: string): string {
  if (typeof id === "string" && id !== "") return id;
  throw invalid("id", "must be a nonempty message ID, because an outbox row cannot hold a handle", id);
}

function calendarColumns(calendar: CalendarTiming | undefined): Row {
  if (!calendar) return {};
  if (!calendar.name) throw invalid("calendar.name", "must not be empty", calendar.name);
  return {
    calendar: calendar.name,
    time_zone: calendar.timeZone || undefined,
    working_time: interval(calendar.workingTimeMs || undefined),
    working_days: calendar.workingDays || undefined,
  };
}

function interval(durationMs: bigint | undefined): string | undefined {
  return durationMs === undefined ? undefined : `${durationMs} milliseconds`;
}

function timestamp(epochMs: bigint | undefined): string | undefined {
  return epochMs === undefined ? undefined : toDate(epochMs).toISOString();
}
