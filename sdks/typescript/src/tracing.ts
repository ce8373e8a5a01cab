// OpenTelemetry context propagation through message headers. It has no effect until the application registers an SDK.

import { context, propagation, ROOT_CONTEXT } from "@opentelemetry/api";

/** Adds the active context to `headers`, unless the application has supplied its own. */
export function injectContext(headers: Record<string, string>): void {
  if (!("traceparent" in headers)) propagation.inject(context.active(), headers);
}

/** Runs `callback` in the publisher's context. It never inherits the context in which the consumer was started. */
export function withPublisherContext<T>(headers: Readonly<Record<string, string>>, callback: () => T): T {
  return context.with(propagation.extract(ROOT_CONTEXT, headers), callback);
}
