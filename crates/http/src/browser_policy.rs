//! Keeps other web pages from using the API through a visitor's browser, even if the node has no users.

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::header::{HOST, ORIGIN, STRICT_TRANSPORT_SECURITY};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};

use crate::problem::{ErrorCode, Problem, Result};
use crate::state::{AppState, Options};

const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// Middleware that checks a request's host and origin, and adds security headers to the response.
pub async fn enforce(State(app): State<AppState>, request: Request, next: Next) -> Response {
    let checked = check_host(&app.options, request.headers()).and_then(|host| {
        // Other sites may link to the console's pages, which contain no data.
        let is_page = request.method().is_safe() && !request.uri().path().starts_with("/api");
        if is_page { Ok(()) } else { check_origin(&app.options, &host, request.headers()) }
    });
    // The policy covers every port of a name, so on `localhost` it would lock a browser out of unrelated servers.
    let is_localhost = authority(request.headers()).is_some_and(|it| it.host().eq_ignore_ascii_case("localhost"));
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    if app.options.uses_tls && !is_localhost {
        response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static("max-age=31536000"));
    }
    response
}

/// Returns the value of the `Host` header.
pub fn authority(headers: &HeaderMap) -> Option<Authority> {
    headers.get(HOST)?.to_str().ok().filter(|host| !host.contains('@'))?.parse().ok()
}

/// Returns whether `host` is `localhost`, an IP address or one of `names`. Any other name may belong to an attacker.
pub fn is_own_host(host: &str, names: &[String]) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

/// Prevents DNS rebinding, in which a site points its own name at this node to become same-origin with it.
fn check_host(options: &Options, headers: &HeaderMap) -> Result<Authority> {
    let authority = authority(headers).ok_or_else(|| Problem::invalid("the request needs a valid `Host` header"))?;
    let host = authority.host();
    if options.allowed_hosts.as_ref().is_some_and(|names| !is_own_host(host, names)) {
        let detail =
            format!("the host name `{host}` is not allowed; use `localhost`, or add it to `api_allowed_hosts`");
        return Err(Problem::new(ErrorCode::UnknownHost, detail));
    }
    Ok(authority)
}

/// Rejects requests from other origins. Clients other than browsers send neither of the two headers.
fn check_origin(options: &Options, host: &Authority, headers: &HeaderMap) -> Result<()> {
    let is_own = |origin: &HeaderValue| match origin.to_str().ok().and_then(|origin| origin.split_once("://")) {
        // A node without TLS can be behind a local proxy that terminates TLS.
        Some((scheme, origin)) => *host == origin && (scheme == "https" || scheme == "http" && !options.uses_tls),
        None => false,
    };
    let is_same_site = headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none");
    if is_same_site && headers.get(ORIGIN).is_none_or(is_own) {
        return Ok(());
    }
    let detail = "cross-origin requests are not allowed; a proxy in front of this node must preserve the `Host` header";
    Err(Problem::new(ErrorCode::CrossOrigin, detail))
}
