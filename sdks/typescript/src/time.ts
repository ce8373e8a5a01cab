import { inspect, types } from "node:util";
import { InvalidArgument } from "./errors.js";

/** A number of milliseconds, or a string such as `"250ms"`, `"15m"`, `"1h 30m"` or `"PT15M"`. */
export type Duration = number | string;

const MILLISECOND_NS = 1_000_000n;
const SECOND_NS = 1000n * MILLISECOND_NS;
const MAX_MS = 2n ** 63n - 1n;
const UNITS: [names: string, nanoseconds: bigint][] = [
  ["ns nsec nanos", 1n],
  ["us µs usec", 1000n],
  ["ms msec millis millisecond milliseconds", MILLISECOND_NS],
  ["s sec secs second seconds", SECOND_NS],
  ["m min mins minute minutes", 60n * SECOND_NS],
  ["h hr hrs hour hours", 3600n * SECOND_NS],
  ["d day days", 86_400n * SECOND_NS],
  ["w wk wks week weeks", 604_800n * SECOND_NS],
];
const UNIT_NS = new Map(UNITS.flatMap(([names, ns]) => names.split(" ").map((name) => [name, ns] as const)));
const MALFORMED = "must be a duration such as 250ms, 5s, 15m, 1h 30m or PT15M";
const NUMBER = String.raw`\d+(?:\.\d{1,9})?`;
const PART = new RegExp(String.raw`(${NUMBER})\s*([A-Za-zµ]+)\s*`, "g");
const PARTS = new RegExp(`^(?:${PART.source})+$`);
const isoPart = (unit: string, letter: string) => `(?:(?<${unit}>${NUMBER})${letter})?`;
const ISO_8601 = new RegExp(
  `^P(?=.)${isoPart("y", "Y")}${isoPart("mo", "M")}${isoPart("w", "W")}${isoPart("d", "D")}` +
    `(?:T(?=.)${isoPart("h", "H")}${isoPart("m", "M")}${isoPart("s", "S")})?$`,
  "i",
);

/** Returns the error for an argument that violates `rule`. Must not be used for secrets, because it shows the value. */
export function invalid(parameter: string, rule: string, value: unknown): InvalidArgument {
  return new InvalidArgument(`\`${parameter}\` ${rule} (got ${inspect(value)})`, { reason: "INVALID_FIELD" });
}

/** Converts a duration to milliseconds. Rounds up, because the server reads 0 as "unset". */
export function milliseconds(value: Duration, parameter: string): bigint {
  if (typeof value === "number") {
    if (value < 0) throw invalid(parameter, "must not be negative", value);
    if (!Number.isSafeInteger(Math.ceil(value))) throw invalid(parameter, "must be a finite duration", value);
    return BigInt(Math.ceil(value));
  }
  if (typeof value !== "string") throw invalid(parameter, MALFORMED, value);
  const text = value.trim();
  const parts = split(text.replace(/^-/, ""));
  if (!parts) throw invalid(parameter, MALFORMED, value);
  let total = 0n;
  for (const [number, unit] of parts) {
    const unitNs = UNIT_NS.get(unit);
    if (!unitNs) throw invalid(parameter, unitRule(unit), value);
    const [whole, fraction = ""] = number.split(".");
    total += (BigInt(`${whole}${fraction}`) * unitNs) / 10n ** BigInt(fraction.length);
  }
  if (text.startsWith("-")) throw invalid(parameter, "must not be negative", value);
  if (total > MAX_MS * MILLISECOND_NS) throw invalid(parameter, `must be at most ${MAX_MS}ms`, value);
  return (total + MILLISECOND_NS - 1n) / MILLISECOND_NS;
}

export function optionalMilliseconds(value: Duration | undefined, parameter: string): bigint | undefined {
  return value === undefined ? undefined : milliseconds(value, parameter);
}

/** Converts a duration to a delay for `setTimeout`, which fires immediately if the delay exceeds about 24.8 days. */
export function timerDelay(value: Duration, parameter: string): number {
  const delay = Number(milliseconds(value, parameter));
  if (delay > 24 * 86_400_000) throw invalid(parameter, "must be at most 24 days", value);
  return delay;
}

/** Converts a time to milliseconds since the Unix epoch. */
export function epochMilliseconds(value: Date | undefined, parameter: string): bigint | undefined {
  if (value === undefined) return undefined;
  if (!types.isDate(value) || Number.isNaN(value.getTime())) throw invalid(parameter, "must be a valid Date", value);
  return BigInt(value.getTime());
}

export function toDate(epochMs: bigint): Date {
  return new Date(Number(epochMs));
}

function split(text: string): [number: string, unit: string][] | undefined {
  const iso = ISO_8601.exec(text.replaceAll(",", "."))?.groups;
  if (iso) return Object.entries(iso).flatMap(([unit, number]) => (number ? [[number, unit]] : []));
  if (text !== "0" && !PARTS.test(text)) return undefined;
  return Array.from(text.matchAll(PART), ([, number = "", unit = ""]) => [number, unit]);
}

function unitRule(unit: string): string {
  if (unit === "M") return "must not use the ambiguous unit `M`: use `m` for minutes, or days instead of months";
  if (/^(mo|months?|y|yrs?|years?)$/.test(unit)) {
    return "must not use months or years, which vary in length: use days, such as 30d or 365d";
  }
  return MALFORMED;
}
