/** The options of a request whose response has one line of JSON per update. */
export const STREAMED = { headers: { Accept: "application/x-ndjson" }, parseAs: "stream" } as const;

/** Yields the updates that arrive in full before a stream ends or fails. */
export async function* updates<T>(stream?: ReadableStream<BufferSource> | null): AsyncGenerator<T> {
  const reader = stream?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (true) {
    const chunk = await reader?.read().catch(() => null);
    if (!chunk || chunk.done) return;
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    yield* lines.map((line) => JSON.parse(line));
  }
}
