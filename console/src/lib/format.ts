export const formatCount = new Intl.NumberFormat("en", { maximumFractionDigits: 1 }).format;
export const formatCompact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 2 }).format;

/** The placeholder for a missing value. */
export const NONE = "–";

export const plural = (count: number, noun: string) => `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;
export const formatRate = (rate?: number) => (rate === undefined ? NONE : `${formatCount(rate)}/s`);
export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** Turns an enum value such as `timed_out` into a label. The API returns null for values that a node does not know. */
export const humanize = (value?: string | null) => capitalize(value?.replaceAll("_", " ") ?? "unknown");

export function formatBytes(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const exponent = Math.min(Math.floor(Math.log2(bytes || 1) / 10), units.length - 1);
  return `${formatCount(bytes / 1024 ** exponent)} ${units[exponent]}`;
}
