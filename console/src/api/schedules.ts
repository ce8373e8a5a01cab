import { listSchedules } from "./resources";
import type { Schedule } from "./schema";

const PAGE_SIZE = 1000;

/** Returns the schedules that cannot fire. Stops once it has found `count`. */
export async function listStoppedSchedules(count: number): Promise<Schedule[]> {
  const found: Schedule[] = [];
  let page_token: string | undefined;
  do {
    const page = await listSchedules({ page_size: PAGE_SIZE, page_token });
    found.push(...page.schedules.filter(({ warnings }) => warnings.length > 0));
    page_token = page.next_page_token ?? undefined;
  } while (page_token && found.length < count);
  return found;
}
