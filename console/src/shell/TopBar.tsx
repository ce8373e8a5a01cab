import { LogOut, Moon, Sun } from "lucide-preact";
import { clusterApi, session } from "../api/client";
import { isStale, SLOW_POLL_MS, useResource } from "../api/queries";
import { getCluster, listNamespaces } from "../api/resources";
import { href, namespace } from "../lib/navigation";
import { chosenZone, localZone, theme, toggleTheme, ZONES } from "../lib/preferences";
import { HealthBadge } from "../pages/cluster/HealthBadge";
import { IconButton, Select } from "../ui/controls";
import { Badge } from "../ui/feedback";
import { showToast } from "../ui/toast";

const NAMESPACES_MAX = 1000;
const ZONE_OPTIONS = { "": `Local time (${localZone})`, ...Object.fromEntries(ZONES.map((zone) => [zone, zone])) };

async function logOut() {
  const result = await clusterApi.DELETE("/api/v1/session").catch(() => null);
  if (result?.response.ok) {
    // The Back button can restore this document, so it must not keep the user's data.
    session.value = "missing";
    location.assign("/");
  } else if (result?.error?.code === "outcome_unknown") {
    session.value = "logout_unconfirmed";
  } else {
    showToast("warning", "The logout failed, so you may still be logged in. Reload the page and try again.");
  }
}

export function TopBar({ user, section }: { user?: string | null; section: string }) {
  const cluster = useResource(["cluster"], getCluster, { pollMs: SLOW_POLL_MS, backOff: false });
  const health = cluster.error ? "unavailable" : cluster.data?.health;
  const { data } = useResource(["namespace-names"], () => listNamespaces({ page_size: NAMESPACES_MAX }), {
    pollMs: SLOW_POLL_MS,
  });
  const namespaces = data?.namespaces ?? [];
  const isDark = theme.value === "dark";
  return (
    <header class="topbar row spread">
      <NamespaceSwitcher section={section} known={namespaces.map(({ name }) => name)} />
      <div class="row">
        {namespaces.some(({ has_unhealthy_outbox }) => has_unhealthy_outbox) && (
          <a href={href("/")}>
            <Badge tone="danger">Outbox problem</Badge>
          </a>
        )}
        {health && !(health === "healthy" && isStale.value) && (
          <a href={href("/cluster")} title="Cluster health">
            <span class="muted">Cluster</span> <HealthBadge health={health} />
          </a>
        )}
        <Select
          aria-label="Show times in"
          options={ZONE_OPTIONS}
          value={chosenZone.value}
          onChange={(event) => {
            chosenZone.value = event.currentTarget.value;
          }}
        />
        <IconButton icon={isDark ? Sun : Moon} label={`Use ${isDark ? "light" : "dark"} theme`} onClick={toggleTheme} />
        {user && (
          <>
            <strong>{user}</strong>
            <IconButton icon={LogOut} label="Log out" onClick={logOut} />
          </>
        )}
      </div>
    </header>
  );
}

function NamespaceSwitcher({ section, known }: { section: string; known: string[] }) {
  const names = new Set(known).add(namespace);
  function open(select: HTMLSelectElement) {
    location.assign(href(section, { namespace: select.value }));
    // The Back button can restore this document, which still shows the current namespace.
    select.value = namespace;
  }
  return (
    <label class="row">
      <span class="muted">Namespace</span>
      <select value={namespace} onChange={(event) => open(event.currentTarget)}>
        {[...names].map((name) => (
          <option key={name} value={name}>
            {name}
          </option>
        ))}
      </select>
    </label>
  );
}
