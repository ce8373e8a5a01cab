import { isIP } from "node:net";
import { checkServerIdentity } from "node:tls";
import {
  type ChannelCredentials,
  type ChannelOptions,
  Client,
  type ClientDuplexStream,
  type ClientReadableStream,
  connectivityState,
  credentials,
  Metadata,
} from "@grpc/grpc-js";
import { onAbort } from "../abort.js";
import { type Config, hostOf } from "../config.js";
import { InvalidArgument } from "../errors.js";
import { KeepaliveCredentials } from "./keepalive.js";

/** A method from a generated service definition, such as `UsersService.addUser`. */
export interface Method<Request, Response> {
  path: string;
  requestSerialize(request: Request): Buffer;
  responseDeserialize(bytes: Buffer): Response;
}

export interface UnaryMethod<Request, Response> extends Method<Request, Response> {
  requestStream: false;
  responseStream: false;
}

const HEALTH_CHECK = "/grpc.health.v1.Health/Check";
const HEALTH_CHECK_TIMEOUT_MS = 5000;
const MESSAGE_BYTES_MAX = 64 * 2 ** 20;
const CHANNEL_OPTIONS = {
  "grpc.max_receive_message_length": MESSAGE_BYTES_MAX,
  // With a shared pool, a replacement channel would reuse the failed connection and its backoff.
  "grpc.use_local_subchannel_pool": 1,
  "grpc.enable_retries": 0,
  "grpc.enable_channelz": 0,
  "grpc.service_config_disable_resolution": 1,
  // A proxy from the environment would receive credentials that are meant for loopback.
  "grpc.enable_http_proxy": 0,
  "grpc-node.flow_control_window": 4 * 2 ** 20,
  // At Node's default of 10 MB, sending a large body resets the other streams.
  "grpc-node.max_session_memory": 1024,
};

const unchanged = (bytes: Buffer) => bytes;

/** Encodes a request. grpc-js would report a failure with a status that does not show that nothing was sent. */
function serialize<Request>(method: Method<Request, unknown>, request: Request): Buffer {
  try {
    const bytes = method.requestSerialize(request);
    if (bytes.length <= MESSAGE_BYTES_MAX) return bytes;
    throw new RangeError(`it must be at most ${MESSAGE_BYTES_MAX} bytes (got ${bytes.length})`);
  } catch (cause) {
    throw new InvalidArgument(`cannot encode the request: ${cause}`, { cause });
  }
}

/** Opens a channel whose connection closes if it falls silent, as that of a frozen or partitioned node does. */
function createClient(address: string, config: Config): Client {
  const [security, options] = securityOf(address, config);
  const probe = () => {
    // A socket can outlive its channel, and a call on a closed channel throws.
    if (client.getChannel().getConnectivityState(false) !== connectivityState.READY) return;
    const deadline = Date.now() + HEALTH_CHECK_TIMEOUT_MS;
    client.makeUnaryRequest(HEALTH_CHECK, unchanged, unchanged, Buffer.alloc(0), { deadline }, () => {});
  };
  const client: Client = new Client(`dns:${address}`, new KeepaliveCredentials(security, probe), options);
  return client;
}

function securityOf(address: string, { tls }: Config): [ChannelCredentials, ChannelOptions] {
  if (!tls) return [credentials.createInsecure(), CHANNEL_OPTIONS];
  const host = hostOf(address);
  const secure = credentials.createFromSecureContext(tls, {
    checkServerIdentity: (_name, certificate) => checkServerIdentity(host, certificate),
  });
  // grpc-js always sends the host as the TLS server name, but recent versions of Node.js refuse to send an IP address.
  // The certificate is still checked against the real host.
  const serverName = isIP(host) ? { "grpc.ssl_target_name_override": "dwell.invalid" } : {};
  return [secure, { ...CHANNEL_OPTIONS, ...serverName }];
}

/** The pool's view of response and request metadata that identifies the cluster and its leader. */
export interface Routing {
  observe(metadata: Metadata): void;
  /** Returns the ID of the cluster that the node at `address` must belong to. */
  expectedCluster(address: string): string | undefined;
}

/** One HTTP/2 connection to one node. */
export class Connection {
  readonly openedAt = performance.now();
  readonly #client: Client;
  readonly #calls = new Set<{ cancel(): void }>();
  #retired = false;

  constructor(
    readonly address: string,
    private readonly config: Config,
    private readonly routing: Routing,
    private readonly onClosed: () => void,
  ) {
    this.#client = createClient(address, config);
  }

  get ready(): boolean {
    return !this.#retired && this.#client.getChannel().getConnectivityState(false) === connectivityState.READY;
  }

  /** Makes one attempt at a call. Throws `InvalidArgument` at once, or rejects with a gRPC `ServiceError`. */
  unary<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<Response> {
    const bytes = serialize(method, request);
    return new Promise((resolve, reject) => {
      const call = this.#client.makeUnaryRequest(
        method.path,
        unchanged,
        method.responseDeserialize,
        bytes,
        this.#metadata(),
        { deadline: Date.now() + Math.ceil(timeoutMs) },
        (error, response) => {
          unregister();
          if (error) reject(error);
          else resolve(response as Response);
        },
      );
      const unregister = onAbort(signal, () => call.cancel());
      this.#track(call);
    });
  }

  /** Starts a call with a stream of responses. */
  read<Request, Response>(method: Method<Request, Response>, request: Request): ClientReadableStream<Response> {
    const { path, responseDeserialize } = method;
    const bytes = serialize(method, request);
    const call = this.#client.makeServerStreamRequest(path, unchanged, responseDeserialize, bytes, this.#metadata());
    this.#track(call);
    return call;
  }

  stream<Request, Response>(method: Method<Request, Response>): ClientDuplexStream<Request, Response> {
    const { path, requestSerialize, responseDeserialize } = method;
    const call = this.#client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, this.#metadata());
    this.#track(call);
    return call;
  }

  /** Closes the connection once its calls have finished. */
  retire(): void {
    this.#retired = true;
    if (this.#calls.size > 0) return;
    this.#client.close();
    this.onClosed();
  }

  /** Cancels all calls and closes the connection. */
  close(): void {
    for (const call of this.#calls) call.cancel();
    this.retire();
  }

  #track(call: NodeJS.EventEmitter & { cancel(): void }): void {
    this.#calls.add(call);
    call.on("metadata", (metadata: Metadata) => this.routing.observe(metadata));
    call.on("status", () => {
      this.#calls.delete(call);
      if (this.#retired) this.retire();
    });
  }

  #metadata(): Metadata {
    const { namespace, authorization } = this.config;
    const metadata = new Metadata();
    const cluster = this.routing.expectedCluster(this.address);
    if (cluster) metadata.set("dwell-cluster", cluster);
    if (namespace !== "default") metadata.set("dwell-namespace", namespace);
    if (authorization) metadata.set("authorization", authorization());
    return metadata;
  }
}
