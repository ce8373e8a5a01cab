import { execFileSync } from "node:child_process";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import Provider from "oidc-provider";

/** It contains characters that HTTP Basic authentication must encode. */
export const CLIENT_SECRET = "client+secret:/%";

const CERTIFICATE = `req -x509 -newkey rsa:2048 -nodes -keyout provider.key -out provider.crt -subj /CN=localhost
  -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE`;

/** A real OpenID Connect provider with a private certificate. To a browser, it is on another site than the console. */
export class IdentityProvider {
  /** The claims of each account, by subject. */
  readonly accounts: Record<string, { email: string; groups: string[] }> = {};
  readonly certificateFile: string;
  private readonly server: Server;

  static async start(directory: string): Promise<IdentityProvider> {
    const provider = new IdentityProvider(directory);
    await once(provider.server.listen(0, "127.0.0.1"), "listening");
    return provider;
  }

  private constructor(directory: string) {
    execFileSync("openssl", CERTIFICATE.split(/\s+/), { cwd: directory, stdio: "pipe" });
    this.certificateFile = join(directory, "provider.crt");
    const key = readFileSync(join(directory, "provider.key"));
    this.server = createServer({ key, cert: readFileSync(this.certificateFile) });
  }

  get issuer(): string {
    return `https://localhost:${(this.server.address() as AddressInfo).port}`;
  }

  /** Serves the console at `consoleUrl`. Each call replaces the signing key, and ends the provider's sessions. */
  serve(consoleUrl: string) {
    const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
    const provider = new Provider(this.issuer, {
      clients: [{ client_id: "dwell", client_secret: CLIENT_SECRET, redirect_uris: [`${consoleUrl}/login/callback`] }],
      jwks: { keys: [{ ...key, kid: randomUUID() }] },
      cookies: { keys: [randomUUID()] },
      pkce: { required: () => true },
      claims: { email: ["email"], profile: ["groups"] },
      findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...this.accounts[sub] }) }),
      // The built-in login page loads a font from the internet.
      features: { devInteractions: { enabled: false } },
      ttl: { AccessToken: 3600, AuthorizationCode: 600, Grant: 3600, IdToken: 3600, Interaction: 3600, Session: 3600 },
    });
    const handle = provider.callback();
    this.server.removeAllListeners("request").on("request", (request, response) => {
      void (request.url?.startsWith("/interaction/")
        ? interact(provider, request, response)
        : handle(request, response));
    });
  }

  stop() {
    this.server.close().closeAllConnections();
  }
}

/** Serves the provider's login page. Submitting it without an account cancels the login. */
async function interact(provider: Provider, request: IncomingMessage, response: ServerResponse) {
  const accountId = new URL(request.url ?? "", provider.issuer).searchParams.get("account");
  if (accountId === null) {
    response.setHeader("Content-Type", "text/html");
    response.end('<form><label>Account<input name="account"></label><button>Continue</button></form>');
  } else if (accountId === "") {
    await provider.interactionFinished(request, response, { error: "access_denied" });
  } else {
    const grant = new provider.Grant({ accountId, clientId: "dwell" });
    grant.addOIDCScope("openid profile email");
    const consent = { grantId: await grant.save() };
    await provider.interactionFinished(request, response, { login: { accountId }, consent });
  }
}
