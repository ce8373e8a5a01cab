/** Loading the page counts as input. */
let hasNewInput = true;

function recordInput() {
  hasNewInput = true;
}

for (const type of ["click", "keydown", "touchstart", "wheel", "popstate"]) {
  addEventListener(type, recordInput, { capture: true, passive: true });
}

/** Marks a request unless the user has done something since the last one, so that an unattended session expires. */
export function markIfBackground(request: Request) {
  if (!hasNewInput) request.headers.set("X-Dwell-Background", "true");
  hasNewInput = false;
}
