import { useErrorBoundary } from "preact/hooks";
import { Route, Router } from "preact-iso/router";
import { clusterApi, read, session } from "../api/client";
import { nullIf } from "../api/errors";
import { useResource } from "../api/queries";
import { href } from "../lib/navigation";
import { CalendarPage } from "../pages/calendars/CalendarPage";
import { CalendarsPage } from "../pages/calendars/CalendarsPage";
import { ClusterPage } from "../pages/cluster/ClusterPage";
import { ConnectionsPage } from "../pages/connections/ConnectionsPage";
import { ExchangePage } from "../pages/exchanges/ExchangePage";
import { ExchangesPage } from "../pages/exchanges/ExchangesPage";
import { FailedPage } from "../pages/failed/FailedPage";
import { FinishedPage } from "../pages/messages/FinishedPage";
import { MessagePage } from "../pages/messages/MessagePage";
import { MessagesPage } from "../pages/messages/MessagesPage";
import { QueuePage } from "../pages/queues/QueuePage";
import { QueuesPage } from "../pages/queues/QueuesPage";
import { RetryingPage } from "../pages/retrying/RetryingPage";
import { SchedulePage } from "../pages/schedules/SchedulePage";
import { SchedulesPage } from "../pages/schedules/SchedulesPage";
import { TimelinePage } from "../pages/timeline/TimelinePage";
import { closeIdleDialog } from "../ui/dialog";
import { Empty, ErrorNotice, Loaded } from "../ui/feedback";
import { Page } from "../ui/layout";
import { LoginPage } from "./LoginPage";
import { Shell } from "./Shell";

async function restoreSession() {
  const identity = await read(clusterApi.GET("/api/v1/session")).catch(nullIf("unauthenticated"));
  if (identity) session.value = identity;
  return identity;
}

export function App() {
  const identity = session.value;
  const restored = useResource(["session"], restoreSession, { enabled: identity === "missing" });
  if (typeof identity === "object")
    return (
      <Shell user={identity.user}>
        <Routes />
      </Shell>
    );
  return <Loaded resource={restored}>{() => <LoginPage reason={identity} />}</Loaded>;
}

function Routes() {
  const [error] = useErrorBoundary((error) => reportError(error));
  if (error) {
    return (
      <Page title="This page cannot be shown">
        <ErrorNotice error={error} />
        <a href={href("/")} target="_top">
          Reload the console
        </a>
      </Page>
    );
  }
  return (
    <Router onRouteChange={enterPage}>
      <Route path="/" component={TimelinePage} />
      <Route path="/messages" component={MessagesPage} />
      <Route path="/messages/:queue/:sequence" component={MessagePage} />
      <Route path="/queues" component={QueuesPage} />
      <Route path="/queues/:name" component={QueuePage} />
      <Route path="/queues/:queue/finished" component={FinishedPage} />
      <Route path="/retrying" component={RetryingPage} />
      <Route path="/failed" component={FailedPage} />
      <Route path="/schedules" component={SchedulesPage} />
      <Route path="/schedules/:name" component={SchedulePage} />
      <Route path="/calendars" component={CalendarsPage} />
      <Route path="/calendars/:name" component={CalendarPage} />
      <Route path="/exchanges" component={ExchangesPage} />
      <Route path="/exchanges/:name" component={ExchangePage} />
      <Route path="/connections" component={ConnectionsPage} />
      <Route path="/cluster" component={ClusterPage} />
      <Route default component={NotFoundPage} />
    </Router>
  );
}

/** Moves the focus to the new page, because the link that had it may be gone. */
function enterPage() {
  closeIdleDialog();
  document.querySelector("main")?.focus({ preventScroll: true });
}

function NotFoundPage() {
  return (
    <Page title="Page not found">
      <Empty title="There is no page at this address">
        <a href={href("/")}>Go to the timeline</a>
      </Empty>
    </Page>
  );
}
