//! Logging in to the web console through an identity provider.
//!
//! The provider returns to a page of the console, which calls these routes. They therefore get the same cross-origin
//! checks as all others, and the server never redirects.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_transport::Remote;
use http::header::SET_COOKIE;
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::extract::{Json, JsonBody, SMALL_BYTES};
use crate::problem::{ErrorCode, Problem, Result};
use crate::session_store::Proof;
use crate::sessions;
use crate::single_sign_on::SingleSignOn;
use crate::state::{App, AppState};

/// Returns the routes, which need no authentication.
pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_sso)).routes(routes!(start_sso)).routes(routes!(finish_sso))
}

/// Whether and where single sign-on is offered.
#[derive(Serialize, ToSchema)]
struct SsoSettings {
    /// The console to which the identity provider returns. Null if single sign-on is not configured.
    console_url: Option<String>,
}

/// A login that has been started.
#[derive(Serialize, ToSchema)]
struct SsoAttempt {
    /// The identity provider's login page.
    url: String,
    /// The value that finishes this login. It must not be sent anywhere else.
    secret: String,
}

/// The identity provider's answer to a login.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SsoCallback {
    /// The `secret` that starting the login returned.
    #[schema(format = Password)]
    secret: String,
    /// The query string that the provider added to the redirect URL, without the question mark.
    query: String,
}

fn configured(app: &App) -> Result<&dyn SingleSignOn> {
    let missing = || Problem::new(ErrorCode::FailedPrecondition, "single sign-on is not enabled; set `oidc_issuer`");
    app.backend.single_sign_on().ok_or_else(missing)
}

/// Get the single sign-on settings
#[utoipa::path(get, path = "/session/sso", tag = "Sessions", security(()), responses((status = 200, body = SsoSettings)))]
async fn get_sso(State(app): State<AppState>) -> Json<SsoSettings> {
    Json(SsoSettings { console_url: app.backend.single_sign_on().map(|it| it.console_url().to_owned()) })
}

/// Start a single sign-on
///
/// The node stores nothing, so any node can finish the login.
#[utoipa::path(
    post, path = "/session/sso/start", tag = "Sessions", security(()), responses((status = 200, body = SsoAttempt))
)]
async fn start_sso(State(app): State<AppState>) -> Result<Json<SsoAttempt>> {
    let secret = BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let url = configured(&app)?.start(&secret).await?;
    Ok(Json(SsoAttempt { url, secret }))
}

/// Finish a single sign-on
///
/// Creates or updates the user according to its groups, opens a session, and sets its cookie.
#[utoipa::path(
    post, path = "/session/sso/finish", tag = "Sessions", security(()), request_body = SsoCallback,
    responses((status = 204))
)]
async fn finish_sso(
    State(app): State<AppState>,
    Extension(client): Extension<Remote>,
    headers: HeaderMap,
    request: Request,
) -> Result<impl IntoResponse> {
    let SsoCallback { secret, query } = JsonBody::receive(request, SMALL_BYTES).await?.parse::<SsoCallback>()?;
    let user = configured(&app)?.finish(&client, &secret, &query).await?;
    let session = sessions::open(&app, &headers, client, Proof::SingleSignOn { user }).await?;
    let cookie = session.map(|session| [(SET_COOKIE, sessions::cookie(&app, &session).to_string())]);
    Ok((cookie, StatusCode::NO_CONTENT))
}
