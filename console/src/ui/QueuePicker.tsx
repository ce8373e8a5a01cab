import type { InputHTMLAttributes } from "preact";
import { useId, useLayoutEffect, useState } from "preact/hooks";
import { useResource } from "../api/queries";
import { listQueues } from "../api/resources";
import { useDebounced } from "../lib/forms";

const SUGGESTIONS_MAX = 20;

interface Props extends Pick<InputHTMLAttributes, "id" | "name" | "placeholder" | "required" | "aria-label"> {
  queue?: string;
  /** Called when the user picks a suggestion, presses Enter or leaves the input. */
  onPick?: (queue: string) => void;
}

/** An input for a queue name. The server searches for suggestions, because there can be many thousands of queues. */
export function QueuePicker({ queue = "", onPick, ...attributes }: Props) {
  const listId = useId();
  const [text, setText] = useState(queue);
  const [isFocused, setFocused] = useState(false);
  useLayoutEffect(() => setText(queue), [queue]);

  const query = { name_contains: useDebounced(text), page_size: SUGGESTIONS_MAX };
  const { data } = useResource(["queues", query], () => listQueues(query), { enabled: isFocused, keepPrevious: true });
  return (
    <>
      <input
        {...attributes}
        list={listId}
        autocomplete="off"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
        onChange={(event) => onPick?.(event.currentTarget.value)}
        onFocus={() => setFocused(true)}
        onBlur={() => setFocused(false)}
      />
      <datalist id={listId}>
        {data?.queues.map(({ name }) => (
          <option key={name} value={name} />
        ))}
      </datalist>
    </>
  );
}
