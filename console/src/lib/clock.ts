import { signal } from "@preact/signals";

export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;
export const YEAR = 365 * DAY;

let offsetMs = 0;

/** The cluster time, which decides when messages are due and can differ from the browser's clock. */
export const now = signal(Date.now());

function tick() {
  now.value = Date.now() + offsetMs;
}
setInterval(tick, SECOND);

export function synchronizeClock(clusterTime: string) {
  offsetMs = Date.parse(clusterTime) - Date.now();
  tick();
}
