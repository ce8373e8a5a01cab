//! The cookie and the headers of a console session.

use cookie::{Cookie, SameSite};
use dwell_transport::Remote;
use http::header::COOKIE;
use http::{HeaderMap, Method};

use crate::problem::{ErrorCode, Problem, Result};
use crate::session_store::{Proof, SessionSecret};
use crate::state::App;

const CSRF_HEADER: &str = "x-csrf-token";
/// The header of a request that no person caused, and that must not keep the session open.
const BACKGROUND_HEADER: &str = "x-dwell-background";

/// Opens a session, and ends the browser's previous one. Returns `None` if authentication is disabled.
pub async fn open(app: &App, headers: &HeaderMap, client: Remote, proof: Proof) -> Result<Option<SessionSecret>> {
    let Some(store) = app.backend.sessions() else { return Ok(None) };
    let secret = store.open(&client, proof).await?;
    // A login must also work without a quorum. The node keeps trying to end the previous session.
    let _ = end(app, headers, &client).await;
    Ok(Some(secret))
}

/// Returns the open session that a request's cookie identifies, and records the activity.
///
/// # Errors
/// Fails if the request can change something, and lacks the session's CSRF token.
pub async fn resume(app: &App, method: &Method, headers: &HeaderMap, client: &Remote) -> Result<Option<SessionSecret>> {
    let (Some(store), Some(secret)) = (app.backend.sessions(), secret_of(app, headers)) else { return Ok(None) };
    let id = secret.id();
    if !store.is_open(&id).await {
        return Ok(None);
    }
    if !method.is_safe() && !headers.get(CSRF_HEADER).is_some_and(|token| secret.has_csrf_token(token.as_bytes())) {
        store.audit_csrf_refusal(client, &id);
        let detail = "the `X-CSRF-Token` header must contain the session's `csrf_token`; reload the page";
        return Err(Problem::new(ErrorCode::CrossOrigin, detail));
    }
    if !headers.contains_key(BACKGROUND_HEADER) {
        store.touch(&id);
    }
    Ok(Some(secret))
}

/// Ends the session that a request's cookie identifies, if any.
pub async fn end(app: &App, headers: &HeaderMap, client: &Remote) -> Result<()> {
    let (Some(store), Some(secret)) = (app.backend.sessions(), secret_of(app, headers)) else { return Ok(()) };
    store.end(client, &secret.id()).await.map_err(Problem::of_write)
}

/// Returns the cookie for a session. Its name includes the cluster's ID, because all ports of a host share their cookies.
pub fn cookie(app: &App, secret: &SessionSecret) -> Cookie<'static> {
    let cluster_id = app.backend.sessions().map_or(0, |store| store.cluster_id());
    // Browsers do not let a sibling domain set a cookie with this prefix, and require the root path for it.
    let (prefix, path) = if app.options.uses_tls { ("__Host-", "/") } else { ("", "/api/v1") };
    let cookie = Cookie::build((format!("{prefix}dwell-session-{cluster_id:x}"), secret.0.clone()));
    cookie.path(path).http_only(true).secure(app.options.uses_tls).same_site(SameSite::Strict).build()
}

/// Returns the cookie that makes a browser forget its session.
pub fn removal_cookie(app: &App) -> Cookie<'static> {
    let mut removal = cookie(app, &SessionSecret(String::new()));
    removal.make_removal();
    removal
}

fn secret_of(app: &App, headers: &HeaderMap) -> Option<SessionSecret> {
    let expected = cookie(app, &SessionSecret(String::new()));
    let lines = headers.get_all(COOKIE).into_iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    let found = lines.flat_map(Cookie::split_parse).flatten().find(|cookie| cookie.name() == expected.name())?;
    Some(SessionSecret(found.value().to_owned()))
}
