import { listCalendars } from "./resources";
import type { Calendar } from "./schema";

const PAGE_SIZE = 1000;

/** Returns the calendars whose dates are running out. Stops once it has found `count`. */
export async function listExpiringCalendars(count: number): Promise<Calendar[]> {
  const found: Calendar[] = [];
  let page_token: string | undefined;
  do {
    const page = await listCalendars({ page_size: PAGE_SIZE, page_token });
    found.push(...page.calendars.filter(({ warnings }) => warnings.length > 0));
    page_token = page.next_page_token ?? undefined;
  } while (page_token && found.length < count);
  return found;
}
