//! Identifies the user of a request, and charges the response to that user's memory limit.

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use dwell_transport::Remote;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use http_body::Body as _;

use crate::backend::Account;
use crate::caller::Caller;
use crate::extract::SMALL_BYTES;
use crate::problem::{ErrorCode, Problem, Result};
use crate::sessions;
use crate::state::{App, AppState};
use crate::transit::LeasesInTransit;

/// Middleware that adds a [`Caller`] to the request, and the secret of its session if it has one.
pub async fn require(
    State(app): State<AppState>,
    Extension(client): Extension<Remote>,
    request: Request,
    next: Next,
) -> Response {
    // A `Basic` challenge would make a browser show its own login dialog, and then send the password unprompted.
    let is_browser = request.headers().contains_key("sec-fetch-site");
    let mut response = run(&app, client, is_browser, request, next).await.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        let challenge = if is_browser { r#"Bearer realm="dwell""# } else { r#"Basic realm="dwell", charset="UTF-8""# };
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}

async fn run(app: &App, mut client: Remote, is_browser: bool, mut request: Request, next: Next) -> Result<Response> {
    let credentials = request.headers().get(AUTHORIZATION).cloned();
    let is_read = request.method().is_safe();
    let method = request.method();
    let headers = request.headers();
    let session = if credentials.is_none() { sessions::resume(app, method, headers, &client).await? } else { None };
    if let Some(secret) = session {
        client.session_id = Some(secret.id());
        request.extensions_mut().insert(secret);
    }
    let is_anonymous = credentials.is_none() && client.session_id.is_none() && client.certificate.is_none();
    if is_anonymous && is_browser && is_read && app.backend.sessions().is_some() {
        // This is how the console learns that it must show the login page, so it does not count as a failed login.
        return Err(Problem::new(ErrorCode::Unauthenticated, "there is no open session; log in"));
    }
    let account = app.backend.authenticate(client, credentials.clone()).await?;
    request.extensions_mut().insert(Caller::new(account.clone(), credentials));
    let metered = meter(&*account, next.run(request).await).await;
    metered.map_err(|problem| if is_read { problem } else { Problem::outcome_unknown(&problem.detail) })
}

/// Reserves memory for a response until the client has read it. Streams are produced on demand, and need none.
async fn meter(account: &dyn Account, response: Response) -> Result<Response> {
    let bytes = response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let Some(bytes) = bytes.filter(|bytes| *bytes > SMALL_BYTES) else { return Ok(response) };
    let memory = account.reserve_response(bytes)?;
    let (mut head, body) = response.into_parts();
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
