import type { RenderableProps } from "preact";
import { api, read, session } from "../api/client";
import { SLOW_POLL_MS, useResource } from "../api/queries";
import type { Permissions } from "../api/schema";

const ALL: Permissions = { configure: true, write: true, publish: true, read: true, recall: true, browse: true };

/** Returns the user's permissions on a name or, without one, on anything. They are undefined while they load. */
export function usePermissions(name?: string): Permissions | undefined {
  const user = typeof session.value === "object" && session.value.user;
  const load = () => read(api.GET("/api/v1/permissions", { params: { query: { name: name || undefined } } }));
  const { data } = useResource(["permissions", user, name], load, { enabled: Boolean(user), pollMs: SLOW_POLL_MS });
  return user ? data : ALL;
}

/** Returns whether the user is an administrator, as everyone is if authentication is disabled. */
export const isAdministrator = () => typeof session.value === "object" && session.value.administrator;

/** Hides actions that the server would deny. */
export function Permitted({ to, on, children }: RenderableProps<{ to: keyof Permissions; on?: string }>) {
  return <>{usePermissions(on)?.[to] && children}</>;
}
