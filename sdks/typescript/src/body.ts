// The encoding of a message's data as a body with a content type.

import { isUtf8 } from "node:buffer";
import { types } from "node:util";
import { kindOf } from "./convert.js";
import { InvalidArgument, InvalidBody } from "./errors.js";

const TEXT = "text/plain; charset=utf-8";
/** Marks a string that only looks like JSON. For other readers, the parameter restates the default (RFC 3676). */
const VERBATIM_TEXT = `${TEXT}; format=fixed`;

export function encodeBody(data: unknown, isJob: boolean): [body: Buffer, contentType: string] {
  // Bytes are copied, because a retry must send the same content even if the caller reuses its buffer.
  if (types.isUint8Array(data)) return [Buffer.from(data), ""];
  if (typeof data === "string" && !isJob) return [Buffer.from(data), isJsonStructure(data) ? VERBATIM_TEXT : TEXT];
  const rule = "`data` must be a Uint8Array, a string or a JSON value";
  // JSON.stringify would silently turn other objects, such as a `Map` or a `Blob`, into `{}` or an object of indexes.
  const lossy = typeof data === "object" && data && !("toJSON" in data) && !["Object", "Array"].includes(kindOf(data));
  let json: string | undefined;
  try {
    json = lossy ? undefined : JSON.stringify(data);
  } catch (cause) {
    throw new InvalidArgument(`${rule}: ${cause}`, { cause });
  }
  if (json === undefined) throw new InvalidArgument(`${rule} (got ${kindOf(data)})`);
  return [Buffer.from(json), "application/json"];
}

/** Returns a string for a text body, and parses any other body as JSON. */
export function decodeBody(body: Buffer, contentType: string): unknown {
  if (!/^text\/(?!json\b)/i.test(contentType)) return parseJson(body, contentType);
  const text = body.toString();
  if (contentType === VERBATIM_TEXT || !isJsonStructure(text)) return text;
  // The receiver may expect either the string or the value, and a wrong guess would go unnoticed.
  throw new InvalidBody(
    `the body is JSON, but its content type is "${contentType}"; ` +
      "publish it as application/json, or read it with `json()` or `text()`",
  );
}

export function parseJson(body: Buffer, contentType: string): unknown {
  try {
    if (!isUtf8(body)) throw new SyntaxError("invalid UTF-8");
    return JSON.parse(body.toString());
  } catch (cause) {
    const type = contentType ? `content type "${contentType}"` : "no content type";
    const problem = `the body (${body.length} bytes, ${type}) is not JSON; read it with \`text()\` or \`body\``;
    throw new InvalidBody(problem, { cause });
  }
}

/** Returns whether `text` is a JSON object or array. */
function isJsonStructure(text: string): boolean {
  if (!/^\s*[[{]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
