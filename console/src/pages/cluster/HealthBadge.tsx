import type { Health } from "../../api/schema";
import { humanize } from "../../lib/format";
import { Badge, type Tone } from "../../ui/feedback";

const TONES: Record<Health, Tone> = { healthy: "success", degraded: "warning", unavailable: "danger" };

export function HealthBadge({ health }: { health: Health }) {
  return <Badge tone={TONES[health]}>{humanize(health)}</Badge>;
}
