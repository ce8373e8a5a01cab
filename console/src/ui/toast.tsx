import { signal } from "@preact/signals";
import { X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { IconButton } from "./controls";
import { Notice, type Tone } from "./feedback";

const SUCCESS_VISIBLE_MS = 8000;

const current = signal<{ tone: Tone; content: ComponentChildren } | null>(null);
let timer: number | undefined;

/** Reports the outcome of an action. Only successes disappear automatically. */
export function showToast(tone: Tone, content: ComponentChildren) {
  dismissToast();
  current.value = { tone, content };
  if (tone === "success") timer = window.setTimeout(dismissToast, SUCCESS_VISIBLE_MS);
}

export function dismissToast() {
  clearTimeout(timer);
  current.value = null;
}

export function ToastOutlet() {
  const toast = current.value;
  return (
    <div class="toast" aria-live="polite">
      {toast && (
        <>
          <Notice tone={toast.tone}>{toast.content}</Notice>
          <IconButton icon={X} label="Dismiss" onClick={dismissToast} />
        </>
      )}
    </div>
  );
}
