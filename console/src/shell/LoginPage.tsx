import { useMutation } from "@tanstack/preact-query";
import { useState } from "preact/hooks";
import { clusterApi, type NoSession, read, session } from "../api/client";
import { useResource } from "../api/queries";
import type { Credentials } from "../api/schema";
import { submitTo } from "../lib/forms";
import { Field } from "../ui/controls";
import { ErrorNotice, Notice } from "../ui/feedback";
import { Page } from "../ui/layout";
import { SignOnButton } from "./SignOn";

async function logIn(body: Credentials) {
  session.value = await read(clusterApi.POST("/api/v1/session", { body }));
}

export function LoginPage({ reason }: { reason: NoSession }) {
  const [usesToken, setUsesToken] = useState(false);
  const { mutate, error, isPending } = useMutation({ mutationFn: logIn });
  const consoleUrl = useResource(["sso"], () => read(clusterApi.GET("/api/v1/session/sso"))).data?.console_url;
  return (
    <main class="login">
      <form class="card stack" onSubmit={submitTo(mutate)}>
        <img src="/favicon.svg" alt="" width={40} height={40} />
        <Page
          title="Log in"
          subtitle={consoleUrl ? "Use your organization’s account." : "Use your Dwell account on this cluster."}
        >
          {reason === "expired" && <Notice tone="info">Your session has expired. Log in again to continue.</Notice>}
          {reason === "logout_unconfirmed" && (
            <Notice tone="warning">
              This browser is logged out, but the cluster did not confirm it. If the session may have been copied, ask
              an administrator to end it.
            </Notice>
          )}
          {consoleUrl && <SignOnButton consoleUrl={consoleUrl} />}
          {usesToken ? (
            <Field label="Token" hint="A JSON Web Token from your identity provider.">
              <input name="token" type="password" autocomplete="off" required />
            </Field>
          ) : (
            <>
              <Field label="User name">
                <input name="user" autocomplete="username" required />
              </Field>
              <Field label="Password">
                <input name="password" type="password" autocomplete="current-password" required />
              </Field>
            </>
          )}
          <ErrorNotice error={error} />
          <button type="submit" class={consoleUrl ? undefined : "primary"} disabled={isPending}>
            Log in
          </button>
          <button type="button" onClick={() => setUsesToken(!usesToken)}>
            Use a {usesToken ? "password" : "token"} instead
          </button>
        </Page>
      </form>
    </main>
  );
}
