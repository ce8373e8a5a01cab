import { clusterApi, read } from "./client";

const CALLBACK_PATH = "/login/callback";
const PENDING_KEY = "dwell.sign-on";
const FAILURE_KEY = "dwell.sign-on-failure";
/** The fragment with which the console of another node hands a login over. */
const HANDOVER = "#single-sign-on";

/** A login that this tab has started. The page to return to never leaves the browser, so nobody can redirect it. */
interface Pending {
  secret: string;
  returnTo: string;
}

/** Whether this page is a step of a login, and must call `continueSignOn`. */
export const isSigningOn = location.pathname === CALLBACK_PATH || location.hash === HANDOVER;

/** Sends the browser to the identity provider, by way of the console to which the provider returns. */
export async function startSignOn(consoleUrl: string) {
  const { origin } = new URL(consoleUrl);
  location.assign(origin === location.origin ? await start() : thisPageAt(origin) + HANDOVER);
}

/** Takes the next step of a login, and leaves this page. */
export async function continueSignOn() {
  const isCallback = location.pathname === CALLBACK_PATH;
  const pending: Pending | null = JSON.parse(take(PENDING_KEY) ?? "null");
  let next = isCallback ? (pending?.returnTo ?? "/") : thisPageAt(location.origin);
  try {
    if (isCallback) await finish(pending);
    else next = await start();
  } catch (error) {
    sessionStorage.setItem(FAILURE_KEY, (error as Error).message);
  }
  location.replace(next);
}

/** Returns the error of the login that has led to this page, once. */
export function takeSignOnFailure(): Error | null {
  const message = take(FAILURE_KEY);
  return message ? new Error(message) : null;
}

/** Starts a login, and returns the address of the provider's page. */
async function start(): Promise<string> {
  const { url, secret } = await read(clusterApi.POST("/api/v1/session/sso/start"));
  const pending: Pending = { secret, returnTo: thisPageAt(location.origin) };
  sessionStorage.setItem(PENDING_KEY, JSON.stringify(pending));
  return url;
}

async function finish(pending: Pending | null) {
  if (!pending) throw new Error("the login was not started in this tab; log in again");
  const body = { secret: pending.secret, query: location.search.slice(1) };
  await read(clusterApi.POST("/api/v1/session/sso/finish", { body }));
}

/** Returns an absolute URL, because a path that starts with two slashes would name another host. */
function thisPageAt(origin: string): string {
  return origin + location.pathname + location.search;
}

function take(key: string): string | null {
  const value = sessionStorage.getItem(key);
  sessionStorage.removeItem(key);
  return value;
}
