//! Serves the web console. `make -C console assets` builds the files in `assets/` from the top-level `console/`.

use std::io::Write as _;
use std::sync::LazyLock;

use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderMap, StatusCode, Uri};
use sha2::{Digest as _, Sha256};

struct Asset {
    content_type: &'static str,
    content: &'static [u8],
    gzipped: Option<Vec<u8>>,
    etag: String,
}

impl Asset {
    fn new(content_type: &'static str, content: &'static [u8]) -> Asset {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let gzipped = encoder.write_all(content).and_then(|()| encoder.finish()).ok();
        Asset { content_type, content, gzipped, etag: format!("W/\"{}\"", hex::encode(&Sha256::digest(content)[..16])) }
    }
}

static PAGE: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("text/html; charset=utf-8", include_bytes!("../assets/index.html")));
static SCRIPT: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("text/javascript; charset=utf-8", include_bytes!("../assets/console.js")));
static STYLES: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("text/css; charset=utf-8", include_bytes!("../assets/console.css")));
static ICON: LazyLock<Asset> = LazyLock::new(|| Asset::new("image/svg+xml", include_bytes!("../assets/favicon.svg")));

/// Returns a file, or the page for any other path, because the console does its own routing.
pub async fn serve(uri: Uri, request: HeaderMap) -> Response {
    let asset: &'static Asset = match uri.path() {
        "/console.js" => &SCRIPT,
        "/console.css" => &STYLES,
        "/favicon.svg" => &ICON,
        // A probe that is sent to the wrong port must not succeed.
        "/metrics" | "/healthz" | "/readyz" => {
            return (StatusCode::NOT_FOUND, "Metrics and probes are served on `http_address`.\n").into_response();
        }
        _ => &PAGE,
    };
    let headers = [
        (CONTENT_TYPE, asset.content_type),
        (ETAG, &asset.etag),
        (CACHE_CONTROL, "no-cache"),
        (VARY, "accept-encoding"),
    ];
    let lists = |name, item: &str| {
        request
            .get(name)
            .and_then(|it| it.to_str().ok())
            .is_some_and(|list| list.split(',').any(|it| it.trim() == item))
    };
    match asset.gzipped.as_deref() {
        _ if lists(IF_NONE_MATCH, &asset.etag) => (StatusCode::NOT_MODIFIED, headers).into_response(),
        Some(gzipped) if lists(ACCEPT_ENCODING, "gzip") => {
            (headers, [(CONTENT_ENCODING, "gzip")], gzipped).into_response()
        }
        _ => (headers, asset.content).into_response(),
    }
}
