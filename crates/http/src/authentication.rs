//! Identifies the user of a request, and charges the response to that user's memory limit.

use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use cookie::{Cookie, SameSite};
use dwell_transport::Remote;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body::Body as _;
use tonic::Code;

use crate::backend::Account;
use crate::browser_policy::authority;
use crate::caller::Caller;
use crate::extract::SMALL_BYTES;
use crate::problem::{ErrorCode, Problem, Result};
use crate::sessions::Session;
use crate::state::{App, AppState};
use crate::transit::LeasesInTransit;

const CSRF_HEADER: &str = "x-csrf-token";

/// Middleware that adds a [`Caller`] to the request, and its [`Session`] if it has one.
pub async fn require(
    State(app): State<AppState>,
    Extension(client): Extension<Remote>,
    request: Request,
    next: Next,
) -> Response {
    // A `Basic` challenge would make a browser show its own login dialog, and then send the password unprompted.
    let is_browser = request.headers().contains_key("sec-fetch-site");
    let mut response = run(&app, client, request, next).await.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        let challenge = if is_browser { r#"Bearer realm="dwell""# } else { r#"Basic realm="dwell", charset="UTF-8""# };
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}

async fn run(app: &App, mut client: Remote, mut request: Request, next: Next) -> Result<Response> {
    let (mut credentials, is_read) = (request.headers().get(AUTHORIZATION).cloned(), request.method().is_safe());
    let session = find_session(app, request.headers()).filter(|_| credentials.is_none());
    if let Some(session) = &session {
        if !is_read && !request.headers().get(CSRF_HEADER).is_some_and(|it| session.has_csrf_token(it.as_bytes())) {
            let detail = "the `X-CSRF-Token` header must contain the session's `csrf_token`; reload the page";
            return Err(Problem::new(ErrorCode::CrossOrigin, detail));
        }
        credentials = Some(session.credentials.clone());
        client.verified_password = session.verified_password.clone();
        request.extensions_mut().insert(session.clone());
    }
    let account = app.backend.authenticate(client, credentials.clone()).await.inspect_err(|status| {
        if let Some(session) = session.filter(|_| status.code() == Code::Unauthenticated) {
            app.sessions.close(&session);
        }
    })?;
    request.extensions_mut().insert(Caller::new(account.clone(), credentials));
    let metered = meter(&*account, next.run(request).await).await;
    metered.map_err(|problem| if is_read { problem } else { Problem::outcome_unknown(&problem.detail) })
}

/// Reserves memory for a response until the client has read it. Streams are produced on demand, and need none.
async fn meter(account: &dyn Account, response: Response) -> Result<Response> {
    let bytes = response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let Some(bytes) = bytes.filter(|bytes| *bytes > SMALL_BYTES) else { return Ok(response) };
    let (memory, (mut head, body)) = (account.reserve_response(bytes)?, response.into_parts());
    let data =
        axum::body::to_bytes(body, bytes).await.map_err(|it| Problem::new(ErrorCode::Internal, it.to_string()))?;
    let data = dwell_pools::guarded(data, memory);
    head.headers.insert(CONTENT_LENGTH, bytes.into());
    let body = match head.extensions.remove::<LeasesInTransit>() {
        Some(leases) => leases.body(data),
        None => Body::from(data),
    };
    Ok(Response::from_parts(head, body))
}

/// Returns the open session that a request's cookie identifies.
pub fn find_session(app: &App, headers: &HeaderMap) -> Option<Session> {
    let expected = session_cookie(app, headers, "");
    let lines = headers.get_all(COOKIE).into_iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    let mut cookies = lines.flat_map(Cookie::split_parse).flatten().filter(|cookie| cookie.name() == expected.name());
    cookies.find_map(|cookie| app.sessions.find(cookie.value(), Instant::now()))
}

/// Returns the cookie for a session. Its name includes the port, because the nodes on one host share their cookies.
pub fn session_cookie(app: &App, headers: &HeaderMap, id: &str) -> Cookie<'static> {
    let port = authority(headers).and_then(|host| host.port_u16()).map(|port| format!("-{port}")).unwrap_or_default();
    // Browsers do not let a sibling domain set a cookie with this prefix, and require the root path for it.
    let (prefix, path) = if app.options.uses_tls { ("__Host-", "/") } else { ("", "/api/v1") };
    let cookie = Cookie::build((format!("{prefix}dwell-session{port}"), id.to_owned()));
    cookie.path(path).http_only(true).secure(app.options.uses_tls).same_site(SameSite::Strict).build()
}
