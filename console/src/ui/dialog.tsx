import { signal } from "@preact/signals";
import type { LucideIcon } from "lucide-preact";
import type { ComponentChildren, RenderableProps, VNode } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { hasCode } from "../api/errors";
import { type IdempotencyHeader, useAction } from "../api/queries";
import { type FormValues, formValues, submitTo } from "../lib/forms";
import { ErrorNotice, Notice } from "./feedback";
import { dismissToast } from "./toast";

// Dialogs are rendered outside the page, because an action can remove the row that opened it.
const current = signal<VNode | null>(null);

export const DialogOutlet = () => current.value;

export function openDialog(dialog: VNode) {
  // The outcome of the previous action could be mistaken for that of the next.
  dismissToast();
  current.value = dialog;
}

export function closeDialog() {
  current.value = null;
}

/** Closes the dialog unless its request is pending, whose outcome the user would never see. */
export function closeIdleDialog() {
  if (!document.querySelector("dialog[closedby=none]")) closeDialog();
}

/** Ignores the second half of a double click, which would hit the button that replaced the intended one. */
function ignoreRepeatedClick(event: MouseEvent) {
  if (event.detail < 2) return;
  event.preventDefault();
  event.stopPropagation();
}

type Variant = "primary" | "danger";

interface DialogButtonProps {
  label: string;
  icon: LucideIcon;
  variant?: Variant;
  dialog: VNode;
}

export function DialogButton({ label, icon: Icon, variant, dialog }: DialogButtonProps) {
  return (
    <button type="button" class={variant} onClick={() => openDialog(dialog)}>
      <Icon />
      {label}
    </button>
  );
}

interface DialogProps {
  title: string;
  /** Keeps the dialog open, so that the user sees the outcome of a pending request. */
  busy?: boolean;
  closeLabel?: string;
  actions: ComponentChildren;
  onSubmit: (values: FormValues) => void;
  onInput?: (values: FormValues) => void;
}

/** A modal form. */
export function Dialog(props: RenderableProps<DialogProps>) {
  const { title, busy, closeLabel = "Cancel", actions, onSubmit, onInput, children } = props;
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    dialog?.addEventListener("close", closeDialog);
    return () => {
      dialog?.removeEventListener("close", closeDialog);
      // Unlike removing the element, closing it restores the focus.
      dialog?.close();
    };
  }, []);
  return (
    <dialog
      ref={element}
      aria-label={title}
      closedby={busy ? "none" : undefined}
      onCancel={(event) => (busy ? event.preventDefault() : closeDialog())}
    >
      <form class="stack" onSubmit={submitTo(onSubmit)} onInput={(event) => onInput?.(formValues(event.currentTarget))}>
        <h2>{title}</h2>
        {children}
        <footer class="row" onClickCapture={ignoreRepeatedClick}>
          <button type="button" disabled={busy} onClick={closeDialog}>
            {closeLabel}
          </button>
          {actions}
        </footer>
      </form>
    </dialog>
  );
}

interface ActionDialogProps extends Pick<DialogProps, "title" | "onInput"> {
  verb: string;
  variant?: Variant;
  run: (values: FormValues, header: IdempotencyHeader) => Promise<unknown>;
}

/** A dialog that makes one request, and closes if it succeeds. */
export function ActionDialog({
  verb,
  variant = "primary",
  run,
  children,
  ...rest
}: RenderableProps<ActionDialogProps>) {
  const { mutate, isPending, isInDoubt, error } = useAction(run);
  // Enter submits a long form while its end, where the error appears, is out of view.
  useLayoutEffect(() => {
    if (error) document.querySelector("dialog footer")?.scrollIntoView({ block: "nearest" });
  }, [error]);
  return (
    <Dialog
      {...rest}
      busy={isPending}
      onSubmit={(values) => mutate(values, { onSuccess: closeDialog })}
      actions={
        <button type="submit" class={variant} disabled={isPending}>
          {verb}
        </button>
      }
    >
      {children}
      {hasCode(error, "idempotency_key_reused") ? (
        <Notice tone="warning">Your changes were not applied. Submit again to send them as a separate request.</Notice>
      ) : (
        <ErrorNotice error={error} />
      )}
      {isInDoubt && !hasCode(error, "outcome_unknown") && (
        <Notice tone="warning">An earlier attempt may have taken effect.</Notice>
      )}
    </Dialog>
  );
}
