import { Play } from "lucide-preact";
import { api, read, write } from "../api/client";
import { SLOW_POLL_MS, useResource } from "../api/queries";
import type { PauseStatus } from "../api/schema";
import { plural } from "../lib/format";
import { namespace } from "../lib/navigation";
import { ActionDialog, DialogButton } from "../ui/dialog";
import { Notice } from "../ui/feedback";
import { isAdministrator } from "../ui/Permitted";
import { Time } from "../ui/time";
import { showToast } from "../ui/toast";

async function resume() {
  await write(api.POST("/api/v1/resume"));
  showToast("success", "The namespace is running.");
}

function Overdue({ pause }: { pause: PauseStatus }) {
  return (
    <>
      Overdue: {plural(pause.messages_due, "message")} and {plural(pause.schedules_due, "schedule")}.
      {pause.messages_expiring > 0 && ` ${plural(pause.messages_expiring, "message")} will expire on resume.`}
      {!pause.exact && " Not all messages were counted."}
    </>
  );
}

/** Explains why a restored namespace delivers nothing, and lets an administrator resume it. */
export function PauseBanner() {
  const pause = useResource(["pause"], () => read(api.GET("/api/v1/pause")), { pollMs: SLOW_POLL_MS }).data?.pause;
  if (!pause) return null;
  const dialog = (
    <ActionDialog title={`Resume namespace ${namespace}`} verb="Resume" variant="danger" run={resume}>
      <p>
        Restored messages that were acknowledged or recalled after <Time at={pause.recovery_point} /> will be delivered,
        unless you recall them first. This cannot be undone.
      </p>
      <p>
        <Overdue pause={pause} />
      </p>
    </ActionDialog>
  );
  return (
    <Notice tone="warning">
      <div class="row">
        <p>
          <strong>This namespace is paused after a restore.</strong> It delivers and fires nothing. Its data is from{" "}
          <Time at={pause.recovery_point} />. <Overdue pause={pause} />
        </p>
        {isAdministrator() && <DialogButton label="Resume namespace" icon={Play} dialog={dialog} />}
      </div>
    </Notice>
  );
}
