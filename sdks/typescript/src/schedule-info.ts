import { type EnumName, enumName } from "./convert.js";
import * as proto from "./generated/dwell/v1/schedules.js";
import { toDate } from "./time.js";

/** A schedule's definition and status. */
export interface ScheduleInfo {
  name: string;
  /** The highest version that the schedule was declared with. */
  version: number;
  paused: boolean;
  /** The next due time, unless the schedule is paused or finished. */
  nextDueAt: Date | undefined;
  /** The number of times that the schedule has fired. */
  fired: number;
  /** The number of firings that remain until `firingsMax` is reached, if there is such a limit. */
  firingsLeft: number | undefined;
  /** Problems that keep the schedule from working, such as a missing queue. */
  warnings: string[];
  /** The definition as `dwell-client/api` has it, because other clients can declare more kinds of recurrence. */
  definition: proto.ScheduleDefinition;
  /** The last 20 firings, oldest first. */
  history: Firing[];
}

/** The record of one firing of a schedule. */
export interface Firing {
  /** The due time, unless the schedule was triggered. */
  dueAt: Date | undefined;
  firedAt: Date;
  /** Only `"stored"` means that a message was published. */
  outcome: EnumName<typeof proto.FiringOutcome>;
  /** The reason that the message was not stored, if any. */
  error: string;
  /** The sequence numbers of the stored messages. */
  sequences: number[];
}

export function decodeScheduleInfo(schedule: proto.Schedule): Omit<ScheduleInfo, "history"> {
  const { name, version, paused, nextDueAtMs, fired, firingsLeft, warnings, definition } = schedule;
  return {
    name,
    version,
    paused,
    nextDueAt: nextDueAtMs ? toDate(nextDueAtMs) : undefined,
    fired: Number(fired),
    firingsLeft,
    warnings,
    definition: definition ?? proto.ScheduleDefinition.create(),
  };
}

export function decodeFiring({ dueAtMs, firedAtMs, outcome, error, sequences }: proto.Firing): Firing {
  return {
    dueAt: dueAtMs ? toDate(dueAtMs) : undefined,
    firedAt: toDate(firedAtMs),
    outcome: enumName(proto.FiringOutcome, outcome),
    error,
    sequences: sequences.map(Number),
  };
}
