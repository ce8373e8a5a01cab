import "uplot/dist/uPlot.min.css";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/controls.css";
import "./styles/content.css";
import "./styles/messages.css";
import "./styles/timeline.css";
import "./styles/queues.css";

import { QueryClientProvider } from "@tanstack/preact-query";
import { render } from "preact";
import { LocationProvider } from "preact-iso/router";
import { queryClient } from "./api/queries";
import { isSigningOn } from "./api/singleSignOn";
import { App } from "./shell/App";
import { SignOnPage } from "./shell/SignOn";

render(
  <QueryClientProvider client={queryClient}>
    <LocationProvider>{isSigningOn ? <SignOnPage /> : <App />}</LocationProvider>
  </QueryClientProvider>,
  document.body,
);
