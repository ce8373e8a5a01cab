import type { QueueUpdated } from "../../api/schema";
import { ServerText } from "../../ui/feedback";
import { showToast } from "../../ui/toast";

/** Reports that a queue's settings were saved. A warning or a new signing secret stays until it is dismissed. */
export function showSaved(text: string, { warnings, push_secret }: QueueUpdated) {
  const content = (
    <>
      <p>{text}</p>
      {warnings.map((warning) => (
        <p key={warning}>
          <ServerText text={warning} />
        </p>
      ))}
      {push_secret && (
        <p>
          Store the signing secret now, because it is not shown again: <code>{push_secret}</code>
        </p>
      )}
    </>
  );
  showToast(push_secret || warnings.length > 0 ? "warning" : "success", content);
}
