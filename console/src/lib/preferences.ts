import { computed, effect, signal } from "@preact/signals";

/** Returns a signal whose value is kept in local storage. */
function persistent(key: string) {
  const state = signal("");
  try {
    state.value = localStorage.getItem(key) ?? "";
    effect(() => localStorage.setItem(key, state.value));
  } catch {
    // Storage is blocked, so the preference lasts until the page is reloaded.
  }
  return state;
}

const darkMedia = matchMedia("(prefers-color-scheme: dark)");
const prefersDark = signal(darkMedia.matches);
darkMedia.addEventListener("change", () => {
  prefersDark.value = darkMedia.matches;
});

const systemTheme = computed(() => (prefersDark.value ? "dark" : "light"));
const chosenTheme = persistent("dwell.theme");
export const theme = computed(() => chosenTheme.value || systemTheme.value);
effect(() => document.documentElement.setAttribute("data-theme", theme.value));

/** Switches the theme. After switching back to the system's theme, the console follows the system again. */
export function toggleTheme() {
  const next = theme.value === "dark" ? "light" : "dark";
  chosenTheme.value = next === systemTheme.value ? "" : next;
}

/** Chromium reports these zones by former names, under which people would not look for them. */
const RENAMED_ZONES: Record<string, string> = {
  "America/Godthab": "America/Nuuk",
  "Asia/Calcutta": "Asia/Kolkata",
  "Asia/Katmandu": "Asia/Kathmandu",
  "Asia/Rangoon": "Asia/Yangon",
  "Asia/Saigon": "Asia/Ho_Chi_Minh",
  "Europe/Kiev": "Europe/Kyiv",
};
const currentName = (zone: string) => RENAMED_ZONES[zone] ?? zone;

// A misconfigured system reports no zone, or a name that the server would refuse.
const systemZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
export const localZone = systemZone?.includes("/") && systemZone !== "Etc/Unknown" ? currentName(systemZone) : "UTC";
export const chosenZone = persistent("dwell.time-zone");
export const ZONES = [...new Set(["UTC", ...Intl.supportedValuesOf("timeZone").map(currentName).sort()])];
export const timeZone = computed(() => (ZONES.includes(chosenZone.value) ? chosenZone.value : localZone));
