// Conversions between arguments and protobuf values.

import { InvalidArgument } from "./errors.js";
import { invalid } from "./time.js";

type ProtoEnum = Record<string, string | number>;

/** The lowercase names of a protobuf enum's values, such as `"scheduled"`. */
export type EnumName<E> = Lowercase<Exclude<keyof E & string, "UNRECOGNIZED">>;

/** The names that an option of an enum type accepts. */
export type Choice<E> = Exclude<EnumName<E>, "unspecified">;

/** Returns the name of an enum value, or `"unspecified"` for a value that is newer than this client. */
export function enumName<E extends ProtoEnum>(values: E, value: number): EnumName<E> {
  return String(values[value] ?? "unspecified").toLowerCase() as EnumName<E>;
}

export function enumValue(values: ProtoEnum, name: string | undefined, parameter: string): number {
  if (name === undefined) return 0;
  const value = values[String(name).toUpperCase()];
  if (typeof value === "number" && value > 0) return value;
  const names = Object.keys(values).filter((key) => Number(values[key]) > 0);
  throw invalid(parameter, `must be one of ${names.join(", ").toLowerCase()}`, name);
}

export function integer(value: number, parameter: string, min = 0, max = 2 ** 32 - 1): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw invalid(parameter, `must be an integer from ${min} to ${max}`, value);
}

export function text(value: string | undefined, parameter: string): string {
  if (value !== undefined && typeof value !== "string") throw invalid(parameter, "must be a string", value);
  return value ?? "";
}

export function textList(values: readonly string[], parameter: string): string[] {
  if (!Array.isArray(values)) throw invalid(parameter, "must be an array of strings", values);
  return values.map((value) => text(value, parameter));
}

/** Checks a record of strings. An error quotes no value, because it may be a credential. */
export function textMap(values: Record<string, string>, parameter: string): Record<string, string> {
  const invalidEntry = Object.entries(record(values, parameter)).find(([, value]) => typeof value !== "string");
  if (invalidEntry) throw new InvalidArgument(`\`${parameter}.${invalidEntry[0]}\` must be a string`);
  return { ...values };
}

/** Throws if there are options left over. Ignoring a misspelled `delay` would deliver a message early. */
export function rejectUnknown(rest: Record<string, never>): void {
  const [name] = Object.keys(rest);
  if (name !== undefined) throw new InvalidArgument(`unknown option \`${name}\``);
}

/** Returns the kind of a value, such as `Object`, `Date` or `Number`. Instances of ordinary classes are `Object`. */
export function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** Rejects values such as a `Date` or a `Map`, whose contents would be ignored because they are not properties. */
export function record<T>(value: T, name: string): T {
  if (kindOf(value) !== "Object")
    throw new InvalidArgument(`\`${name}\` must be a plain object (got ${kindOf(value)})`);
  return value;
}

export function camelCase(name: string): string {
  return name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
}

/** Returns a function that converts options to a protobuf message. `fields` has each option's field and encoder. */
export function encoder<Options extends object, Message extends object>(
  type: { create(): Message },
  fields: Record<keyof Options, [field: string, encode: (value: never, name: string) => unknown]>,
) {
  const encodeAll = (options: Options, parent?: string): Message => {
    const message = type.create();
    for (const [key, value] of Object.entries(record(options, parent ?? "options"))) {
      const name = parent ? `${parent}.${key}` : key;
      if (!Object.hasOwn(fields, key)) throw new InvalidArgument(`unknown option \`${name}\``);
      const [field, encode] = fields[key as keyof Options];
      if (value != null) Object.assign(message, { [camelCase(field)]: encode(value as never, name) });
    }
    return message;
  };
  return Object.assign(encodeAll, { fields });
}

export function toNumbers<Key extends string>(counts: Record<Key, bigint>): Record<Key, number> {
  return Object.fromEntries(Object.entries(counts).map(([key, count]) => [key, Number(count)])) as Record<Key, number>;
}
