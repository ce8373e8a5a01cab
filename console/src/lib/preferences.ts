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

export const localZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
export const chosenZone = persistent("dwell.time-zone");
export const usesUtc = computed(() => chosenZone.value === "UTC");
export const timeZone = computed(() => (usesUtc.value ? "UTC" : localZone));
