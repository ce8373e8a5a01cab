//! Logging in and out of the web console.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_transport::Remote;
use http::header::SET_COOKIE;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::backend::Account;
use crate::caller::Caller;
use crate::extract::{Json, JsonBody};
use crate::problem::{Problem, Result};
use crate::session_store::{Proof, SessionSecret};
use crate::sessions;
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_session))
}

/// Returns the routes that do their own authentication.
pub fn login_route() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(log_in, log_out)).merge(super::sso::routes())
}

/// The authenticated user.
#[derive(Serialize, ToSchema)]
struct Identity {
    /// Null if authentication is disabled.
    user: Option<String>,
    administrator: bool,
    /// The value that a session must send as `X-CSRF-Token` with every method other than GET, except to log out.
    csrf_token: Option<String>,
}

fn identity(account: &dyn Account, session: Option<SessionSecret>) -> Json<Identity> {
    let user = account.user().map(str::to_owned);
    let csrf_token = session.map(|session| session.csrf_token());
    Json(Identity { user, administrator: account.is_administrator(), csrf_token })
}

/// Either a user name and password, or a token.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Credentials {
    user: Option<String>,
    #[schema(format = Password)]
    password: Option<String>,
    /// A JSON Web Token.
    token: Option<String>,
}

impl Credentials {
    fn into_header(self) -> Result<HeaderValue> {
        let text = match (self.user, self.password, self.token) {
            (Some(user), Some(password), None) => {
                format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
            }
            (None, None, Some(token)) => format!("Bearer {}", token.trim()),
            _ => return Err(Problem::invalid("set either `user` and `password`, or `token`")),
        };
        let mut header =
            HeaderValue::try_from(text).map_err(|_| Problem::invalid_field("token", "contains control characters"))?;
        header.set_sensitive(true);
        Ok(header)
    }
}

/// Log in
///
/// Opens a session that is valid on every node, and sets its cookie. By default, it ends after 30 minutes without
/// activity, or after 12 hours. Programs should send an `Authorization` header with each request instead.
#[utoipa::path(
    post, path = "/session", tag = "Sessions", security(()), request_body = Credentials,
    responses((status = 200, body = Identity))
)]
async fn log_in(
    State(app): State<AppState>,
    Extension(client): Extension<Remote>,
    headers: HeaderMap,
    request: Request,
) -> Result<impl IntoResponse> {
    let credentials =
        JsonBody::receive(request, crate::extract::SMALL_BYTES).await?.parse::<Credentials>()?.into_header()?;
    let session = sessions::open(&app, &headers, client.clone(), Proof::Credentials(credentials)).await?;
    let session_id = session.as_ref().map(SessionSecret::id);
    let account = app.backend.authenticate(Remote { session_id, ..client }, None).await?;
    let cookie = session.as_ref().map(|secret| [(SET_COOKIE, sessions::cookie(&app, secret).to_string())]);
    Ok((cookie, identity(&*account, session)))
}

/// Get the authenticated user
#[utoipa::path(get, path = "/session", tag = "Sessions", responses((status = 200, body = Identity)))]
async fn get_session(caller: Caller, session: Option<Extension<SessionSecret>>) -> Json<Identity> {
    identity(&*caller.account, session.map(|session| session.0))
}

/// Log out
///
/// Ends the session on every node, and removes its cookie. Succeeds if the session has already ended. Without a quorum,
/// it fails with `outcome_unknown`, but still removes the cookie and ends the session on the responding node, which
/// completes the logout when the quorum returns. A node that is cut off stops honoring sessions after 30 seconds.
#[utoipa::path(delete, path = "/session", tag = "Sessions", security(()), responses((status = 204)))]
async fn log_out(
    State(app): State<AppState>,
    Extension(client): Extension<Remote>,
    headers: HeaderMap,
) -> impl IntoResponse {
    // A tab with an outdated CSRF token must still log out. Requests from other origins never get here.
    let ended = sessions::end(&app, &headers, &client).await;
    ([(SET_COOKIE, sessions::removal_cookie(&app).to_string())], ended.map(|()| StatusCode::NO_CONTENT))
}
