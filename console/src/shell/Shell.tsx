import {
  CalendarClock,
  CalendarDays,
  ChartColumn,
  Layers,
  Mail,
  MailX,
  Menu,
  Plug,
  RotateCcw,
  Server,
  Split,
} from "lucide-preact";
import type { RenderableProps } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { useLocation } from "preact-iso/router";
import { isStale } from "../api/queries";
import { href } from "../lib/navigation";
import { closeDialog, DialogOutlet } from "../ui/dialog";
import { Notice } from "../ui/feedback";
import { isAdministrator } from "../ui/Permitted";
import { dismissToast, ToastOutlet } from "../ui/toast";
import { PauseBanner } from "./PauseBanner";
import { TopBar } from "./TopBar";

const SECTIONS = [
  { path: "/", title: "Timeline", Icon: ChartColumn },
  { path: "/messages", title: "Messages", Icon: Mail },
  { path: "/queues", title: "Queues", Icon: Layers },
  { path: "/retrying", title: "Retrying", Icon: RotateCcw },
  { path: "/failed", title: "Failed jobs", Icon: MailX },
  { path: "/schedules", title: "Schedules", Icon: CalendarClock },
  { path: "/calendars", title: "Calendars", Icon: CalendarDays },
  { path: "/exchanges", title: "Exchanges", Icon: Split },
  { path: "/connections", title: "Connections", Icon: Plug, isRestricted: true },
  { path: "/cluster", title: "Cluster", Icon: Server },
];

export function Shell({ user, children }: RenderableProps<{ user?: string | null }>) {
  const section = `/${useLocation().path.split("/")[1]}`;
  const [isMenuOpen, setMenuOpen] = useState(false);
  // The next user to log in must not see this user's dialog or toast.
  useLayoutEffect(
    () => () => {
      closeDialog();
      dismissToast();
    },
    [],
  );
  return (
    <div class="shell" data-menu={isMenuOpen ? "open" : "closed"}>
      <nav class="sidebar" aria-label="Main">
        <a class="skip-link" href="#content">
          Skip to content
        </a>
        <div class="brand">
          <img src="/favicon.svg" alt="" width={26} height={26} />
          Dwell
          <button type="button" aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
            <Menu />
            Menu
          </button>
        </div>
        {SECTIONS.filter(({ isRestricted }) => !isRestricted || isAdministrator()).map(({ path, title, Icon }) => (
          <a key={path} href={href(path)} aria-current={path === section && "page"} onClick={() => setMenuOpen(false)}>
            <Icon />
            {title}
          </a>
        ))}
      </nav>
      <TopBar user={user} section={section} />
      <main id="content" class="stack" tabIndex={-1}>
        {isStale.value && (
          <Notice tone="warning">
            <strong>The cluster is not responding.</strong> This page shows earlier data, and will update automatically.
          </Notice>
        )}
        <PauseBanner />
        {children}
      </main>
      <DialogOutlet />
      <ToastOutlet />
    </div>
  );
}
