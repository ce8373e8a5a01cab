import { useState } from "preact/hooks";
import type { NewMessage } from "../../api/schema";
import { formatCount } from "../../lib/format";
import { indentJson, isJson } from "../../lib/json";
import { CopyButton } from "../../ui/CopyButton";
import { Notice } from "../../ui/feedback";
import { Card, Properties, Scrollable } from "../../ui/layout";

const CHARACTERS_MAX = 100_000;

/** The body and headers of a message. */
export function Content({ message }: { message: Pick<NewMessage, "body" | "encoding" | "content_type" | "headers"> }) {
  const [isRaw, setRaw] = useState(false);
  const body = message.body ?? "";
  const headers = message.headers ?? {};
  const isBinary = message.encoding === "base64";
  const isTruncated = body.length > CHARACTERS_MAX;
  const canIndent = !isBinary && !isTruncated && isJson(body);
  const text = canIndent && !isRaw ? indentJson(body) : body.slice(0, CHARACTERS_MAX);
  return (
    <>
      <Card
        title="Body"
        subtitle={[message.content_type, isBinary && "Binary data, shown as Base64"].filter(Boolean).join(" · ")}
        actions={
          <>
            {canIndent && (
              <button type="button" onClick={() => setRaw(!isRaw)}>
                Show {isRaw ? "formatted" : "raw"}
              </button>
            )}
            {body && <CopyButton noun="body" text={body} />}
          </>
        }
      >
        {isTruncated && (
          <Notice tone="info">
            Showing the first {formatCount(CHARACTERS_MAX)} of {formatCount(body.length)} characters.
          </Notice>
        )}
        {body ? (
          <Scrollable>
            <pre>{text}</pre>
          </Scrollable>
        ) : (
          <p class="muted">The body is empty.</p>
        )}
      </Card>
      <Card title="Headers">
        {Object.keys(headers).length ? <Properties values={headers} /> : <p class="muted">There are no headers.</p>}
      </Card>
    </>
  );
}
