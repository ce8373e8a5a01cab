import { Copy } from "lucide-preact";
import { IconButton } from "./controls";
import { showToast } from "./toast";

/** A button that copies `text`. It is omitted outside of secure contexts, which have no clipboard. */
export function CopyButton({ noun, text }: { noun: string; text: string }) {
  if (!navigator.clipboard) return null;
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => showToast("success", `The ${noun} was copied.`),
      () => showToast("warning", "The browser denied access to the clipboard."),
    );
  return <IconButton icon={Copy} label={`Copy ${noun}`} onClick={copy} />;
}
