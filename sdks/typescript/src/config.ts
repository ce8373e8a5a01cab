import { readFileSync } from "node:fs";
import { isIPv4 } from "node:net";
import { resolve } from "node:path";
import { createSecureContext, type SecureContext } from "node:tls";
import { integer, rejectUnknown } from "./convert.js";
import { InvalidArgument } from "./errors.js";
import { type Duration, invalid, timerDelay } from "./time.js";

/** A destination for warnings and errors, such as `console` or a pino or winston logger. */
export interface Logger {
  warn(message: string): void;
  error(message: string): void;
}

/** The options of `connect`. Omitted options are read from the environment variable that each one names. */
export interface ConnectOptions {
  /** Node addresses as `host:port`. The prefix `https://` enables TLS. `DWELL_SERVER`, or `127.0.0.1:7600`. */
  servers?: string | readonly string[];
  /** `DWELL_NAMESPACE`, or `default`. */
  namespace?: string;
  /** `DWELL_USER`. */
  user?: string;
  /** `DWELL_PASSWORD`, or the first line of the file named by `DWELL_PASSWORD_FILE`. */
  password?: string;
  /** A bearer token, instead of a user and password. */
  token?: string;
  /** The path of a file with a bearer token. It is reread for each call to pick up renewals. `DWELL_TOKEN_FILE`. */
  tokenFile?: string;
  /** The path of a PEM file with trusted CA certificates. Enables TLS. `DWELL_TLS_CA`. */
  tlsCa?: string;
  /** The path of a PEM file with the client certificate. Enables TLS. `DWELL_TLS_CERTIFICATE`. */
  tlsCertificate?: string;
  /** The path of a PEM file with the client certificate's private key. `DWELL_TLS_KEY`. */
  tlsKey?: string;
  /** Allows sending credentials to a remote host in plain text. `DWELL_LOGIN_WITHOUT_TLS`. */
  loginWithoutTls?: boolean;
  /** Whether to connect to addresses that the cluster advertises, which saves a hop. Defaults to true. */
  followLeader?: boolean;
  /** The time allowed for a call, including retries. Defaults to 30 seconds. */
  timeout?: Duration;
  /** The memory for unconfirmed publishes, above which `publish` throws `ResourceExhausted`. Defaults to 256 MiB. */
  publishBufferBytes?: number;
  /** Defaults to `console`. */
  logger?: Logger;
}

/** Resolved options. Secrets exist only inside closures and native objects, so that logging a client cannot reveal them. */
export interface Config {
  seeds: readonly string[];
  namespace: string;
  followLeader: boolean;
  timeoutMs: number;
  publishBufferBytes: number;
  logger: Logger;
  /** An opaque native object, or undefined without TLS. */
  tls: SecureContext | undefined;
  /** Returns the value of the `authorization` metadata. */
  authorization: (() => string) | undefined;
  /** Returns whether it is safe to send the credentials to `address`. */
  allows(address: string): boolean;
}

export function resolveConfig(options: ConnectOptions, env: NodeJS.ProcessEnv): Config {
  const {
    servers = env.DWELL_SERVER || "127.0.0.1:7600",
    namespace = env.DWELL_NAMESPACE || "default",
    tlsCa = env.DWELL_TLS_CA,
    tlsCertificate = env.DWELL_TLS_CERTIFICATE,
    tlsKey = env.DWELL_TLS_KEY,
    loginWithoutTls = /^(1|true|yes)$/i.test(env.DWELL_LOGIN_WITHOUT_TLS ?? ""),
    followLeader = true,
    timeout = "30s",
    publishBufferBytes = 256 * 2 ** 20,
    logger = console,
    user,
    password,
    token,
    tokenFile,
    ...rest
  } = options;
  rejectUnknown(rest);
  if (!/^[A-Za-z0-9][\w.-]{0,62}$/.test(namespace)) {
    const rule = "must be 1 to 63 letters, digits, '-', '_' or '.', starting with a letter or digit";
    throw invalid("namespace", rule, namespace);
  }
  if (!tlsCertificate !== !tlsKey) throw new InvalidArgument("`tlsCertificate` and `tlsKey` must be set together");
  const named = [servers]
    .flat()
    .join(",")
    .split(/\s*,\s*/);
  const seeds = named.map(parseAddress);
  const secure = Boolean(tlsCa || tlsCertificate) || named.some((server) => server.trim().startsWith("https://"));
  const authorization = login({ user, password, token, tokenFile }, env);
  const allows = (address: string) => !authorization || secure || loginWithoutTls || isLoopback(address);
  const unsafe = seeds.find((address) => !allows(address));
  if (unsafe) {
    throw new InvalidArgument(
      `refusing to send credentials to ${unsafe} in plain text; enable TLS with \`tlsCa\`, or set \`loginWithoutTls\``,
    );
  }
  const pem = (path: string | undefined, parameter: string) => (path ? read(path, parameter) : undefined);
  const files = { ca: pem(tlsCa, "tlsCa"), key: pem(tlsKey, "tlsKey"), cert: pem(tlsCertificate, "tlsCertificate") };
  return {
    seeds,
    namespace,
    followLeader,
    timeoutMs: timerDelay(timeout, "timeout"),
    publishBufferBytes: integer(publishBufferBytes, "publishBufferBytes", 1, Number.MAX_SAFE_INTEGER),
    logger,
    tls: secure ? createSecureContext(files) : undefined,
    authorization,
    allows,
  };
}

function parseAddress(server: string): string {
  if (server.includes("@")) throw new InvalidArgument("`servers` must not contain credentials; set `user` instead");
  const address = /^(?:https?:\/\/)?((?:[\w.-]+|\[[\da-f:.]+\]):\d+)\/?$/i.exec(server.trim())?.[1];
  if (!address) throw invalid("servers", "must be host:port, such as 127.0.0.1:7600", server);
  return address;
}

/** Returns the host of `host:port`, without the brackets of an IPv6 address. */
export function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(":")).replace(/^\[(.*)\]$/, "$1");
}

function isLoopback(address: string): boolean {
  const host = hostOf(address);
  return host === "localhost" || host === "::1" || (isIPv4(host) && host.startsWith("127."));
}

function login({ user, password, token, tokenFile }: ConnectOptions, env: NodeJS.ProcessEnv): Config["authorization"] {
  if (!user && !token && !tokenFile) [user, tokenFile] = [env.DWELL_USER, env.DWELL_TOKEN_FILE];
  if ([user, token, tokenFile].filter(Boolean).length > 1) {
    throw new InvalidArgument("set only one of `user`, `token` and `tokenFile`");
  }
  if (tokenFile) return renewedToken(resolve(tokenFile));
  if (token) {
    const header = bearer(token, "token");
    return () => header;
  }
  if (!user) {
    if (password !== undefined) throw new InvalidArgument("`password` requires `user`");
    return undefined;
  }
  const file = env.DWELL_PASSWORD_FILE;
  password ??= env.DWELL_PASSWORD || undefined;
  password ??= file ? read(file, "DWELL_PASSWORD_FILE").toString().split(/\r?\n/)[0] : undefined;
  if (password === undefined) {
    throw new InvalidArgument(`no password for user ${user}; set \`password\`, DWELL_PASSWORD or DWELL_PASSWORD_FILE`);
  }
  const header = `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}`;
  return () => header;
}

function renewedToken(path: string): () => string {
  const load = () => bearer(read(path, "tokenFile").toString(), "tokenFile");
  let header = load();
  return () => {
    try {
      header = load();
    } catch {
      // The file can be empty or missing during a renewal. The server reports it if the previous token has expired.
    }
    return header;
  };
}

function bearer(token: string, parameter: string): string {
  // grpc-js would also reject illegal characters, but its error message contains the token.
  if (/^[!-~]+$/.test(token.trim())) return `Bearer ${token.trim()}`;
  throw new InvalidArgument(`\`${parameter}\` must contain one token of printable ASCII characters`);
}

function read(path: string, parameter: string): Buffer {
  try {
    return readFileSync(path);
  } catch (error) {
    // The path is omitted, because a common mistake is to pass the secret itself.
    const { code } = error as NodeJS.ErrnoException;
    throw new InvalidArgument(`\`${parameter}\` must be the path of a readable file (${code})`);
  }
}
