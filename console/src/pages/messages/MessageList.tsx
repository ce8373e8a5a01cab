import { useResource } from "../../api/queries";
import { listMessages, PAGE_SIZE } from "../../api/resources";
import { useParams } from "../../lib/navigation";
import { Empty, Loaded } from "../../ui/feedback";
import { Pager } from "../../ui/table";
import { MessageTable } from "./MessageTable";
import type { Search } from "./search";

/** A page of messages. It is not polled, so that rows do not move while the user reads them. */
export function MessageList({ queue, search }: { queue: string; search: Search }) {
  const query = { ...search, with_previews: true, page_size: PAGE_SIZE, page_token: useParams().params.page };
  const resource = useResource(["messages", queue, query], () => listMessages(queue, query));
  const next = resource.data?.next_page_token;
  const empty = next ? (
    <Empty title="No matches so far">The search continues on the next page.</Empty>
  ) : (
    <Empty title={`No ${query.page_token ? "more " : ""}${search.state} messages match`} />
  );
  return (
    <>
      <Loaded resource={resource}>
        {({ messages }) => <MessageTable messages={messages} queue={queue} state={search.state} empty={empty} />}
      </Loaded>
      <Pager next={next} />
    </>
  );
}
