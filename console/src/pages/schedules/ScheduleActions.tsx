import { Pause, Pencil, Play, Trash2, Zap } from "lucide-preact";
import { useLocation } from "preact-iso/router";
import { api, write } from "../../api/client";
import type { Schedule, ScheduleDetails } from "../../api/schema";
import { href } from "../../lib/navigation";
import { ActionDialog, DialogButton } from "../../ui/dialog";
import { Permitted } from "../../ui/Permitted";
import { showToast } from "../../ui/toast";
import { ScheduleDialog } from "./ScheduleDialog";

export function ScheduleActions({ schedule }: { schedule: ScheduleDetails }) {
  const { route } = useLocation();
  const { name } = schedule;
  const request = { params: { path: { schedule: name } } };

  async function trigger() {
    const { outcome, error } = await write(api.POST("/api/v1/schedules/{schedule}/trigger", request));
    if (outcome === "stored") showToast("success", "The message was published.");
    else if (outcome) showToast("warning", `No message was published: ${error ?? outcome}.`);
    else showToast("warning", "The outcome is unknown. Check the destination queue.");
  }

  const triggerDialog = (
    <ActionDialog title="Trigger schedule" verb="Trigger" run={trigger}>
      <p>The schedule publishes its message now. Regular firings are not affected.</p>
    </ActionDialog>
  );
  return (
    <>
      <Permitted to="write" on={name}>
        <DialogButton label="Trigger" icon={Zap} dialog={triggerDialog} />
      </Permitted>
      <StopActions schedule={schedule} onDeleted={() => route(href("/schedules"))} />
      <Permitted to="configure" on={name}>
        {/* Saving a schedule without its content would erase that content. */}
        {!schedule.content_hidden && (
          <DialogButton label="Edit" icon={Pencil} variant="primary" dialog={<ScheduleDialog schedule={schedule} />} />
        )}
      </Permitted>
    </>
  );
}

/** The buttons that pause, resume and delete a schedule. */
export function StopActions({ schedule: { name, paused }, onDeleted }: { schedule: Schedule; onDeleted?: () => void }) {
  const request = { params: { path: { schedule: name } } };
  const verb = paused ? "Resume" : "Pause";
  const toggle = () => write(api.POST(`/api/v1/schedules/{schedule}/${paused ? "resume" : "pause"}`, request));

  async function remove() {
    await write(api.DELETE("/api/v1/schedules/{schedule}", request));
    showToast("success", "The schedule was deleted.");
    onDeleted?.();
  }

  const pauseDialog = (
    <ActionDialog title={`${verb} schedule`} verb={verb} run={toggle}>
      <p>{paused ? "The schedule starts firing again." : "The schedule does not fire until you resume it."}</p>
    </ActionDialog>
  );
  const deleteDialog = (
    <ActionDialog title="Delete schedule" verb="Delete" variant="danger" run={remove}>
      <p>
        <code>{name}</code> is deleted permanently. Messages that it has published are kept.
      </p>
    </ActionDialog>
  );
  return (
    <Permitted to="configure" on={name}>
      <DialogButton label={verb} icon={paused ? Play : Pause} dialog={pauseDialog} />
      <DialogButton label="Delete" icon={Trash2} variant="danger" dialog={deleteDialog} />
    </Permitted>
  );
}
