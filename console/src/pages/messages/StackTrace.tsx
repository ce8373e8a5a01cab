import { Scrollable } from "../../ui/layout";

export function StackTrace({ text }: { text: string }) {
  return (
    <details>
      <summary>Stack trace</summary>
      <Scrollable>
        <pre>{text}</pre>
      </Scrollable>
    </details>
  );
}
