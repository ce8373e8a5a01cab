import { Scrollable } from "../../ui/layout";

export function StackTrace({ text, open }: { text: string; open?: boolean }) {
  return (
    <details open={open}>
      <summary>Stack trace</summary>
      <Scrollable>
        <pre>{text}</pre>
      </Scrollable>
    </details>
  );
}
