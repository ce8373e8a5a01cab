import { useMutation } from "@tanstack/preact-query";
import { useEffect, useState } from "preact/hooks";
import { continueSignOn, startSignOn, takeSignOnFailure } from "../api/singleSignOn";
import { ErrorNotice } from "../ui/feedback";

/** The button that starts a single sign-on, and the reason why the last one failed. */
export function SignOnButton({ consoleUrl }: { consoleUrl: string }) {
  const [failure] = useState(takeSignOnFailure);
  const { mutate, error, isIdle, isPending } = useMutation({ mutationFn: startSignOn });
  return (
    <>
      <ErrorNotice error={isIdle ? failure : error} />
      <button type="button" class="primary" disabled={isPending} onClick={() => mutate(consoleUrl)}>
        Log in with single sign-on
      </button>
      <p class="divider">or use a local account</p>
    </>
  );
}

/** The page that is shown on the way to and from the identity provider. */
export function SignOnPage() {
  useEffect(() => void continueSignOn(), []);
  return (
    <main class="login">
      <p role="status">Logging in…</p>
    </main>
  );
}
